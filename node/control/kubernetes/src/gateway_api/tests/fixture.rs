//! Test fixtures for Gateway API: a cluster with a GatewayClass and some Services, builders for manifests, and
//! summaries of statuses.

use crate::testing::{self, Cluster};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};

pub const HTTP: &str = "{name: http, port: 80, protocol: HTTP}";
pub const WEB: &str = "backendRefs: [{name: web, port: 80}]";

const BASE: &str = "
kind: GatewayClass
metadata: {name: troop}
spec: {controllerName: troop.internal/controller}
---
kind: Namespace
metadata: {name: team, labels: {tier: gold}}
---
kind: Service
metadata: {name: web}
spec: {ports: [{name: http, port: 80}, {name: tls, port: 443}, {name: dns, port: 53, protocol: UDP}]}
---
kind: Service
metadata: {name: next}
spec: {ports: [{port: 80}]}
---
kind: Service
metadata: {namespace: team, name: web}
spec: {ports: [{port: 80}]}
";

/// Returns a test cluster with `manifests` applied. It also has the Secrets `cert` and `team/cert`, and the ConfigMap
/// `ca`.
pub fn cluster(manifests: &[String]) -> Cluster {
    let mut cluster = testing::translate(BASE);
    cluster.apply(&[secret("cert"), secret("team/cert"), authority("ca")].concat());
    cluster.apply(&manifests.concat());
    assert_eq!(cluster.refusals(), [""; 0], "{manifests:?}");
    cluster
}

/// Returns the manifest of an object. `name` may be prefixed with `namespace/`. `spec` is in YAML's flow style, without
/// the outer braces.
pub fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\nkind: {kind}\nmetadata: {}\nspec: {{{spec}}}\n",
        metadata(name)
    )
}

pub fn class(name: &str, controller: &str) -> String {
    format!("---\nkind: GatewayClass\nmetadata: {{name: {name}}}\nspec: {{controllerName: {controller}}}\n")
}

/// Returns the manifest of a Gateway named `gw`.
pub fn gateway(listeners: &str, more: &str) -> String {
    object(
        "Gateway",
        "gw",
        &format!("gatewayClassName: troop, listeners: [{listeners}], {more}"),
    )
}

/// Returns the manifest of a route named `app` that is attached to the Gateway `gw`.
pub fn route(kind: &str, rules: &str) -> String {
    object(
        kind,
        "app",
        &format!("parentRefs: [{{name: gw}}], rules: [{rules}]"),
    )
}

pub fn https(name: &str, certificate: &str) -> String {
    let tls = format!("{{certificateRefs: [{certificate}]}}");
    format!("{{name: {name}, hostname: {name}.test, port: 443, protocol: HTTPS, tls: {tls}}}")
}

/// Returns a ReferenceGrant that lets the kind `from` in the namespace `default` refer to the kind `to` in the
/// namespace `team`.
pub fn grant(from: &str, to: &str) -> String {
    let from = format!("{{group: gateway.networking.k8s.io, kind: {from}, namespace: default}}");
    object(
        "ReferenceGrant",
        "team/grant",
        &format!("from: [{from}], to: [{{group: '', kind: {to}}}]"),
    )
}

pub fn secret(name: &str) -> String {
    let (certificate, key) = self_signed();
    let data = json!({ "tls.crt": certificate, "tls.key": key });
    let metadata = metadata(name);
    format!("---\nkind: Secret\nmetadata: {metadata}\ntype: kubernetes.io/tls\nstringData: {data}\n")
}

fn authority(name: &str) -> String {
    let data = json!({ "ca.crt": self_signed().0 });
    format!(
        "---\nkind: ConfigMap\nmetadata: {}\ndata: {data}\n",
        metadata(name)
    )
}

pub fn yaml(text: &str) -> Value {
    testing::manifests(&format!("value: {text}")).remove(0)["value"].take()
}

/// Summarizes the conditions of a status or a status entry as text, leaving out those that report no problem.
pub fn summary(status: &Value) -> String {
    let all = status["conditions"].as_array().expect("conditions").iter();
    let notable = all.filter(|one| one["reason"] != one["type"] && one["reason"] != "NoConflicts");
    let text = |one: &Value| format!("{}={}/{}", one["type"], one["status"], one["reason"]).replace('"', "");
    notable.map(text).collect::<Vec<_>>().join(" ")
}

pub fn summaries(list: &Value) -> Vec<String> {
    list.as_array().expect("a list").iter().map(summary).collect()
}

pub fn gateway_status(cluster: &Cluster) -> Value {
    cluster.status("Gateway", "default", "gw")
}

/// Summarizes the conditions that the route `app` has for its first parent.
pub fn route_summary(cluster: &Cluster, kind: &str) -> String {
    summary(&cluster.status(kind, "default", "app")["parents"][0])
}

/// Returns the values of `field` from all entities of a collection.
pub fn column(cluster: &Cluster, collection: &str, field: &str) -> Value {
    let entities = cluster.entities(collection);
    entities.iter().map(|entity| entity[field].clone()).collect()
}

fn metadata(name: &str) -> Value {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    json!({ "namespace": namespace, "name": name })
}

fn self_signed() -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut parameters = CertificateParams::new(["a.test".to_owned()]).expect("a valid name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (
        parameters.self_signed(&key).expect("a certificate").pem(),
        key.serialize_pem(),
    )
}
