//! Why a key cannot be used.

use thiserror::Error;

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum KeyError {
    #[error("the key cannot be read")]
    Unreadable,
    #[error("not a valid JWK")]
    InvalidJwk,
    #[error("unknown type of key")]
    UnknownType,
    #[error("the curve is not supported")]
    UnsupportedCurve,
    #[error("the key does not fit the algorithm")]
    Unfit,
    #[error("not a private key")]
    NotPrivate,
    #[error("the private key is not valid")]
    InvalidPrivate,
    #[error("an RSA key needs valid n, e, d, p, q, dp, dq and qi")]
    InvalidPrivateRsa,
    #[error("the key cannot be made")]
    CannotGenerate,
    #[error("the key cannot sign")]
    CannotSign,
}

impl From<KeyError> for String {
    fn from(error: KeyError) -> Self {
        error.to_string()
    }
}
