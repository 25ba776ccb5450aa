//! Why the API server gave no usable answer. The messages go into the verdict, and hold nothing of a response's objects.

use thiserror::Error;
use troop_client::HttpError;

const ACCEPT_HINT: &str = "If what it has now is right, run `kubectl annotate --overwrite namespace kube-system \
                           troop.internal/accept-state=$(date +%s)`";

#[derive(Debug, Error)]
pub enum ApiError {
    #[error("{0}")]
    Credentials(String),
    #[error("the API server is not reachable: {0}")]
    Unreachable(#[from] HttpError),
    #[error("the API server does not accept troop's credentials (401)")]
    Unauthorized,
    /// The server's message names the user, the verb and the resource.
    #[error("a permission is missing in troop's role: {0}")]
    Forbidden(String),
    #[error("the API server responds with {code}: {message}")]
    Refused { code: u16, message: String },
    #[error("the response of the API server is invalid: {0}")]
    Invalid(&'static str),
    #[error("the watch broke off: {0}")]
    Interrupted(String),
    #[error("the API server has older data than before: version {version} after {known}. {ACCEPT_HINT}")]
    OlderData { version: u64, known: u64 },
    #[error("the API server belongs to another cluster than before, or has lost its data. {ACCEPT_HINT}")]
    OtherCluster,
    #[error("the API server has no namespace kube-system: it is starting, or has lost its data")]
    NoSystemNamespace,
}

impl ApiError {
    /// From a `Status` object.
    pub(super) fn of(code: u16, status: &serde_json::Value) -> Self {
        let message = status["message"].as_str().unwrap_or("no message");
        let message = troop_stdx::escaped(message).to_string();
        match code {
            401 => ApiError::Unauthorized,
            403 if !message.contains("being terminated") => ApiError::Forbidden(message),
            _ => ApiError::Refused { code, message },
        }
    }

    pub fn has_code(&self, expected: u16) -> bool {
        matches!(self, ApiError::Refused { code, .. } if *code == expected)
    }
}
