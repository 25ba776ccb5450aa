//! The head of a client's request, the same for all versions of HTTP.

use crate::header_table::HeaderTable;
use http::{Method, Version};

#[derive(Default)]
pub struct ClientRequest {
    pub method: Method,
    pub version: Version,
    /// The headers. The table's buffer also holds the host and the target, in front of the header lines.
    pub headers: HeaderTable,
    scheme: TargetScheme,
    host_length: usize,
    target_length: usize,
}

/// The scheme in the request line, or in HTTP/2's `:scheme`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TargetScheme {
    #[default]
    None,
    Http,
    Https,
}

/// The parts of a request line's target: `/path?query`, or `http://host/path?query`.
#[derive(Debug, PartialEq, Eq)]
struct TargetParts<'a> {
    scheme: TargetScheme,
    host: &'a str,
    /// Path and query.
    rest: &'a str,
}

impl<'a> TargetParts<'a> {
    /// Splits an origin-form or absolute-form target. Any other form is returned whole in `rest`, which then does not
    /// start with a slash.
    fn split(text: &'a str) -> Self {
        // RFC 9112 §3.2: a target has no fragment.
        let text = if text.as_bytes().contains(&b'#') {
            text.split_once('#').map_or(text, |(text, _)| text)
        } else {
            text
        };
        let whole = TargetParts {
            scheme: TargetScheme::None,
            host: "",
            rest: text,
        };
        if text.starts_with('/') {
            return whole;
        }
        let Some((scheme, rest)) = text.split_once("://") else {
            return whole;
        };
        let scheme = match scheme {
            _ if scheme.eq_ignore_ascii_case("http") => TargetScheme::Http,
            _ if scheme.eq_ignore_ascii_case("https") => TargetScheme::Https,
            _ => return whole,
        };
        let (host, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        TargetParts { scheme, host, rest }
    }
}

impl ClientRequest {
    /// Creates a request without headers. `target` has the form of an HTTP/1.1 request target.
    pub fn new(method: Method, version: Version, target: &str) -> Self {
        let parts = TargetParts::split(target);
        ClientRequest::from_target_parts(method, version, &parts)
    }

    /// Creates a request whose target has not been stored yet. The caller must store the path and query as the first
    /// `target_length` bytes of `headers`.
    #[inline(always)]
    pub fn without_text(method: Method, version: Version, target_length: usize) -> Self {
        ClientRequest {
            method,
            version,
            headers: HeaderTable::default(),
            scheme: TargetScheme::None,
            host_length: 0,
            target_length,
        }
    }

    /// Creates a request without headers from the pseudo-headers of HTTP/2 or HTTP/3. `host` is empty if there is no
    /// `:authority`.
    pub fn of_stream(method: Method, version: Version, scheme: &[u8], host: &str, target: &str) -> Self {
        let scheme = match scheme {
            _ if host.is_empty() => TargetScheme::None,
            b"http" => TargetScheme::Http,
            b"https" => TargetScheme::Https,
            _ => TargetScheme::None,
        };
        ClientRequest::from_target_parts(
            method,
            version,
            &TargetParts {
                scheme,
                host,
                rest: target,
            },
        )
    }

    fn from_target_parts(method: Method, version: Version, target: &TargetParts<'_>) -> Self {
        // An absolute URL in a request line may have no path, which then means `/` (RFC 9112 §3.2.2).
        let is_url = version < Version::HTTP_2 && !target.host.is_empty();
        let lacks_slash = is_url && matches!(target.rest.bytes().next(), None | Some(b'?'));
        let mut headers = HeaderTable::with_start(target.host.as_bytes());
        if lacks_slash {
            headers.extend_start(b"/");
        }
        headers.extend_start(target.rest.as_bytes());
        let target_length = usize::from(lacks_slash) + target.rest.len();
        ClientRequest {
            method,
            version,
            headers,
            scheme: target.scheme,
            host_length: target.host.len(),
            target_length,
        }
    }

    pub fn scheme(&self) -> TargetScheme {
        self.scheme
    }

    /// The host in the target or in HTTP/2's `:authority`; empty if there is none.
    pub fn target_host(&self) -> &str {
        text(self.target_host_bytes())
    }

    #[inline]
    pub fn target_host_bytes(&self) -> &[u8] {
        self.headers.start(self.host_length)
    }

    /// Returns the path and query.
    pub fn target(&self) -> &str {
        text(self.target_bytes())
    }

    #[inline]
    pub fn target_bytes(&self) -> &[u8] {
        &self.headers.start(self.host_length + self.target_length)[self.host_length..]
    }
}

#[inline]
fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("invariant: created from text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pseudo_header_without_a_slash_does_not_become_a_path() {
        for target in ["*", "?a"] {
            let request =
                ClientRequest::of_stream(Method::OPTIONS, Version::HTTP_2, b"https", "a.test", target);
            assert_eq!(request.target(), target);
        }
    }

    #[test]
    fn a_target_is_a_path_or_a_url() {
        use TargetScheme::{Http, Https, None};
        for (text, scheme, host, target) in [
            ("/a?b=http://c", None, "", "/a?b=http://c"),
            ("/a?b#c?d", None, "", "/a?b"),
            ("http://a.test:80/x?y", Http, "a.test:80", "/x?y"),
            ("HTTPS://a.test", Https, "a.test", "/"),
            ("http://a.test?y", Http, "a.test", "/?y"),
            ("ftp://a.test/x", None, "", "ftp://a.test/x"),
            ("*", None, "", "*"),
            ("a.test:443", None, "", "a.test:443"),
        ] {
            let request = ClientRequest::new(Method::GET, Version::HTTP_11, text);
            assert_eq!(
                (request.scheme(), request.target_host(), request.target()),
                (scheme, host, target),
                "{text}"
            );
        }
    }
}
