//! The classes of media types by which responses are counted. A client that expects one class can rarely use another. Nodes
//! exchange the index of a class, so their order must never change.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaClass {
    Missing,
    Json,
    Html,
    Xml,
    PlainText,
    EventStream,
    Grpc,
    Script,
    Stylesheet,
    Image,
    Other,
}

impl MediaClass {
    pub const ALL: [MediaClass; 11] = [
        MediaClass::Missing,
        MediaClass::Json,
        MediaClass::Html,
        MediaClass::Xml,
        MediaClass::PlainText,
        MediaClass::EventStream,
        MediaClass::Grpc,
        MediaClass::Script,
        MediaClass::Stylesheet,
        MediaClass::Image,
        MediaClass::Other,
    ];

    /// Classifies the value of `Content-Type`. This runs for every response, so it looks only at the beginning of the
    /// usual spellings.
    #[inline]
    pub fn of(content_type: Option<&[u8]>) -> MediaClass {
        match content_type {
            None => MediaClass::Missing,
            Some(value) if value.starts_with(b"application/json") => MediaClass::Json,
            Some(value) if value.starts_with(b"text/plain") => MediaClass::PlainText,
            Some(value) if value.starts_with(b"text/html") => MediaClass::Html,
            Some(b"application/octet-stream") => MediaClass::Other,
            Some(value) if value.starts_with(b"application/grpc") => MediaClass::Grpc,
            Some(value) if value.starts_with(b"image/") => MediaClass::Image,
            Some(value) => MediaClass::of_any_spelling(value),
        }
    }

    #[inline(never)]
    fn of_any_spelling(value: &[u8]) -> MediaClass {
        const PREFIXES: [(&str, MediaClass); 6] = [
            ("text/css", MediaClass::Stylesheet),
            ("text/event-stream", MediaClass::EventStream),
            ("text/plain", MediaClass::PlainText),
            ("application/json", MediaClass::Json),
            ("application/grpc", MediaClass::Grpc),
            ("image/", MediaClass::Image),
        ];
        const SUFFIXES: [(&str, MediaClass); 4] = [
            ("javascript", MediaClass::Script),
            ("json", MediaClass::Json),
            ("html", MediaClass::Html),
            ("xml", MediaClass::Xml),
        ];
        let name = value
            .split(|byte| *byte == b';')
            .next()
            .unwrap_or_default()
            .trim_ascii();
        let is = |part: Option<&[u8]>, text: &str| {
            part.is_some_and(|part| part.eq_ignore_ascii_case(text.as_bytes()))
        };
        let by_prefix = PREFIXES.iter().find(|(text, _)| is(name.get(..text.len()), text));
        let by_suffix = || {
            SUFFIXES
                .iter()
                .find(|(text, _)| is(name.get(name.len().saturating_sub(text.len())..), text))
        };
        by_prefix
            .or_else(by_suffix)
            .map_or(MediaClass::Other, |(_, class)| *class)
    }

    /// Returns what is said of responses of this class, as in "5 of 9 requests got JSON".
    pub fn text(self) -> &'static str {
        match self {
            MediaClass::Missing => "got no Content-Type",
            MediaClass::Json => "got JSON",
            MediaClass::Html => "got HTML",
            MediaClass::Xml => "got XML",
            MediaClass::PlainText => "got plain text",
            MediaClass::EventStream => "got an event stream",
            MediaClass::Grpc => "got gRPC",
            MediaClass::Script => "got JavaScript",
            MediaClass::Stylesheet => "got CSS",
            MediaClass::Image => "got an image",
            MediaClass::Other => "got an uncommon media type",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{MediaClass::*, *};

    #[test]
    fn a_media_type_has_one_class_in_every_spelling() {
        for (text, class) in [
            ("application/json", Json),
            ("application/problem+json", Json),
            ("application/x-ndjson", Json),
            ("text/html", Html),
            ("application/soap+xml", Xml),
            ("image/svg+xml", Image),
            ("application/grpc+json", Grpc),
            ("text/plain", PlainText),
            ("text/event-stream", EventStream),
            ("text/javascript", Script),
            ("text/css", Stylesheet),
            ("application/octet-stream", Other),
            ("", Other),
        ] {
            for value in [
                text.to_owned(),
                text.to_uppercase(),
                format!("{text} ; charset=utf-8"),
            ] {
                assert_eq!(MediaClass::of(Some(value.as_bytes())), class, "{value}");
            }
        }
        assert!(
            (0..)
                .zip(MediaClass::ALL)
                .all(|(index, class)| class as u8 == index)
        );
    }
}
