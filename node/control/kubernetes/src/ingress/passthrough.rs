//! Translates ingress-nginx's `ssl-passthrough` into a stream route that is served on the HTTPS ports. That route takes
//! all paths of the host and runs no HTTP plugins, so it is not created if this would bypass a protection. The HTTP
//! routes always exist too: they redirect plain requests, and without the stream route they proxy HTTPS requests over a
//! second TLS connection.

use crate::{
    ingress_kinds::{BY_HOST, Ingress, NGINX_PREFIX, nginx_flag},
    ingress_rule::{PathMatch, Rule},
    kong::{backend, privileges::is_trusted},
    model::{Object, Output, Service, View},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The plugins from annotations that passthrough may bypass, because they do not control access.
const BYPASSABLE_PLUGINS: [&str; 2] = ["cors", "request-size-limiting"];

/// Adds a TLS passthrough route for each host if the Ingress asks for it. `rules` are the rules that remain after
/// conflicts with other Ingresses are resolved.
pub fn add(view: &View<'_>, ingress: &Object<Ingress>, rules: &[Rule], out: &mut Output) {
    let annotation = ingress.meta.annotation(&format!("{NGINX_PREFIX}ssl-passthrough"));
    if annotation.and_then(nginx_flag) != Some(true) {
        return;
    }
    let hosts: BTreeSet<&str> = ingress.spec.rules.iter().map(|rule| rule.host.as_str()).collect();
    for host in hosts {
        if let Err(reason) = add_host(view, ingress, host, rules, out) {
            let message = format!(
                "ssl-passthrough for {host:?} is served by a second TLS connection, because {reason}. Clients get the certificate under `tls`, and the backend none of theirs"
            );
            out.warning(ingress, "AnnotationIgnored", message);
        }
    }
}

fn add_host(
    view: &View<'_>,
    ingress: &Object<Ingress>,
    host: &str,
    rules: &[Rule],
    out: &mut Output,
) -> Result<(), String> {
    let meta = &ingress.meta;
    // A passthrough route could bypass global plugins, and could take a host away from routes created through the Admin
    // API.
    if !is_trusted(view, &meta.namespace) {
        return Err("the namespace is not in kubernetes_trusted_namespaces".to_owned());
    }
    let mut of_host = rules.iter().filter(|rule| rule.host.as_deref() == Some(host));
    let root = of_host.clone().find(|rule| {
        rule.suffix.is_empty() && matches!(&rule.path, PathMatch::Segments(path) if path == "/")
    });
    let root = root.filter(|_| !host.starts_with('*'));
    let Some((root, mut target)) = root.and_then(|root| Some((root, root.backend.clone()?))) else {
        return Err("it needs a host without a wildcard, and a backend for the prefix /".to_owned());
    };
    let service = view.get::<Service>(&meta.namespace, &target.service);
    if of_host.any(|rule| {
        rule.closed.is_some()
            || rule
                .plugins
                .iter()
                .any(|plugin| !BYPASSABLE_PLUGINS.contains(&plugin.name))
    }) || meta.annotations.keys().any(|name| name.contains("konghq.com"))
        || service.is_some_and(|service| service.meta.annotation("konghq.com/plugins").is_some())
    {
        return Err("other annotations may restrict its requests".to_owned());
    }
    if let Some(other) = other_ingress_of_host(view, ingress, host) {
        return Err(format!("{} has the host too", other.reference()));
    }
    let timeout = root
        .route
        .get("timeouts")
        .map_or(Value::Null, |timeouts| timeouts["read"].clone());
    let fields = [("protocol", json!("tcp")), ("read_timeout", timeout)];
    target.fields = fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    target.upstream.clear();
    let id = backend::service(view, &meta.namespace, &target, out).map_err(|error| error.to_string())?;
    let name = format!("{}.{}..{host}.passthrough", meta.namespace, meta.name);
    let route = json!({
        "name": name,
        "protocols": ["tls_passthrough"],
        "snis": [host],
        "service": { "id": id },
    });
    out.entity(
        ingress,
        "routes",
        &format!("{} {name}", ingress.reference()),
        route,
    );
    Ok(())
}

/// Returns another Ingress for the same host whose paths the passthrough would bypass. Namespaces that claimed the host
/// later are ignored, so that they cannot disable the passthrough. ACME challenge paths are ignored too, because those
/// requests arrive without TLS.
fn other_ingress_of_host<'a>(
    view: &View<'a>,
    ingress: &Object<Ingress>,
    host: &str,
) -> Option<&'a Object<Ingress>> {
    let since = view.turn(ingress, BY_HOST, host).of_namespace;
    view.claimants::<Ingress>(BY_HOST, host)
        .into_iter()
        .find(|&other| {
            let mut paths = other.spec.rules.iter().flat_map(|rule| &rule.http.paths);
            other.meta.key() != ingress.meta.key()
                && view.turn(other, BY_HOST, host).of_namespace <= since
                && (other.spec.default_backend.is_some()
                    || paths.any(|entry| !entry.path.starts_with("/.well-known/acme-challenge/")))
        })
}

#[cfg(test)]
mod tests {
    use crate::{
        ingress::fixtures::{apply, assert_event, column, ingress, service},
        ingress_kinds::NGINX_PREFIX,
        testing::Cluster,
    };
    use serde_json::json;

    #[test]
    fn tls_is_passed_through_unless_that_skips_a_protection() {
        for (trusted, (name, value), other, reason) in [
            ("*", ("hsts", "true"), "later/b", ""),
            (
                "later",
                ("hsts", "true"),
                "later/b",
                "kubernetes_trusted_namespaces",
            ),
            (
                "*",
                ("allowlist-source-range", "10.0.0.0/8"),
                "later/b",
                "may restrict",
            ),
            (
                "*",
                ("server-snippet", "location /b { deny all; }"),
                "later/b",
                "may restrict",
            ),
            ("*", ("hsts", "true"), "b", "default/b has the host too"),
        ] {
            let annotations = json!({
                format!("{NGINX_PREFIX}ssl-passthrough"): "true",
                format!("{NGINX_PREFIX}{name}"): value,
            });
            let mut cluster = Cluster::new(|options| options.trusted_namespaces = vec![trusted.into()]);
            apply(
                &mut cluster,
                &[
                    service("web", json!({})),
                    ingress("a", annotations, &["a.test Prefix / web"]),
                ],
            );
            apply(
                &mut cluster,
                &[ingress(other, json!({}), &["a.test Prefix /admin web"])],
            );
            let routes = column(&cluster, "routes", "name");
            assert_eq!(
                routes.iter().any(|name| name.ends_with(".passthrough")),
                reason.is_empty()
            );
            if !reason.is_empty() {
                assert_event(&cluster, "Ingress default/a", reason);
            }
        }
    }
}
