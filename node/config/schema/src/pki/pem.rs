//! Finds the blocks with given labels in a PEM text, and skips all other blocks.

use thiserror::Error;
use x509_parser::pem::Pem;

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum PkiError {
    /// The text has no `-----BEGIN` block, or a malformed block.
    #[error("no PEM block")]
    NotPem,
    #[error("the PEM block is of another kind")]
    OtherKind,
    #[error("the contents of the PEM block cannot be read")]
    Damaged,
}

/// PEM labels of certificates.
pub(super) const CERTIFICATE: &[&str] = &["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"];
pub(super) const PUBLIC_KEY: &[&str] = &["PUBLIC KEY", "RSA PUBLIC KEY"];
/// The PEM labels of private keys. Encrypted keys are not supported.
pub(super) const PRIVATE_KEY: &[&str] = &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];

/// Returns the PEM blocks that have one of `labels`, in order. Fails if there is none.
pub(super) fn blocks(text: &str, labels: &[&str]) -> Result<Vec<Pem>, PkiError> {
    let text = troop_text::with_line_feeds(text);
    let all = Pem::iter_from_buffer(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let mut all = all.map_err(|_| PkiError::NotPem)?;
    if all.is_empty() {
        return Err(PkiError::NotPem);
    }
    all.retain(|block| labels.contains(&block.label.as_str()));
    if all.is_empty() {
        Err(PkiError::OtherKind)
    } else {
        Ok(all)
    }
}

pub(super) fn first_block(text: &str, labels: &[&str]) -> Result<Pem, PkiError> {
    let first = blocks(text, labels)?.into_iter().next();
    first.ok_or(PkiError::OtherKind)
}
