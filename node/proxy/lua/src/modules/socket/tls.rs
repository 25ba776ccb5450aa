//! The error messages that scripts get for failed TLS handshakes.

use rustls::CertificateError;
use rustls_pki_types::InvalidDnsNameError;
use std::io;
use troop_client::{Rejection, Remedies, tls_error};

/// Converts a handshake error to a message, using the wording of OpenSSL and nginx wherever scripts are known to match
/// on it. A script that has not asked for verification (`switch` is `None`) expects no such error, and is told what helps.
pub(super) fn error_text(error: &io::Error, switch: Option<bool>) -> String {
    if switch.is_none()
        && let Some(rejection) = Rejection::find(error, Remedies::SSL_VERIFY)
    {
        return rejection.to_string();
    }
    if error
        .get_ref()
        .is_some_and(|cause| cause.is::<InvalidDnsNameError>())
    {
        return "certificate host mismatch".to_owned();
    }
    let text = match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(problem)) => match problem {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "certificate host mismatch"
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "10: certificate has expired"
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                "9: certificate is not yet valid"
            }
            CertificateError::UnknownIssuer => "20: unable to get local issuer certificate",
            CertificateError::Revoked => "23: certificate revoked",
            _ => "certificate verify failed",
        },
        Some(other) => return format!("handshake failed: {other}"),
        None => return super::stream::error_text(error),
    };
    text.to_owned()
}
