//! Parses the signature that a client sends and computes the text that it must cover.
//! The text has one line per listed header, in the client's order. The line of a missing header ends after
//! the colon, except for `@request-target` and `request-line`, which stand for parts of the request line.

use aws_lc_rs::hmac;
use base64::Engine as _;
use http::Version;
use regex::Regex;
use std::sync::LazyLock;
use troop_plugin_api::Head;
use troop_plugins_shared::base64_engines::BASE64;

/// Matches the parameters of an HMAC `Authorization` header, which must be in this order. Kong: any text may precede
/// them, and some clients do send a quotation mark there.
static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(
        r#"[Hh]mac\s*username="([^"]+)",\s*algorithm="([^"]+)",\s*headers="([^"]+)",\s*signature="([^"]+)""#,
    )
    .expect("invariant: the pattern is a valid regular expression")
});

/// The maximum number of headers that a signature may list; requests rarely have more. Each entry adds a line to the
/// signed text, so without a limit a client could list one long header many times.
const FIELDS_MAX: usize = 100;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Credentials {
    pub username: String,
    pub algorithm: String,
    /// The signed headers, in order.
    pub fields: Vec<String>,
    /// The signature, in Base64.
    signature: String,
}

impl Credentials {
    /// Parses an `Authorization` header.
    pub fn read(value: &[u8]) -> Option<Credentials> {
        let parts = PATTERN.captures(std::str::from_utf8(value).ok()?)?;
        let fields: Vec<String> = parts[3].split_ascii_whitespace().map(str::to_owned).collect();
        (fields.len() <= FIELDS_MAX).then(|| Credentials {
            username: parts[1].to_owned(),
            algorithm: parts[2].to_owned(),
            fields,
            signature: parts[4].to_owned(),
        })
    }

    pub fn covers(&self, header: &str) -> bool {
        self.fields.iter().any(|field| field.eq_ignore_ascii_case(header))
    }

    /// Verifies the signature in constant time. `arrived` supplies the headers that `request` has lost, such as an API key
    /// that `key-auth` has hidden.
    pub fn matches(&self, secret: &str, request: &dyn Head, arrived: &dyn Head, version: Version) -> bool {
        let Some(algorithm) = algorithm(&self.algorithm) else {
            return false;
        };
        let Ok(signature) = BASE64.decode(&self.signature) else {
            return false;
        };
        let key = hmac::Key::new(algorithm, secret.as_bytes());
        hmac::verify(&key, &self.signed(request, arrived, version), &signature).is_ok()
    }

    fn signed(&self, request: &dyn Head, arrived: &dyn Head, version: Version) -> Vec<u8> {
        let lines: Vec<Vec<u8>> = self
            .fields
            .iter()
            .map(|field| {
                let name = field.to_ascii_lowercase();
                match request.first(&name).or_else(|| arrived.first(&name)) {
                    Some(value) => [field.as_bytes(), b": ", value].concat(),
                    None => line_without_field(field, request, version).into_bytes(),
                }
            })
            .collect();
        lines.join(&b'\n')
    }
}

fn line_without_field(name: &str, request: &dyn Head, version: Version) -> String {
    let target = request.target();
    match name {
        "@request-target" => format!("{name}: {} {target}", request.method().to_ascii_lowercase()),
        "request-line" => format!("{} {target} {version:?}", request.method()),
        _ => format!("{name}:"),
    }
}

fn algorithm(name: &str) -> Option<hmac::Algorithm> {
    Some(match name {
        "hmac-sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "hmac-sha224" => hmac::HMAC_SHA224,
        "hmac-sha256" => hmac::HMAC_SHA256,
        "hmac-sha384" => hmac::HMAC_SHA384,
        "hmac-sha512" => hmac::HMAC_SHA512,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_plugins_testing::TestExchange;

    fn credentials(fields: &str) -> Credentials {
        let value =
            format!(r#"hmac username="u", algorithm="hmac-sha256", headers="{fields}", signature="c2ln""#);
        Credentials::read(value.as_bytes()).expect("a signature")
    }

    #[test]
    fn a_quote_before_the_scheme_is_ignored() {
        let value = br#""hmac username="u",algorithm="hmac-sha1",headers="date",signature="c2ln""#;
        assert_eq!(Credentials::read(value).expect("a signature").username, "u");
    }

    #[test]
    fn the_signed_text_has_one_line_for_each_listed_field() {
        let request = TestExchange {
            target: "/x?q=1",
            headers: vec![("date", "today"), ("host", "a.test")],
            ..TestExchange::default()
        };
        for (fields, signed) in [
            ("date", "date: today"),
            ("Date host", "Date: today\nhost: a.test"),
            ("date request-line", "date: today\nGET /x?q=1 HTTP/1.1"),
            ("@request-target", "@request-target: get /x?q=1"),
            ("x-none date", "x-none:\ndate: today"),
        ] {
            let text = credentials(fields).signed(&request, &request, Version::HTTP_11);
            assert_eq!(String::from_utf8_lossy(&text), signed);
        }
    }

    #[test]
    fn a_signature_covers_at_most_a_hundred_headers() {
        for (count, is_read) in [(100, true), (101, false)] {
            let fields = "date ".repeat(count);
            let value = format!(r#"hmac username="u", algorithm="a", headers="{fields}", signature="s""#);
            assert_eq!(Credentials::read(value.as_bytes()).is_some(), is_read, "{count}");
        }
    }

    #[test]
    fn a_signature_needs_all_parameters_in_order() {
        for (value, read) in [
            (
                r#"hmac username="u", algorithm="a", headers="h", signature="s""#,
                true,
            ),
            (
                r#"Hmac username="u",algorithm="a",headers="h",signature="s""#,
                true,
            ),
            (
                r#"HMAC username="u", algorithm="a", headers="h", signature="s""#,
                false,
            ),
            (
                r#"hmac algorithm="a", username="u", headers="h", signature="s""#,
                false,
            ),
            (r#"hmac username="u", algorithm="a", signature="s""#, false),
            ("hmac garbage", false),
            ("", false),
        ] {
            assert_eq!(Credentials::read(value.as_bytes()).is_some(), read, "{value}");
        }
    }
}
