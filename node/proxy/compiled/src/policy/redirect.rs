//! The route filter `redirect`, which redirects to the request's URL with some of its parts replaced.

use super::path::NewPath;
use troop_entities::RedirectRecord;
use troop_http::host::in_brackets;

#[derive(Debug)]
pub struct Redirect {
    pub status: u16,
    scheme: Option<Box<str>>,
    host: Option<Box<str>>,
    port: Option<u16>,
    pub path: Option<NewPath>,
}

/// The scheme, host and port of the URL that the client requested.
pub struct Origin<'a> {
    pub scheme: &'a str,
    pub host: &'a str,
    /// The port, or `None` if the client did not specify one.
    pub port: Option<u16>,
}

impl Redirect {
    pub(super) fn compile(record: &RedirectRecord) -> Self {
        Redirect {
            status: record.status,
            scheme: record.scheme.clone(),
            host: record.host.clone(),
            port: record.port,
            path: record.path.as_ref().map(NewPath::compile),
        }
    }

    /// Builds the `Location` URL, omitting the scheme's default port. `query` must not include the `?`.
    pub fn location(&self, requested: &Origin<'_>, path: &str, query: &str) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(requested.scheme);
        let host = in_brackets(self.host.as_deref().unwrap_or(requested.host));
        let usual = if scheme == "https" { 443 } else { 80 };
        let port = self.port.or(requested.port.filter(|_| self.scheme.is_none()));
        let port = port.filter(|port| *port != usual).map(|port| format!(":{port}"));
        let mark = if query.is_empty() { "" } else { "?" };
        format!("{scheme}://{host}{}{path}{mark}{query}", port.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_port_is_the_given_one_or_that_of_a_new_scheme_or_the_requested_one() {
        for (mut fields, port, expected) in [
            (json!({"host": "b.test"}), None, "http://b.test/p?q"),
            (json!({"host": "b.test"}), Some(8080), "http://b.test:8080/p?q"),
            (json!({"host": "::1"}), Some(80), "http://[::1]/p?q"),
            (json!({"scheme": "https"}), Some(8080), "https://a.test/p?q"),
            (json!({"scheme": "http"}), Some(8080), "http://a.test/p?q"),
            (
                json!({"scheme": "https", "port": 443}),
                None,
                "https://a.test/p?q",
            ),
            (
                json!({"scheme": "https", "port": 80}),
                None,
                "https://a.test:80/p?q",
            ),
            (json!({"port": 80}), Some(8080), "http://a.test/p?q"),
        ] {
            fields["status"] = 302.into();
            let redirect = Redirect::compile(&serde_json::from_value(fields).unwrap());
            let requested = Origin {
                scheme: "http",
                host: "a.test",
                port,
            };
            assert_eq!(redirect.location(&requested, "/p", "q"), expected);
        }
    }
}
