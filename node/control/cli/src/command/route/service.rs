//! The service of `route add`, with an upstream if it has several backends or health checks. A service of that name
//! that no route uses any more gets the new URL, and keeps its other fields and its plugins.

use serde_json::{Value, json};

use crate::args::AddArgs;
use crate::batch::Batch;
use crate::command::references::{own_upstream, upstream_name, user_of_service};
use crate::error::CommandError;
use crate::records::targets_path;

pub(super) const ECHO: &str = "echo.troop.internal";

/// Where the results are in the response to the batch.
pub(super) struct Positions {
    pub(super) service: usize,
    pub(super) upstream: Option<usize>,
}

/// `node` is the response to `GET /`.
pub(super) fn add(args: &AddArgs, node: &Value, batch: &mut Batch) -> Result<Positions, CommandError> {
    let AddArgs { name, target, .. } = args;
    let echo = [format!("http://{ECHO}")];
    let urls = if args.urls.is_empty() {
        &echo[..]
    } else {
        &args.urls[..]
    };
    let left = target.find("/services", name)?;
    if let Some(left) = &left {
        let loses_url = args.urls.is_empty() && left["host"] != ECHO;
        if loses_url || left["enabled"] == false || user_of_service(target, left, None)?.is_some() {
            return Err(CommandError::Inapplicable(format!(
                "a service named '{name}' exists already: choose another name, or route to it with --service"
            )));
        }
        if let Some(upstream) = own_upstream(target, left)? {
            batch.delete("upstreams", target.read_again("/upstreams", &upstream)?);
        }
    }
    let (mut url, mut upstream) = (urls[0].clone(), None);
    if urls.len() > 1 || args.health_path.is_some() {
        let host = upstream_name(name);
        let (scheme, _, path) = parts(&urls[0]);
        let mut body = json!({"name": host});
        if let Some(health_path) = &args.health_path {
            body["healthchecks"] = json!({"active": active_checks(scheme, health_path, node)?});
        }
        upstream = Some(batch.create("upstreams", "/upstreams", body));
        let targets = targets_path(&host);
        for backend in urls {
            let (own_scheme, address, own_path) = parts(backend);
            if (own_scheme, own_path) != (scheme, path) {
                let reason = "the values of --url may differ only in host and port";
                return Err(CommandError::Usage(reason.to_owned()));
            }
            batch.create("targets", &targets, json!({"target": address}));
        }
        url = format!("{scheme}://{host}{path}");
    }
    let service = match left {
        Some(left) => batch.update(
            "services",
            target.read_again("/services", &left)?,
            json!({"url": url}),
        ),
        None => batch.create("services", "/services", json!({"name": name, "url": url})),
    };
    Ok(Positions { service, upstream })
}

/// Scheme, address and path. The address has a port, because that of a target would be 8000.
fn parts(url: &str) -> (&str, String, &str) {
    let (scheme, rest) = url
        .split_once("://")
        .expect("invariant: the argument has a scheme");
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let port = match scheme.to_ascii_lowercase().as_str() {
        _ if host.contains(':') && !host.ends_with(']') => "",
        "https" | "grpcs" | "wss" | "tls" => ":443",
        _ => ":80",
    };
    (
        scheme,
        format!("{host}{port}"),
        if path == "/" { "" } else { path },
    )
}

/// Every limit is set: one that is 0 would never take a target out, or never bring it back. No single probe decides.
fn active_checks(scheme: &str, path: &str, node: &Value) -> Result<Value, CommandError> {
    if !matches!(scheme, "http" | "https") {
        return Err(CommandError::Usage(
            "--health-path needs URLs with http:// or https://".to_owned(),
        ));
    }
    Ok(json!({
        "type": scheme,
        "http_path": path,
        "timeout": 2,
        // As for requests. Otherwise probes would take out backends that serve them.
        "https_verify_certificate": node["configuration"]["nginx_http_proxy_ssl_verify"] != "off",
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
