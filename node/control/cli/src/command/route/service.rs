//! Creates the service for `route add`, with an upstream if there are several backends or health checks. If an unused
//! service with that name exists, it gets the new URL and keeps its other fields and its plugins.

use serde_json::{Value, json};

use crate::args::AddArgs;
use crate::batch::Batch;
use crate::command::references::{exclusive_upstream, upstream_name, user_of_service};
use crate::error::CommandError;
use crate::records::targets_path;

pub(super) const ECHO: &str = "echo.troop.internal";

/// The indexes of the service and the upstream among the results of the batch.
pub(super) struct Positions {
    pub(super) service: usize,
    pub(super) upstream: Option<usize>,
}

/// Adds the operations for the service, and for its upstream and targets if needed, to the batch. `node` is the Admin
/// API's response to `GET /`.
pub(super) fn add(args: &AddArgs, node: &Value, batch: &mut Batch) -> Result<Positions, CommandError> {
    let AddArgs { name, target, .. } = args;
    let echo = [format!("http://{ECHO}")];
    let urls = if args.urls.is_empty() {
        &echo[..]
    } else {
        &args.urls[..]
    };
    let existing = target.find("/services", name)?;
    if let Some(existing) = &existing {
        let loses_url = args.urls.is_empty() && existing["host"] != ECHO;
        if loses_url || existing["enabled"] == false || user_of_service(target, existing, None)?.is_some() {
            return Err(CommandError::Inapplicable(format!(
                "a service named '{name}' exists already: choose another name, or route to it with --service"
            )));
        }
        if let Some(upstream) = exclusive_upstream(target, existing)? {
            batch.delete("upstreams", target.read_again("/upstreams", &upstream)?);
        }
    }
    let (mut url, mut upstream) = (urls[0].clone(), None);
    if urls.len() > 1 || args.health_path.is_some() {
        let host = upstream_name(name);
        let (scheme, _, path) = parts(&urls[0]);
        let mut body = json!({"name": host});
        if let Some(health_path) = &args.health_path {
            let verifies =
                !args.no_tls_verify && node["configuration"]["nginx_http_proxy_ssl_verify"] != "off";
            body["healthchecks"] = json!({"active": active_checks(scheme, health_path, verifies)?});
        }
        upstream = Some(batch.create("upstreams", "/upstreams", body));
        let targets = targets_path(&host);
        for backend in urls {
            let (backend_scheme, address, backend_path) = parts(backend);
            if (backend_scheme, backend_path) != (scheme, path) {
                let reason = "the values of --url may differ only in host and port";
                return Err(CommandError::Usage(reason.to_owned()));
            }
            batch.create("targets", &targets, json!({"target": address}));
        }
        url = format!("{scheme}://{host}{path}");
    }
    let mut body = json!({"url": url});
    if args.no_tls_verify {
        if !uses_tls(parts(&urls[0]).0) {
            let reason = "--no-tls-verify needs a --url with https://, grpcs://, wss:// or tls://";
            return Err(CommandError::Usage(reason.to_owned()));
        }
        body["tls_verify"] = false.into();
    }
    let service = match existing {
        Some(existing) => batch.update("services", target.read_again("/services", &existing)?, body),
        None => {
            body["name"] = json!(name);
            batch.create("services", "/services", body)
        }
    };
    Ok(Positions { service, upstream })
}

/// Splits a URL into scheme, address and path. The address always includes a port, because a target without one would
/// default to 8000.
fn parts(url: &str) -> (&str, String, &str) {
    let (scheme, rest) = url
        .split_once("://")
        .expect("invariant: the argument has a scheme");
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let port = if host.contains(':') && !host.ends_with(']') {
        ""
    } else if uses_tls(scheme) {
        ":443"
    } else {
        ":80"
    };
    (
        scheme,
        format!("{host}{port}"),
        if path == "/" { "" } else { path },
    )
}

fn uses_tls(scheme: &str) -> bool {
    matches!(
        scheme.to_ascii_lowercase().as_str(),
        "https" | "grpcs" | "wss" | "tls"
    )
}

/// Builds the active health checks for `--health-path`. All thresholds are set, because with a threshold of 0 a target
/// would never be marked unhealthy, or never recover. Each is above 1, so that a single probe never changes the state.
fn active_checks(scheme: &str, path: &str, verifies: bool) -> Result<Value, CommandError> {
    if !matches!(scheme, "http" | "https") {
        return Err(CommandError::Usage(
            "--health-path needs URLs with http:// or https://".to_owned(),
        ));
    }
    Ok(json!({
        "type": scheme,
        "http_path": path,
        "timeout": 2,
        // Probes verify certificates exactly when proxied requests do. Otherwise they could mark a working backend as
        // unhealthy.
        "https_verify_certificate": verifies,
        "healthy": {"interval": 2, "successes": 2, "http_statuses": [200, 202, 204, 301, 302, 303, 307, 308]},
        "unhealthy": {"interval": 2, "http_failures": 2, "tcp_failures": 2, "timeouts": 3},
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_gets_the_port_of_its_scheme() {
        for (url, scheme, address, path) in [
            ("http://a", "http", "a:80", ""),
            ("https://a/", "https", "a:443", ""),
            ("http://[::1]/x:y", "http", "[::1]:80", "/x:y"),
            ("https://[::1]:3000/v1/", "https", "[::1]:3000", "/v1/"),
        ] {
            assert_eq!(parts(url), (scheme, address.to_owned(), path));
        }
    }
}
