//! Parses settings for certificates and keys. As in Kong, a value is a path or inline PEM text, which may be
//! Base64-encoded.

use base64::{Engine, engine::general_purpose::STANDARD};
use troop_stdx::PemSource;

use crate::value::{Value, items};

/// The marker with which every PEM block begins.
pub(crate) const BEGIN: &str = "-----BEGIN ";

impl Value for PemSource {
    const SYNTAX: &'static str = "path or inline PEM (plain or base64)";

    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("is neither a path nor PEM text".to_owned());
        }
        if text.contains(BEGIN) {
            return Ok(PemSource::Text(troop_text::with_line_feeds(text).into()));
        }
        let encoded: String = text.split_whitespace().collect();
        let decoded = STANDARD.decode(encoded).ok();
        let decoded = decoded
            .as_deref()
            .and_then(|bytes| troop_text::decode_lines(bytes).ok());
        Ok(match decoded.filter(|decoded| decoded.contains(BEGIN)) {
            Some(decoded) => PemSource::Text(decoded.into()),
            None => PemSource::File(text.into()),
        })
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for Vec<PemSource> {
    const SYNTAX: &'static str = "list of paths or inline PEM (plain or base64)";

    fn parse(text: &str) -> Result<Self, String> {
        items(text).map(PemSource::parse).collect()
    }

    fn show(&self) -> String {
        let sources = self.iter().map(ToString::to_string);
        sources.collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";

    #[track_caller]
    fn check(text: &str, expected: &[PemSource]) {
        assert_eq!(<Vec<PemSource>>::parse(text).expect("sources"), expected);
    }

    #[test]
    fn a_certificate_is_a_path_or_pem_text_or_that_in_base64() {
        let text = PemSource::Text(CERTIFICATE.into());
        let path = |path: &str| PemSource::File(path.into());
        check("/etc/a.crt, b", &[path("/etc/a.crt"), path("b")]);
        check(CERTIFICATE, std::slice::from_ref(&text));
        let mut encoded = STANDARD.encode(CERTIFICATE);
        check(
            &format!("{encoded}, {CERTIFICATE}"),
            &[text.clone(), text.clone()],
        );
        encoded.insert(20, '\n');
        check(&encoded, &[text]);
        check("", &[]);
    }
}
