//! Translates a port of a Kubernetes Service into a service entity. The Service's annotations can add plugins,
//! certificates, and an upstream for non-default load balancing. All routes to the port share this entity, which has
//! Kong's name `NAMESPACE.SERVICE.PORT`. A route that needs different fields gets a separate service, whose name has a
//! suffix.

use super::{
    annotations::Annotations,
    certificates,
    plugins::{Scope, collect},
    privileges::{is_of_node, is_trusted},
    upstream_policy, validation,
};
use crate::model::{ConfigMap, Object, Output, Secret, Service, ServicePort, TargetPort, View, digest};
use serde_json::{Value, json};
use std::fmt;
use troop_schema::Record;
use uuid::Uuid;

const SERVICE_UPSTREAM: &str = "ingress.kubernetes.io/service-upstream";
const TIMEOUT_MAX_MS: i64 = 2_147_483_646;
const TLS_ANNOTATIONS: [&str; 5] = [
    "client-cert",
    "tls-verify",
    "tls-verify-depth",
    "ca-certificates-secrets",
    "ca-certificates-configmaps",
];

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Backend {
    pub service: String,
    pub port: Port,
    /// Whether requests go to the Service's cluster IP instead of its pods.
    pub cluster_ip: bool,
    /// Whether an `ExternalName` Service is reached at the port's `targetPort`, as ingress-nginx does it.
    pub uses_target_port: bool,
    /// Fields to set on the service entity. They take precedence over the Service's annotations.
    pub fields: Record,
    /// Fields to set on the upstream entity. They take precedence over the Service's annotations.
    pub upstream: Record,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Port {
    Number(u16),
    Name(String),
}

impl Default for Port {
    fn default() -> Self {
        Port::Number(0)
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Port::Number(number) => write!(f, "{number}"),
            Port::Name(name) => f.write_str(name),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The Service or its port does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Something that the Service needs, such as a plugin or a certificate, is missing or invalid.
    #[error("{0}")]
    Invalid(String),
}

/// Adds the entities of a backend to `out`, and returns the id of the service entity.
///
/// # Errors
/// Fails if the Service is missing or invalid. No request may then be forwarded to it.
pub fn service(
    view: &View<'_>,
    namespace: &str,
    backend: &Backend,
    out: &mut Output,
) -> Result<Uuid, BackendError> {
    let name = &backend.service;
    let object = view.get::<Service>(namespace, name);
    let object =
        object.ok_or_else(|| BackendError::NotFound(format!("there is no Service {namespace}/{name}")))?;
    let port = find_port(object, backend);
    let number = match (port, &backend.port) {
        (Some(port), _) => port.port,
        // An `ExternalName` Service does not have to list its ports.
        (None, Port::Number(number)) if external_name(object).is_some() => *number,
        (None, port) => {
            return Err(BackendError::NotFound(format!(
                "the Service {namespace}/{name} has no port {port}"
            )));
        }
    };
    let target = Target {
        object,
        port,
        number,
        backend,
    };
    let added = target.add(view, out);
    added.map_err(|error| BackendError::Invalid(format!("{}: {error}", object.reference())))
}

fn find_port<'a>(service: &'a Service, backend: &Backend) -> Option<&'a ServicePort> {
    let is_udp = backend
        .fields
        .get("protocol")
        .is_some_and(|protocol| protocol == "udp");
    let has_protocol = |port: &&ServicePort| {
        if is_udp {
            port.protocol == "UDP"
        } else {
            port.is_tcp()
        }
    };
    let ports = || service.spec.ports.iter().filter(has_protocol);
    match &backend.port {
        Port::Number(number) => ports().find(|port| port.port == *number),
        // Like Kong and ingress-nginx, also accept the name of the pods' port (`targetPort`).
        Port::Name(name) => ports().find(|port| port.name == *name).or_else(|| {
            ports().find(|port| matches!(&port.target_port, Some(TargetPort::Name(target)) if target == name))
        }),
    }
}

fn external_name(service: &Service) -> Option<&str> {
    let name = service.spec.external_name.as_deref();
    name.filter(|_| service.spec.service_type == "ExternalName")
}

struct Target<'a> {
    object: &'a Object<Service>,
    port: Option<&'a ServicePort>,
    number: u16,
    backend: &'a Backend,
}

impl Target<'_> {
    fn add(&self, view: &View<'_>, out: &mut Output) -> Result<Uuid, String> {
        let (owner, meta) = (self.object.reference(), &self.object.meta);
        let annotations = Annotations { owner: &owner, meta };
        annotations.report_unknown_to_services(out);
        let plugins = collect(view, &owner, meta, &[], "service", out)?;
        let (host, port) = self.address(view)?;
        let suffix = self.suffix(port);
        let name = format!("{}.{}.{}{suffix}", meta.namespace, meta.name, self.number);
        let mut service = self.fields(view, annotations, out)?;
        service["name"] = json!(name);
        service["host"] = json!(host);
        service["port"] = json!(port);
        validation::check(view, "services", &service)?;

        let mut upstream = upstream_policy::fields(view, annotations, out);
        if let Some(header) = annotations.text("host-header") {
            upstream.insert("host_header".to_owned(), header.into());
        }
        upstream.extend(self.backend.upstream.clone());
        // An external name always goes into a target. As the host of a service it could match the name of someone
        // else's upstream, but a target is never resolved as an upstream.
        if !upstream.is_empty() || external_name(self.object).is_some() {
            let mut upstream = Value::Object(upstream);
            upstream["name"] = format!("{}.{}.{}{suffix}.svc", meta.name, meta.namespace, self.number).into();
            validation::check(view, "upstreams", &upstream)?;
            service["host"] = upstream["name"].clone();
            let id = out.entity(&owner, "upstreams", &name, upstream);
            let target = match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            };
            let mut target = json!({ "upstream": { "id": id }, "target": target });
            if external_name(self.object).is_some() && !is_trusted(view, &meta.namespace) {
                target["external_only"] = true.into();
            }
            out.entity(&owner, "targets", &name, target);
        }
        let id = out.entity(&owner, "services", &name, service);
        plugins.add_to(Scope::Service(id), out);
        Ok(id)
    }

    /// Returns the suffix for the service's name. It is empty unless the route overrides the port, the address or any
    /// fields.
    fn suffix(&self, port: u16) -> String {
        let Backend {
            cluster_ip,
            fields,
            upstream,
            ..
        } = self.backend;
        if port == self.number && !cluster_ip && fields.is_empty() && upstream.is_empty() {
            return String::new();
        }
        format!(
            ".{}",
            digest(&json!([port, cluster_ip, fields, upstream]).to_string())
        )
    }

    fn address(&self, view: &View<'_>) -> Result<(String, u16), String> {
        let meta = &self.object.meta;
        if let Some(name) = external_name(self.object) {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            if is_of_node(&name) && !is_trusted(view, &meta.namespace) {
                return Err(
                    "its externalName is the node itself, which needs kubernetes_trusted_namespaces"
                        .to_owned(),
                );
            }
            return Ok(match self.port.and_then(|port| port.target_port.as_ref()) {
                Some(TargetPort::Number(port)) if self.backend.uses_target_port && *port != 0 => {
                    (name, *port)
                }
                _ => (name, self.number),
            });
        }
        let wants_ip = self.backend.cluster_ip || meta.annotation(SERVICE_UPSTREAM) == Some("true");
        let host = match self.object.cluster_ip().filter(|_| wants_ip) {
            Some(ip) => ip.to_owned(),
            None => troop_endpoints::host(
                &meta.namespace,
                &meta.name,
                self.port.map(|port| port.name.as_str()),
            ),
        };
        Ok((host, self.number))
    }

    /// Returns all fields of the service entity except its name and address.
    fn fields(
        &self,
        view: &View<'_>,
        annotations: Annotations<'_>,
        out: &mut Output,
    ) -> Result<Value, String> {
        let overrides = &self.backend.fields;
        let mut service = json!({ "protocol": "http", "tags": annotations.tags(&[], out) });
        let application = self.port.and_then(|port| port.app_protocol.as_deref());
        match (
            overrides
                .get("protocol")
                .and_then(Value::as_str)
                .or(annotations.text("protocol")),
            application,
        ) {
            (Some("ws"), _) => {}
            (Some("wss"), _) | (None, Some("https" | "kubernetes.io/wss")) => {
                service["protocol"] = "https".into()
            }
            (None | Some("http"), Some("grpc" | "kubernetes.io/h2c")) => service["http2"] = true.into(),
            (Some(protocol), _) => service["protocol"] = protocol.into(),
            (None, _) => {}
        }
        for name in ["connect-timeout", "read-timeout", "write-timeout"] {
            if let Some(timeout) = annotations.number(name, 1..=TIMEOUT_MAX_MS, out) {
                service[name.replace('-', "_")] = timeout.into();
            }
        }
        if let Some(retries) = annotations.number("retries", 0..=32767, out) {
            service["retries"] = retries.into();
        }
        let with_slash = |path| Some(path).filter(|path: &&str| path.starts_with('/'));
        if let Some(path) = annotations.parsed("path", "a path that begins with /", with_slash, out)
            && (service["protocol"] == "http" || service["protocol"] == "https")
        {
            service["path"] = path.into();
        }
        add_tls(view, annotations, &mut service, out)?;
        for (name, value) in overrides.iter().filter(|(name, _)| *name != "protocol") {
            service[name] = value.clone();
        }
        Ok(service)
    }
}

fn add_tls(
    view: &View<'_>,
    annotations: Annotations<'_>,
    service: &mut Value,
    out: &mut Output,
) -> Result<(), String> {
    let Some(first) = TLS_ANNOTATIONS
        .into_iter()
        .find(|name| annotations.text(name).is_some())
    else {
        return Ok(());
    };
    match service["protocol"].as_str() {
        Some("https" | "tls") => {}
        // Nodes of 0.6 refuse to write TLS fields of a `grpcs` service, so use the equivalent `https` with HTTP/2.
        Some("grpcs") => {
            service["protocol"] = "https".into();
            service["http2"] = true.into();
        }
        _ => {
            annotations.ignore(first, "konghq.com/protocol is not https, grpcs or tls", out);
            return Ok(());
        }
    }
    let namespace = &annotations.meta.namespace;
    if let Some(name) = annotations.text("client-cert") {
        service["client_certificate"] =
            json!({ "id": certificates::certificate(view, namespace, name, out)? });
    }
    if annotations.text("tls-verify").is_some() {
        // An invalid value must not turn verification off.
        service["tls_verify"] = annotations.switch("tls-verify", out).unwrap_or(true).into();
    }
    if let Some(depth) = annotations.number("tls-verify-depth", 0..=64, out) {
        service["tls_verify_depth"] = depth.into();
    }
    let mut ids = Vec::new();
    for name in annotations.list("ca-certificates-secrets") {
        let secret = view.get::<Secret>(namespace, name);
        let secret = secret.ok_or_else(|| format!("there is no Secret {namespace}/{name}"))?;
        let pem = secret.text("cert").or_else(|| secret.text("ca.crt"));
        ids.extend(certificates::ca_certificates(
            &secret.reference(),
            pem.unwrap_or_default(),
            out,
        )?);
    }
    for name in annotations.list("ca-certificates-configmaps") {
        let map = view.get::<ConfigMap>(namespace, name);
        let map = map.ok_or_else(|| format!("there is no ConfigMap {namespace}/{name}"))?;
        let pem = map.data.get("cert").or_else(|| map.data.get("ca.crt"));
        ids.extend(certificates::ca_certificates(
            &map.reference(),
            pem.map_or("", String::as_str),
            out,
        )?);
    }
    if !ids.is_empty() {
        ids.sort();
        ids.dedup();
        service["ca_certificates"] = json!(ids);
    }
    Ok(())
}
