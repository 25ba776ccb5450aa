//! Says in one sentence why a server's certificate was rejected, and which fields can make the connection work. rustls
//! prints most of these reasons as the names of its types.

use crate::chain::TooDeep;
use rustls::{CertificateError, OtherError};
use std::{fmt, io};

/// The fields with which the user of one kind of connection can respond to a rejected certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Remedies {
    /// Where a private CA is added, such as `ca_certificates`.
    pub authorities: Option<&'static str>,
    /// The field that names the server which the certificate must be for.
    pub name: Option<&'static str>,
    /// What turns verification off, such as `ssl_verify=false`.
    pub switch: Option<&'static str>,
}

impl Remedies {
    /// The remedies of a connection that trusts the node's CAs, and has no fields of its own.
    pub const NODE: Remedies = Remedies {
        authorities: Some("the setting trusted_certificates"),
        name: None,
        switch: None,
    };

    /// The remedies of a connection that trusts the node's CAs, and has the field `ssl_verify`.
    pub const SSL_VERIFY: Remedies = Remedies::NODE.or_switch("ssl_verify=false");

    pub const fn or_switch(self, switch: &'static str) -> Self {
        Remedies {
            switch: Some(switch),
            ..self
        }
    }

    /// Describes a rejected certificate with these remedies. Any other error is returned unchanged.
    pub fn explain(self, error: io::Error) -> io::Error {
        match Rejection::find(&error, self) {
            Some(rejection) => io::Error::new(error.kind(), rejection),
            None => error,
        }
    }
}

/// A server's certificate that did not pass verification.
#[derive(Debug)]
pub struct Rejection {
    /// Always `InvalidCertificate`.
    error: rustls::Error,
    remedies: Remedies,
}

impl Rejection {
    /// Returns the rejection that has made a handshake fail with `error`, if that was the reason.
    pub fn find(error: &io::Error, remedies: Remedies) -> Option<Self> {
        Rejection::from_tls(tls_error(error)?, remedies)
    }

    pub fn from_tls(error: &rustls::Error, remedies: Remedies) -> Option<Self> {
        matches!(error, rustls::Error::InvalidCertificate(_)).then(|| Rejection {
            error: error.clone(),
            remedies,
        })
    }
}

/// Returns the TLS error that has caused `error`, if there is one.
pub fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    let cause = error.get_ref()?;
    let rejection = cause.downcast_ref::<Rejection>();
    rejection
        .map(|rejection| &rejection.error)
        .or_else(|| cause.downcast_ref())
}

impl std::error::Error for Rejection {}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rustls::Error::InvalidCertificate(error) = &self.error else {
            return write!(f, "{}", self.error);
        };
        let (problem, remedy) = describe(error, self.remedies);
        write!(f, "the server's certificate {problem}")?;
        match (remedy, self.remedies.switch) {
            (Some(remedy), Some(switch)) => write!(f, "; {remedy}, or skip the check with {switch}"),
            (Some(remedy), None) => write!(f, "; {remedy}"),
            (None, Some(switch)) => write!(f, "; replace it, or skip the check with {switch}"),
            (None, None) => Ok(()),
        }
    }
}

/// Returns what is wrong with the certificate, and what makes it acceptable.
fn describe(error: &CertificateError, remedies: Remedies) -> (String, Option<String>) {
    use CertificateError::*;
    let trust = remedies.authorities.map(|place| format!("add its CA to {place}"));
    let rename = remedies.name.map(|field| format!("put its name into {field}"));
    let (problem, remedy) = match error {
        // A self-signed certificate with the subject of a trusted CA fails on its signature.
        UnknownIssuer | BadSignature => (UNTRUSTED, trust),
        NotValidForNameContext { expected, presented } => {
            let expected = expected.to_str();
            let problem = match presented.first() {
                Some(first) => format!("is for {first}, and not for {expected}"),
                None => format!("does not have {expected} among its subject alternative names"),
            };
            return (problem, rename);
        }
        NotValidForName => ("has none of the accepted names", rename),
        Expired | ExpiredContext { .. } => ("has expired", None),
        NotValidYet | NotValidYetContext { .. } => {
            ("is not valid yet, according to this machine's clock", None)
        }
        InvalidPurpose | InvalidPurposeContext { .. } => ("is not meant for a TLS server", None),
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            ("is signed with an unsupported algorithm", None)
        }
        Other(OtherError(cause)) => match (cause.downcast_ref::<TooDeep>(), cause.downcast_ref()) {
            (Some(TooDeep::ForField(depth)), _) => {
                let problem = format!("has more intermediate certificates than the {depth} that are allowed");
                return (problem, Some("raise tls_verify_depth".to_owned()));
            }
            (Some(TooDeep::ForAny), _) => ("has too many intermediate certificates", None),
            (_, Some(webpki::Error::CaUsedAsEndEntity)) => (UNTRUSTED, trust),
            (_, Some(webpki::Error::UnsupportedCertVersion)) => ("is older than X.509 version 3", None),
            _ => (INVALID, None),
        },
        _ => (INVALID, None),
    };
    (problem.to_owned(), remedy)
}

const UNTRUSTED: &str = "is not issued by a trusted CA";
const INVALID: &str = "is malformed, or breaks a constraint of its CA";
