//! A certificate.

use serde::Deserialize;
use uuid::Uuid;

/// A certificate with its private key. It must not be logged.
#[derive(Deserialize)]
pub struct CertificateRecord {
    pub id: Uuid,
    pub cert: String,
    pub key: String,
    pub cert_alt: Option<String>,
    pub key_alt: Option<String>,
}

impl CertificateRecord {
    /// Returns all PEM fields of the record. Each of them may be a vault reference.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let other = [&self.cert_alt, &self.key_alt].into_iter().flatten();
        [&self.cert, &self.key]
            .into_iter()
            .chain(other)
            .map(String::as_str)
    }
}
