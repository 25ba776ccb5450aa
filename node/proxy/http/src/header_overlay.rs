//! A view of a request's headers with the plugins' edits applied. Nothing is copied, because copying the client's
//! headers to apply a few edits would cost more than all other work on them.

use crate::{
    header_table::{Header, HeaderTable},
    known_header::KnownHeader,
};
use troop_plugin_api::{EditLine, Edits};

#[derive(Clone, Copy)]
pub struct HeaderOverlay<'a> {
    original: &'a HeaderTable,
    edits: &'a Edits,
    changes_gateway_headers: bool,
}

static NO_EDITS: Edits = Edits::new();

impl<'a> HeaderOverlay<'a> {
    /// Creates a view of `original` with `edits` applied in order.
    #[inline]
    pub fn new(original: &'a HeaderTable, edits: &'a Edits) -> Self {
        HeaderOverlay {
            original,
            edits,
            changes_gateway_headers: edits
                .iter()
                .any(|edit| KnownHeader::of(edit.name()).is_gateway_header()),
        }
    }

    pub fn unedited(headers: &'a HeaderTable) -> Self {
        HeaderOverlay {
            original: headers,
            edits: &NO_EDITS,
            changes_gateway_headers: false,
        }
    }

    /// Whether any edit affects a header that the gateway itself interprets or writes.
    pub fn changes_gateway_headers(&self) -> bool {
        self.changes_gateway_headers
    }

    /// Returns an upper bound on the number of headers.
    #[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.original.len() + self.edits.iter().count()
    }

    /// Calls `visit` for each header, first for the client's headers in their order and then for those that the edits
    /// add.
    pub fn each(&self, visit: impl FnMut(Header<'a>)) {
        self.each_where(|_, _| true, visit);
    }

    /// Like `each`(Self::each), but skips the client's headers for which `keeps` returns false.
    pub fn each_where(
        &self,
        mut keeps: impl FnMut(KnownHeader, &[u8]) -> bool,
        mut visit: impl FnMut(Header<'a>),
    ) {
        for header in self.original.iter() {
            if keeps(header.known, header.name) && !self.edits.replaces(header.name) {
                visit(header);
            }
        }
        self.edits.each_written(|line| {
            visit(Header {
                known: self.known(&line),
                name: line.name(),
                value: line.value(),
            });
        });
    }

    /// Returns the value of `Host` if it is the only header that the gateway interprets or writes, and no edit affects
    /// such a header. See [`HeaderTable::only_host`].
    #[inline]
    pub fn only_host(&self) -> Option<&'a [u8]> {
        if self.changes_gateway_headers {
            None
        } else {
            self.original.only_host()
        }
    }

    /// Calls `visit` at least for each header that the gateway itself interprets or writes.
    pub fn each_gateway_header(&self, visit: impl FnMut(Header<'a>)) {
        if self.changes_gateway_headers {
            self.each(visit);
        } else {
            self.original.gateway_headers().for_each(visit);
        }
    }

    /// Classifies a header that an edit adds. The lookup is skipped if no edit affects a gateway header.
    #[inline]
    fn known(&self, line: &EditLine<'_>) -> KnownHeader {
        if self.changes_gateway_headers {
            KnownHeader::of(line.name())
        } else {
            KnownHeader::Other
        }
    }

    /// Appends the client's header lines for which `keeps` returns true, followed by the lines that the edits add.
    /// Edits of gateway headers are skipped, because the gateway writes those headers itself.
    pub fn write_where(&self, out: &mut Vec<u8>, mut keeps: impl FnMut(KnownHeader, &[u8]) -> bool) {
        if self.edits.is_empty() {
            return self.original.write_where(out, keeps);
        }
        self.original.write_where(out, |known, name| {
            keeps(known, name) && !self.edits.replaces(name)
        });
        self.edits.each_written(|line| {
            if !self.known(&line).is_gateway_header() {
                out.extend_from_slice(line.line());
            }
        });
    }

    /// Whether the header may be present. This is cheap if the header is absent. `name` must be in lower case, and
    /// `known` must be the result of [`KnownHeader::of`] for it.
    #[inline]
    pub fn may_have(&self, known: KnownHeader, name: &str) -> bool {
        self.original.contains(known) || (!self.edits.is_empty() && self.edits.touches(name))
    }

    /// Returns the first value of the header `name`, which must be in lower case.
    pub fn first(&self, name: &str) -> Option<&'a [u8]> {
        let mut first = None;
        self.each_of(name, |value| _ = first.get_or_insert(value));
        first
    }

    /// Returns all values of the header `name`, which must be in lower case.
    pub fn all(&self, name: &str) -> Vec<&'a [u8]> {
        let mut all = Vec::new();
        self.each_of(name, |value| all.push(value));
        all
    }

    /// Calls `visit` with each value of the header `name`, which must be in lower case.
    pub fn each_of(&self, name: &str, mut visit: impl FnMut(&'a [u8])) {
        if !self.edits.replaces(name.as_bytes()) {
            self.original.all(name).for_each(&mut visit);
        }
        if self.edits.touches(name) {
            self.edits.each_written(|line| {
                if line.name() == name.as_bytes() {
                    visit(line.value());
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, HeaderValue};
    use troop_plugin_api::Edit;

    fn name(name: &'static str) -> HeaderName {
        HeaderName::from_static(name)
    }

    fn check(edits: &[Edit], expected: &[(&str, &str)]) {
        let original: HeaderTable = [("A", "1"), ("b", "2"), ("B", "3")].into_iter().collect();
        let edits: Edits = edits.iter().cloned().collect();
        let overlay = HeaderOverlay::new(&original, &edits);
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
        let mut seen = Vec::new();
        overlay.each(|header| seen.push((text(header.name), text(header.value))));
        let seen: Vec<(&str, &str)> = seen.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(seen, expected);

        let mut out = Vec::new();
        overlay.write_where(&mut out, |_, _| true);
        let lines: String = expected.iter().map(|(n, v)| format!("{n}: {v}\r\n")).collect();
        assert_eq!(text(&out), lines);

        for field in ["a", "b", "c"] {
            let own = expected
                .iter()
                .filter(|(name, _)| name.eq_ignore_ascii_case(field));
            let own: Vec<&[u8]> = own.map(|(_, value)| value.as_bytes()).collect();
            assert_eq!(overlay.all(field), own, "{field}");
            assert_eq!(overlay.first(field), own.first().copied(), "{field}");
        }
    }

    #[test]
    fn headers_read_as_if_edits_had_been_applied() {
        let v = HeaderValue::from_static;
        check(&[], &[("A", "1"), ("b", "2"), ("B", "3")]);
        check(&[Edit::Set(name("b"), v("4"))], &[("A", "1"), ("b", "4")]);
        check(
            &[Edit::Add(name("b"), v("4")), Edit::Add(name("c"), v("5"))],
            &[("A", "1"), ("b", "2"), ("B", "3"), ("b", "4"), ("c", "5")],
        );
        check(
            &[
                Edit::Add(name("c"), v("5")),
                Edit::Remove(name("c")),
                Edit::Remove(name("a")),
            ],
            &[("b", "2"), ("B", "3")],
        );
        check(
            &[
                Edit::Remove(name("b")),
                Edit::Add(name("b"), v("6")),
                Edit::Set(name("a"), v("7")),
                Edit::Set(name("a"), v("8")),
                Edit::Add(name("a"), v("9")),
            ],
            &[("b", "6"), ("a", "8"), ("a", "9")],
        );
    }
}
