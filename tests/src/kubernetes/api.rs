//! Objects, commands and faults of the API server.
//!
//! Kinds are named as in manifests, and objects as `namespace/name`, or `name` if they have no namespace.

use super::lease::{CONTROL, Lease};
use crate::{
    deadline::{DEADLINE, eventually},
    program::{self, Finished},
    response::Response,
    wire::{self, Request},
};
use serde_json::{Value, json};
use std::{
    env, fs,
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::NamedTempFile;

/// The path of each group, and its kinds. All others are in the core group.
const GROUPS: [(&str, &str); 10] = [
    ("apps/v1", "Deployment ReplicaSet StatefulSet"),
    ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    ("autoscaling/v2", "HorizontalPodAutoscaler"),
    ("discovery.k8s.io/v1", "EndpointSlice"),
    ("networking.k8s.io/v1", "Ingress IngressClass NetworkPolicy"),
    ("policy/v1", "PodDisruptionBudget"),
    (
        "rbac.authorization.k8s.io/v1",
        "Role RoleBinding ClusterRole ClusterRoleBinding",
    ),
    (
        "gateway.networking.k8s.io/v1",
        "GatewayClass Gateway ListenerSet HTTPRoute GRPCRoute TLSRoute TCPRoute UDPRoute ReferenceGrant BackendTLSPolicy",
    ),
    (
        "configuration.konghq.com/v1",
        "KongPlugin KongClusterPlugin KongConsumer",
    ),
    (
        "configuration.konghq.com/v1beta1",
        "KongConsumerGroup KongUpstreamPolicy",
    ),
];

/// What the nodes of [`super::with_troop`] see of the API server. The test itself, and pods, see no fault.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    None,
    /// Each response and each event is two seconds late.
    Slow,
    /// Watches get no events. When this fault ends, they expire with 410.
    LostEvents,
    /// Watches expire, and lists break off in the middle.
    CutLists,
    /// Watches expire; lists have one object per page, and the second page has expired.
    ExpiredPages,
    /// Watches expire, and every request gets 403.
    Forbidden,
    /// The same with 404.
    NotFound,
}

#[derive(Debug)]
pub struct Kubernetes(Lease);

/// Runs a test with a cluster that has nothing but the CRDs of the Gateway API.
pub fn with_kubernetes(test: impl FnOnce(&Kubernetes)) {
    test(&Kubernetes(Lease::take()));
}

impl Kubernetes {
    /// Applies YAML with any number of documents.
    #[track_caller]
    pub fn apply(&self, manifest: &str) {
        let mut file = NamedTempFile::new().expect("a temporary file");
        file.write_all(manifest.as_bytes()).expect("a manifest");
        let path = file.path().display().to_string();
        // The API server still refuses unknown fields, as it always does for server-side apply.
        let options = ["--server-side", "--force-conflicts", "--validate=false"];
        self.kubectl(&[&["apply", "--filename", &path][..], &options[..]].concat())
            .expecting(0);
    }

    /// Applies one object, without starting kubectl. `apiVersion` may be left out.
    #[track_caller]
    pub fn put(&self, object: &Value) -> Value {
        let kind = object["kind"].as_str().expect("a kind");
        let name = object["metadata"]["name"].as_str().expect("a name");
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
        let mut object = object.clone();
        object["apiVersion"] = group_of(kind).unwrap_or("v1").into();
        let target = format!(
            "{}/{name}?fieldManager=kubectl&force=true",
            collection(kind, namespace)
        );
        let request = Request::new("PATCH", &target).header("Content-Type", "application/apply-patch+yaml");
        self.expect_success(&request.body(object.to_string()))
    }

    #[track_caller]
    pub fn get(&self, kind: &str, name: &str) -> Value {
        self.expect_success(&Request::get(&path(kind, name)))
    }

    pub fn try_get(&self, kind: &str, name: &str) -> Result<Value, String> {
        let response = self.request(&Request::get(&path(kind, name)));
        match response.status {
            200 => Ok(response.json()),
            status => Err(format!("{status} {}", response.text())),
        }
    }

    /// The objects of a namespace; with `""`, of all.
    #[track_caller]
    pub fn list(&self, kind: &str, namespace: &str) -> Vec<Value> {
        let list = self.expect_success(&Request::get(&collection(kind, namespace)));
        list["items"].as_array().cloned().unwrap_or_default()
    }

    /// A JSON merge patch.
    #[track_caller]
    pub fn patch(&self, kind: &str, name: &str, changes: &Value) -> Value {
        let request = Request::new("PATCH", &path(kind, name));
        let request = request.header("Content-Type", "application/merge-patch+json");
        self.expect_success(&request.body(changes.to_string()))
    }

    /// Does not wait for finalizers or a grace period.
    #[track_caller]
    pub fn delete(&self, kind: &str, name: &str) {
        self.expect_success(&Request::new("DELETE", &path(kind, name)));
    }

    /// The Events about an object.
    #[track_caller]
    pub fn events(&self, name: &str) -> Vec<Value> {
        let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
        let mut events = self.list("Event", namespace);
        events.retain(|event| event["involvedObject"]["name"] == name);
        events
    }

    /// Waits until the object exists and `holds`, and returns it.
    #[track_caller]
    pub fn wait(&self, kind: &str, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(DEADLINE, &format!("{kind} {name}: {what}"), || {
            let mut object = self.try_get(kind, name)?;
            if holds(&object) {
                return Ok(object);
            }
            object["metadata"]["managedFields"].take();
            Err(object.to_string())
        })
    }

    /// Waits for a condition of the object, or of one of its parents or ancestors, and returns the condition. It must be
    /// about the current generation, if it names one.
    #[track_caller]
    pub fn wait_condition(&self, kind: &str, name: &str, condition: &str, status: &str) -> Value {
        let find = |object: &Value| {
            let own = &object["status"];
            let holders = elements(&own["parents"]).chain(elements(&own["ancestors"]));
            let mut conditions = holders.chain([own]).flat_map(|of| elements(&of["conditions"]));
            let found = conditions.find(|found| {
                let generation = &found["observedGeneration"];
                let is_current = generation.is_null() || *generation == object["metadata"]["generation"];
                found["type"] == condition && found["status"] == status && is_current
            });
            found.cloned()
        };
        let what = format!("{condition} is {status}");
        let object = self.wait(kind, name, &what, |object| find(object).is_some());
        find(&object).expect("the condition that was found")
    }

    /// Waits until the Gateway has an address.
    #[track_caller]
    pub fn gateway_address(&self, name: &str, port: u16) -> SocketAddr {
        let address = |gateway: &Value| gateway["status"]["addresses"][0]["value"].as_str()?.parse().ok();
        let gateway = self.wait("Gateway", name, "has an address", |gateway| {
            address(gateway).is_some()
        });
        SocketAddr::new(address(&gateway).expect("the address that was found"), port)
    }

    /// Any request, as the administrator.
    #[track_caller]
    pub fn request(&self, request: &Request) -> Response {
        wire::send(CONTROL, request).expect("the cluster runs, and this thread is in its network")
    }

    #[track_caller]
    fn expect_success(&self, request: &Request) -> Value {
        let response = self.request(request);
        assert!(response.status < 300, "{}: {}", response.status, response.text());
        response.json()
    }

    #[track_caller]
    pub fn kubectl(&self, arguments: &[&str]) -> Finished {
        self.run_tool("kubectl", arguments)
    }

    #[track_caller]
    pub fn helm(&self, arguments: &[&str]) -> Finished {
        self.run_tool("helm", arguments)
    }

    #[track_caller]
    fn run_tool(&self, name: &str, arguments: &[&str]) -> Finished {
        let tools = env::var_os("KUBERNETES_BIN").expect("KUBERNETES_BIN is set, as by `./ci test --all`");
        let mut command = Command::new(Path::new(&tools).join(name));
        // Both keep caches in the home directory, which must not outlive the CRDs of this test.
        command
            .args(arguments)
            .env_clear()
            .env("HOME", self.file("node/home"));
        command.env("KUBECONFIG", self.kubeconfig());
        program::finish(command)
    }

    /// That of the administrator.
    pub fn kubeconfig(&self) -> PathBuf {
        self.file("kubeconfig")
    }

    /// One with the token of a service account.
    #[track_caller]
    pub fn kubeconfig_of(&self, account: &str) -> PathBuf {
        let request = Request::new("POST", &format!("{}/token", path("ServiceAccount", account)));
        let issued = self.expect_success(&request.json(&json!({"spec": {}})));
        self.changed_kubeconfig("\"administrator\"", &issued["status"]["token"].to_string())
    }

    /// One for a relay on 127.0.0.1, such as a [`crate::link::Link`] to [`Kubernetes::api_address`].
    pub fn kubeconfig_via(&self, relay: SocketAddr) -> PathBuf {
        self.changed_kubeconfig(&self.api_address().to_string(), &relay.to_string())
    }

    pub fn api_address(&self) -> SocketAddr {
        SocketAddr::new(CONTROL.ip(), 6443)
    }

    fn changed_kubeconfig(&self, from: &str, to: &str) -> PathBuf {
        let text = fs::read_to_string(self.kubeconfig()).expect("a kubeconfig");
        let file = NamedTempFile::new_in(self.0.directory()).expect("a temporary file");
        let (_, path) = file.keep().expect("a file that goes with the cluster");
        fs::write(&path, text.replace(from, to)).expect("a kubeconfig");
        path
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.0.directory().join(name)
    }

    /// `kill -9`. Pods and the addresses of Services keep working.
    #[track_caller]
    pub fn kill_api_server(&self) {
        self.command("kill");
    }

    /// Returns when it is ready.
    #[track_caller]
    pub fn start_api_server(&self) {
        self.command("start");
    }

    /// Takes a snapshot of etcd.
    #[track_caller]
    pub fn save_data(&self) {
        self.command("save");
    }

    /// Restarts etcd and the API server from the snapshot. Resource versions go back, too.
    #[track_caller]
    pub fn restore_data(&self) {
        self.command("restore");
    }

    #[track_caller]
    pub fn set_fault(&self, fault: Fault) {
        self.command(match fault {
            Fault::None => "fault/none",
            Fault::Slow => "fault/slow",
            Fault::LostEvents => "fault/lost-events",
            Fault::CutLists => "fault/cut-lists",
            Fault::ExpiredPages => "fault/expired-pages",
            Fault::Forbidden => "fault/forbidden",
            Fault::NotFound => "fault/not-found",
        });
    }

    /// Method and target of every request so far from the nodes of [`super::with_troop`].
    #[track_caller]
    pub fn requests(&self) -> Vec<String> {
        let response = self.request(&Request::get("/test/requests")).expecting(200);
        response.text().lines().map(str::to_owned).collect()
    }

    #[track_caller]
    fn command(&self, name: &str) {
        self.request(&Request::new("POST", &format!("/test/{name}")))
            .expecting(200);
    }
}

pub(super) fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn path(kind: &str, name: &str) -> String {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    format!("{}/{name}", collection(kind, namespace))
}

fn collection(kind: &str, namespace: &str) -> String {
    let group = group_of(kind).map_or("/api/v1".to_owned(), |group| format!("/apis/{group}"));
    let singular = kind.to_lowercase().replace("policy", "policie");
    let ending = if singular.ends_with('s') { "es" } else { "s" };
    match namespace {
        "" => format!("{group}/{singular}{ending}"),
        _ => format!("{group}/namespaces/{namespace}/{singular}{ending}"),
    }
}

fn group_of(kind: &str) -> Option<&'static str> {
    let has_kind = |kinds: &str| kinds.split(' ').any(|known| known == kind);
    let found = GROUPS.iter().find(|(_, kinds)| has_kind(kinds));
    found.map(|(group, _)| *group)
}
