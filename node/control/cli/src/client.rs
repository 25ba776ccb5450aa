//! Requests to a node's Admin API, with JSON responses. Errors name the node.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use rustls::AlertDescription;
use serde_json::Value;
use troop_client::{Rejection, Remedies, tls_error};

use crate::args::Target;
use crate::connect::{AdminAddress, UnusableFile};
use crate::download::{Body, download};
use crate::error::CommandError;
use crate::http::{NoResponse, Request, Response, ask};
use crate::old_node::HEALTH_PATH;

/// Kong: the proxy's message for a request that no route matches. The Admin API never sends it, so it shows that the
/// user gave the proxy port.
const NO_ROUTE: &str = "no Route matched with those values";
/// Kong: the Admin API's error message for an unknown path.
const UNKNOWN_PATH: &str = "Not found";
/// The hint that is appended to an error if the server does not seem to be troop's Admin API. Kong's Admin API has the
/// same default port, and the ports of a node are easily confused.
const WRONG_SERVER_HINT: &str =
    ". If this is a Kong or another port of the node, name troop's Admin API with --admin";
/// The prefix of the Admin API paths that troop has and Kong does not. Under this prefix, a missing resource always
/// gets a specific message, so a generic "Not found" means that the server is not troop.
const TROOP_PATH_PREFIX: &str = "/troop/";
/// The timeout of the health probe that chooses among several `--admin` addresses. It is short because a node reports
/// its health without calling other nodes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The health check request. Every node responds to it, even without an Admin token.
pub(crate) const HEALTH: Request<'static> = Request {
    method: "GET",
    path: HEALTH_PATH,
    body: None,
    comment: None,
};

impl Target {
    /// Returns the index of the first healthy node among the `--admin` addresses, or else of the first node that
    /// responds.
    pub(crate) fn choose(&self) -> usize {
        let mut responding = None;
        for (at, mut target) in self.each().enumerate() {
            target.timeout = target.timeout.min(PROBE_TIMEOUT);
            match target.ask(HEALTH) {
                Ok(response) if response.status == 200 => return at,
                Ok(_) => responding = responding.or(Some(at)),
                Err(_) => {}
            }
        }
        responding.unwrap_or_default()
    }

    pub(crate) fn warn_without_quorum(
        &self,
        has_quorum: &Value,
        errors: &mut dyn Write,
    ) -> Result<(), CommandError> {
        if *has_quorum == Value::Bool(false) {
            writeln!(
                errors,
                "troop: no quorum; this is the state of the node at {} alone",
                self.admin()
            )?;
        }
        Ok(())
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, CommandError> {
        self.document(Request {
            method: "GET",
            path,
            body: None,
            comment: None,
        })
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value, CommandError> {
        self.document(Request {
            method: "POST",
            path,
            body: Some(&body.to_string()),
            comment: None,
        })
    }

    pub(crate) fn put(&self, path: &str, body: &Value) -> Result<Value, CommandError> {
        self.document(Request {
            method: "PUT",
            path,
            body: Some(&body.to_string()),
            comment: None,
        })
    }

    pub(crate) fn delete(&self, path: &str) -> Result<Value, CommandError> {
        self.document(Request {
            method: "DELETE",
            path,
            body: None,
            comment: None,
        })
    }

    /// Sends a request and returns the response, whatever its status. Fails if the node runs a release before 0.6.0.
    pub(crate) fn ask(&self, request: Request<'_>) -> Result<Response, CommandError> {
        let response =
            ask(self.admin(), &self.tls_args, request, self.timeout).map_err(|error| match error {
                NoResponse::Connection(source) => self.no_response(source),
                NoResponse::Lost(source) => CommandError::Unknown {
                    address: self.admin().clone(),
                    source: self.with_timeout_hint(source),
                },
                NoResponse::Invalid(reason) => self.unexpected(reason),
            })?;
        // The outcome of a change must reach the user. Health checks stay a single request, and work during any upgrade.
        let may_have_changed = request.changes()
            && !request.path.contains("dry_run=1")
            && !(400..500).contains(&response.status);
        if !may_have_changed && request.path != HEALTH_PATH {
            self.check_release(response.names_level)?;
        }
        Ok(response)
    }

    /// Sends a GET request and returns the response body as a stream, for large responses.
    pub(crate) fn download(&self, path: &str) -> Result<Body, CommandError> {
        self.download_with(path, None)
    }

    /// Works like [`Target::download`], and posts `query` if there is one.
    pub(crate) fn download_with(&self, path: &str, query: Option<&str>) -> Result<Body, CommandError> {
        match download(self.admin(), &self.tls_args, (path, query), self.timeout) {
            Ok(Ok(body)) => self.check_release(body.names_level()).map(|()| body),
            Ok(Err(response)) => self
                .check_release(response.names_level)
                .and(Err(self.error_of(&response))),
            Err(NoResponse::Connection(source) | NoResponse::Lost(source)) => Err(self.no_response(source)),
            Err(NoResponse::Invalid(reason)) => Err(self.unexpected(reason)),
        }
    }

    /// Distinguishes an unreachable node from a failed TLS handshake and an unusable certificate file.
    fn no_response(&self, source: io::Error) -> CommandError {
        let cause = source.get_ref();
        if let Some(file) = cause.and_then(|cause| cause.downcast_ref::<UnusableFile>()) {
            return CommandError::Usage(file.to_string());
        }
        let address = self.admin().clone();
        match tls_error(&source) {
            Some(error) => CommandError::NoTls {
                address,
                reason: tls_error_reason(error, self.tls_args.admin_cert.is_some()),
            },
            None => CommandError::Unreachable {
                address,
                source: self.with_timeout_hint(source),
            },
        }
    }

    /// Builds the error for a streamed response that ended prematurely.
    pub(crate) fn cut_off(&self, source: io::Error) -> CommandError {
        CommandError::CutOff {
            address: self.admin().clone(),
            source: self.with_timeout_hint(source),
        }
    }

    /// Replaces a timeout error with an error that states the timeout and mentions `--timeout`. Other errors are
    /// returned unchanged.
    fn with_timeout_hint(&self, source: io::Error) -> io::Error {
        if source.kind() != ErrorKind::TimedOut {
            return source;
        }
        let text = format!(
            "no response within {:?}; --timeout sets how long to wait",
            self.timeout
        );
        io::Error::new(ErrorKind::TimedOut, text)
    }

    /// Parses a response body as JSON. An empty body yields `null`.
    pub(crate) fn read(&self, body: &[u8]) -> Result<Value, CommandError> {
        if body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(body)
            .map_err(|error| self.unexpected(&format!("the body is not JSON ({error})")))
    }

    pub(crate) fn document(&self, request: Request<'_>) -> Result<Value, CommandError> {
        self.read(&self.successful(request)?.body)
    }

    /// Sends a request and returns the response. A status other than 2xx becomes an error.
    pub(crate) fn successful(&self, request: Request<'_>) -> Result<Response, CommandError> {
        let response = self.ask(request)?;
        if (200..300).contains(&response.status) {
            return Ok(response);
        }
        if response.status == 504 && request.changes() {
            return Err(CommandError::NotConfirmed {
                address: self.admin().clone(),
                message: message_of(&response.body),
            });
        }
        let message = message_of(&response.body);
        if response.status == 404 && message == UNKNOWN_PATH && !request.path.starts_with(TROOP_PATH_PREFIX) {
            // The entity does not exist. This does not suggest a wrong server, so the hint about `--admin` is omitted.
            return Err(self.refused(404, format!("{message}: {}", request.path), Value::Null));
        }
        Err(self.error_of(&response))
    }

    pub(crate) fn error_of(&self, response: &Response) -> CommandError {
        let mut message = message_of(&response.body);
        match response.status {
            401 => message.push_str(". Name a token with --token-file or in TROOP_ADMIN_TOKEN"),
            400 if !response.names_level && message.contains("unknown field") => {
                message.push_str(". If the node runs an earlier release than this command, upgrade it first");
            }
            404 if message == UNKNOWN_PATH => message.push_str(WRONG_SERVER_HINT),
            // An HTML body comes from the web console's port or from some other web server.
            403 | 404 if message.starts_with('<') => message = format!("a web page{WRONG_SERVER_HINT}"),
            _ => {}
        }
        let mut document: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let violations = match document["error"]["name"] == "schema violation" {
            true => document["error"].take(),
            false => Value::Null,
        };
        self.refused(response.status, message, violations)
    }

    fn refused(&self, status: u16, message: String, violations: Value) -> CommandError {
        CommandError::Refused {
            address: self.admin().to_string(),
            status,
            message,
            violations,
        }
    }

    /// Fails if the server is Kong rather than troop. Without this check, a command meant for a troop node could change
    /// Kong's configuration.
    pub(crate) fn check_is_troop(&self) -> Result<(), CommandError> {
        let response = self.ask(HEALTH)?;
        match response.status {
            404 => Err(self.error_of(&response)),
            _ => Ok(()),
        }
    }

    pub(crate) fn unexpected(&self, reason: &str) -> CommandError {
        CommandError::Unexpected {
            address: self.admin().to_string(),
            reason: reason.to_owned(),
        }
    }
}

fn tls_error_reason(error: &rustls::Error, shows_certificate: bool) -> String {
    use AlertDescription as Alert;
    match error {
        rustls::Error::AlertReceived(
            alert @ (Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateRevoked
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied
            | Alert::DecryptError),
        ) => {
            if shows_certificate {
                format!("the node refuses the certificate of --admin-cert ({alert:?})")
            } else {
                "the node asks for a certificate: set --admin-cert and --admin-key".to_owned()
            }
        }
        rustls::Error::InvalidMessage(_) => "the port does not speak TLS: leave out https://".to_owned(),
        other => with_remedy(other, "the file of --admin-ca"),
    }
}

/// Describes a TLS error. For a certificate of an unknown CA, the text says that the CA belongs into `authorities`.
fn with_remedy(error: &rustls::Error, authorities: &'static str) -> String {
    let remedies = Remedies {
        authorities: Some(authorities),
        ..Remedies::default()
    };
    Rejection::from_tls(error, remedies).map_or_else(|| error.to_string(), |rejection| rejection.to_string())
}

/// Builds the error, with a hint, for a failed connection to the Kong Admin API from which `troop import` reads.
pub(crate) fn no_source(address: &AdminAddress, source: io::Error) -> CommandError {
    let cause = source.get_ref();
    let address = address.clone();
    if cause.is_some_and(|cause| cause.is::<UnusableFile>()) {
        // An import uses no certificate files, so the unusable input must be the token.
        let text = format!("the token for {address} has a blank or another character that no token has");
        return CommandError::Usage(text);
    }
    match tls_error(&source) {
        // Kong generates a self-signed certificate if none is configured.
        Some(error) => CommandError::NoTls {
            address,
            reason: with_remedy(error, "those of this machine, or import from an http:// address"),
        },
        None => CommandError::NoSource { address, source },
    }
}

/// Returns the `message` and the `hint` of a JSON error response. If the body has no `message`, returns the body as
/// text.
pub(crate) fn message_of(body: &[u8]) -> String {
    let document: Option<Value> = serde_json::from_slice(body).ok();
    let message = document
        .as_ref()
        .and_then(|document| document.get("message")?.as_str());
    match message {
        Some(NO_ROUTE) => format!("{NO_ROUTE}. This is the port of the proxy: name that of the Admin API"),
        Some(message) => match document.as_ref().and_then(|document| document["hint"].as_str()) {
            Some(hint) => format!("{message}; {hint}"),
            None => message.to_owned(),
        },
        None => String::from_utf8_lossy(body).trim().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::TlsArgs;
    use troop_settings::Secret;

    #[track_caller]
    fn check(error: rustls::Error, shows_certificate: bool, part: &str) {
        let reason = tls_error_reason(&error, shows_certificate);
        assert!(reason.contains(part), "{reason}");
    }

    #[test]
    fn a_source_that_cannot_be_read_says_what_helps() {
        let address = AdminAddress::parse("https://kong:8444").unwrap();
        let unknown = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let untrusted = no_source(&address, io::Error::new(io::ErrorKind::InvalidData, unknown));
        assert!(untrusted.to_string().contains("add its CA"), "{untrusted}");
        let args = TlsArgs {
            admin_token: Some(Secret::new("a b")),
            ..TlsArgs::default()
        };
        let error = no_source(&address, args.token().unwrap_err());
        assert!(
            error.to_string().starts_with("the token for https://kong:8444"),
            "{error}"
        );
    }

    #[test]
    fn the_port_of_the_proxy_is_recognized() {
        let body = br#"{"message":"no Route matched with those values","request_id":"1"}"#;
        let message = message_of(body);
        assert!(message.contains("name that of the Admin API"), "{message}");
        assert_eq!(message_of(br#"{"message":"Not found"}"#), "Not found");
    }

    #[test]
    fn certificate_errors_say_what_to_do() {
        let required = || rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
        check(required(), false, "asks for a certificate");
        let unknown = rustls::Error::AlertReceived(AlertDescription::UnknownCA);
        check(unknown, true, "refuses the certificate of --admin-cert");
        let stranger = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        check(stranger, true, "--admin-ca");
    }
}
