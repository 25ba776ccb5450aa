//! Changes of response headers that plugins made before there was a response.

use http::{HeaderName, header};
use troop_http::HeaderTable;
use troop_plugin_api::{Edits, Source};

/// Headers that a response has once. The service's value counts.
const SINGLE: [HeaderName; 12] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_ENCODING,
    header::CONTENT_RANGE,
    header::LOCATION,
    header::ETAG,
    header::LAST_MODIFIED,
    header::DATE,
    header::EXPIRES,
    header::AGE,
    header::RETRY_AFTER,
    header::SERVER,
];

/// nginx: of a header that was added to, the client gets both values, the plugin's and the service's. What the
/// gateway itself responds with replaces what was added before.
pub(crate) fn apply(edits: &Edits, source: Source, headers: &mut HeaderTable) {
    // The edits of most plugins replace what the service sent.
    if !edits.has_additions() {
        return headers.apply(edits);
    }
    let is_single = |name: &str| source == Source::Gateway || SINGLE.iter().any(|single| single == name);
    let kept = edits.filtered(|edit| {
        let name = edit.name_str();
        edits.replaces(edit.name()) || !is_single(name) || headers.first(name).is_none()
    });
    headers.apply(&kept);
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[track_caller]
    fn check(name: &'static str, source: Source, expected: &[&str]) {
        let name = HeaderName::from_static(name);
        let mut edits = Edits::default();
        edits.add(&name, HeaderValue::from_static("early"));
        edits.set(HeaderName::from_static("x-set"), HeaderValue::from_static("new"));
        let mut headers: HeaderTable = [(name.as_str(), "late"), ("x-set", "old")].into_iter().collect();
        apply(&edits, source, &mut headers);
        let values: Vec<_> = headers.all(name.as_str()).map(String::from_utf8_lossy).collect();
        assert_eq!(values, expected, "{name}");
        assert_eq!(headers.all("x-set").collect::<Vec<_>>(), [b"new"]);
    }

    #[test]
    fn headers_added_before_the_response_stand_beside_those_of_the_service() {
        check("x-a", Source::Upstream, &["late", "early"]);
        check("content-type", Source::Upstream, &["late"]);
        check("x-a", Source::Gateway, &["late"]);
    }
}
