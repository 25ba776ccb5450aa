//! The URL of a collector.
//!
//! `http` and `https` are OTLP over HTTP/1.1, `grpc` and `grpcs` are OTLP over gRPC. Each scheme has a
//! default port.

use http::Uri;
use std::str::FromStr;
use thiserror::Error;

/// The path of the gRPC export method.
const GRPC_TARGET: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

#[derive(Debug, Error, PartialEq, Eq)]
pub enum EndpointError {
    #[error("is not a URL such as http://127.0.0.1:4318/v1/traces or grpc://127.0.0.1:4317")]
    NoUrl,
    /// The URL would be logged with the password.
    #[error("must not contain credentials")]
    Credentials,
    /// gRPC has a fixed path.
    #[error("must not have a path for gRPC")]
    Path,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtlpProtocol {
    Http,
    Grpc,
}

/// The parsed URL of a collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub(super) protocol: OtlpProtocol,
    pub(super) tls: bool,
    pub(super) authority: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) target: String,
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let uri: Uri = text.parse().map_err(|_| EndpointError::NoUrl)?;
        let authority = uri.authority().ok_or(EndpointError::NoUrl)?;
        let (protocol, tls, usual_port) = match uri.scheme_str() {
            Some("http") => (OtlpProtocol::Http, false, 80),
            Some("https") => (OtlpProtocol::Http, true, 443),
            Some("grpc") => (OtlpProtocol::Grpc, false, 4317),
            Some("grpcs") => (OtlpProtocol::Grpc, true, 4317),
            _ => return Err(EndpointError::NoUrl),
        };
        if authority.as_str().contains('@') {
            return Err(EndpointError::Credentials);
        }
        let path = uri.path_and_query().map_or("/", |target| target.as_str());
        let target = match protocol {
            OtlpProtocol::Http => path,
            OtlpProtocol::Grpc if matches!(path, "" | "/") => GRPC_TARGET,
            OtlpProtocol::Grpc => return Err(EndpointError::Path),
        };
        Ok(Endpoint {
            protocol,
            tls,
            authority: authority.to_string(),
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            port: authority.port_u16().unwrap_or(usual_port),
            target: target.to_owned(),
        })
    }
}

impl Endpoint {
    pub fn is_tls(&self) -> bool {
        self.tls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: Result<(OtlpProtocol, bool, &str, u16, &str), EndpointError>) {
        let endpoint = text.parse::<Endpoint>();
        let found = endpoint
            .as_ref()
            .map(|e| (e.protocol, e.tls, e.host.as_str(), e.port, e.target.as_str()));
        assert_eq!(found, expected.as_ref().map(|parts| *parts), "{text}");
    }

    #[test]
    fn the_scheme_of_the_url_selects_the_otlp_protocol() {
        use OtlpProtocol::{Grpc, Http};
        let url = "http://127.0.0.1:4318/v1/traces";
        check(url, Ok((Http, false, "127.0.0.1", 4318, "/v1/traces")));
        check(
            "https://collector/a?b",
            Ok((Http, true, "collector", 443, "/a?b")),
        );
        check("http://[::1]:1", Ok((Http, false, "::1", 1, "/")));
        check(
            "grpc://collector",
            Ok((Grpc, false, "collector", 4317, GRPC_TARGET)),
        );
        check(
            "grpcs://c.test:443/",
            Ok((Grpc, true, "c.test", 443, GRPC_TARGET)),
        );
        check("grpc://collector/v1/traces", Err(EndpointError::Path));
        check("https://a:b@collector/", Err(EndpointError::Credentials));
        check("ftp://collector/", Err(EndpointError::NoUrl));
        check("collector:4318", Err(EndpointError::NoUrl));
        check("/v1/traces", Err(EndpointError::NoUrl));
    }
}
