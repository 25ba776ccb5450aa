//! What is stored of the head of a response.

use http::{HeaderName, HeaderValue, header};
use troop_plugin_api::{Edits, Head};

/// Headers of one connection, those that are set for each response, and cookies.
const NOT_STORED: [&str; 13] = [
    "age",
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authentication-info",
    "proxy-authorization",
    "proxy-connection",
    "set-cookie",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-cache-status",
];

#[derive(Clone)]
pub(super) struct StoredHead {
    pub status: u16,
    pub content_type: Option<HeaderValue>,
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl StoredHead {
    pub fn of(status: u16, head: &dyn Head) -> Self {
        let (mut content_type, mut headers) = (None, Vec::new());
        head.each(&mut |name, value| {
            let value = HeaderValue::from_bytes(value);
            if name == "content-type" {
                content_type = value.ok();
            } else if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), value)
                && is_stored(name.as_str())
            {
                headers.push((name, value));
            }
        });
        StoredHead {
            status,
            content_type,
            headers,
        }
    }

    /// Without the lines that `edits` have written. The length is kept for a response to `HEAD`, where nothing else
    /// tells it.
    pub fn into_headers(mut self, edits: &Edits, is_to_head: bool) -> Vec<(HeaderName, HeaderValue)> {
        remove_written(&mut self.headers, edits);
        self.headers
            .retain(|(name, _)| is_to_head || *name != header::CONTENT_LENGTH);
        self.headers
    }
}

pub(super) fn remove_written(headers: &mut Vec<(HeaderName, HeaderValue)>, edits: &Edits) {
    edits.each_written(|line| {
        let is_same = |(name, value): &(HeaderName, HeaderValue)| {
            line.name().eq_ignore_ascii_case(name.as_str().as_bytes()) && line.value() == value.as_bytes()
        };
        if let Some(at) = headers.iter().rposition(is_same) {
            headers.remove(at);
        }
    });
}

/// Kong: how much of a limit remains is different for each client.
fn is_stored(name: &str) -> bool {
    !NOT_STORED.contains(&name) && !name.contains("ratelimit-remaining")
}
