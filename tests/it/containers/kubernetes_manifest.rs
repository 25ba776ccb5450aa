//! The three pods that `node/package/kubernetes.yaml` describes, as containers: command, variables, volumes, names,
//! probes and restrictions are read from the manifest.

use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;
use troop_tests::{
    deadline::eventually,
    origin::Origin,
    permits::ProcessPermits,
    program::finish_within,
    wire::{Request, send},
};

use super::{
    pod::{Network, PodContainer, USER, empty_dir, persistent_volume},
    podman::{TIMEOUT, command, image, path, podman},
    project::{HOST, compose_file, exit_code},
};

const SECRET: &str = "5d41402abc4b2a76b9719d911017c5925d41402abc4b2a76b9719d911017c592";

/// The documents of the manifest.
struct Manifest(Vec<Value>);

impl Manifest {
    /// podman-compose brings a YAML parser.
    fn read() -> Self {
        let program =
            "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(open(sys.argv[1])))))";
        let mut parse = command("/usr/bin/python3", &["-c", program]);
        parse.arg(path("node/package/kubernetes.yaml"));
        let documents = finish_within(parse, TIMEOUT).expecting(0).json();
        Manifest(documents.as_array().cloned().expect("documents"))
    }

    #[track_caller]
    fn document(&self, kind: &str, name: &str) -> &Value {
        let mut documents = self.0.iter();
        let found =
            documents.find(|document| document["kind"] == kind && document["metadata"]["name"] == name);
        found.unwrap_or_else(|| panic!("the manifest has no {kind} {name}"))
    }

    fn stateful_set(&self) -> &Value {
        &self.document("StatefulSet", "troop")["spec"]
    }

    fn container(&self) -> &Value {
        &self.stateful_set()["template"]["spec"]["containers"][0]
    }

    /// The port of a name.
    #[track_caller]
    fn port(&self, name: &Value) -> u16 {
        let mut ports = list(&self.container()["ports"]);
        let port = ports.find(|port| port["name"] == *name);
        let port = port.and_then(|port| u16::try_from(port["containerPort"].as_u64()?).ok());
        port.unwrap_or_else(|| panic!("the container has no port {name}"))
    }

    /// The variables of a pod, with the secret that people write into the manifest.
    fn environment(&self, pod: &str) -> Vec<(String, String)> {
        let mut environment: Vec<(String, String)> = Vec::new();
        for variable in list(&self.container()["env"]) {
            let source = &variable["valueFrom"];
            let value = if source["fieldRef"]["fieldPath"] == "metadata.name" {
                pod.to_owned()
            } else if let Some(key) = source["secretKeyRef"]["key"].as_str() {
                let secret = text(&source["secretKeyRef"]["name"]);
                let secret = &self.document("Secret", secret)["stringData"][key];
                assert_eq!(secret, "replace-me", "the manifest contains a secret");
                SECRET.to_owned()
            } else {
                let earlier = environment.iter();
                earlier.fold(
                    text(&variable["value"]).to_owned(),
                    |value, (name, replacement)| value.replace(&format!("$({name})"), replacement),
                )
            };
            environment.push((text(&variable["name"]).to_owned(), value));
        }
        environment
    }

    /// Checks the restrictions that [`PodContainer`] applies.
    fn check_restrictions(&self) {
        let pod = &self.stateful_set()["template"]["spec"]["securityContext"];
        assert_eq!(
            (&pod["runAsUser"], &pod["runAsGroup"]),
            (&USER.into(), &USER.into())
        );
        let container = &self.container()["securityContext"];
        assert_eq!(container["readOnlyRootFilesystem"], true);
        assert_eq!(container["allowPrivilegeEscalation"], false);
        assert_eq!(container["capabilities"]["drop"][0], "ALL");
    }
}

/// A pod with its volume.
struct Pod {
    name: String,
    data: TempDir,
    tmp: TempDir,
}

impl Pod {
    fn new(name: String, manifest: &Manifest) -> Self {
        let group = &manifest.stateful_set()["template"]["spec"]["securityContext"]["fsGroup"];
        let group = group.as_u64().and_then(|group| u32::try_from(group).ok());
        Pod {
            name,
            data: persistent_volume(group.expect("an fsGroup")),
            tmp: empty_dir(),
        }
    }

    #[track_caller]
    fn start(&self, network: &Network, manifest: &Manifest) {
        let container = manifest.container();
        let service = text(&manifest.stateful_set()["serviceName"]);
        let mounts = list(&container["volumeMounts"]).map(|mount| {
            let directory = match text(&mount["name"]) {
                "data" => &self.data,
                "tmp" => &self.tmp,
                other => panic!("the volume {other} is new: add it here"),
            };
            (directory.path(), text(&mount["mountPath"]))
        });
        let pod = PodContainer {
            network,
            name: &self.name,
            image: image(),
            // A headless service has the addresses of all pods, and a name for each.
            aliases: vec![service.to_owned(), format!("{}.{service}", self.name)],
            environment: manifest.environment(&self.name),
            mounts: mounts.collect(),
            entrypoint: Some(container["command"].to_string()),
        };
        pod.start(&[]);
    }
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[track_caller]
fn wait_ready(network: &Network, manifest: &Manifest, pod: &Pod) {
    let container = manifest.container();
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let probe = &container[probe]["httpGet"];
        network.wait_probe(&pod.name, manifest.port(&probe["port"]), text(&probe["path"]));
    }
}

/// The id of the pod's cluster, once it has all pods as voters.
#[track_caller]
fn cluster_of(network: &Network, pods: &[Pod], pod: &Pod) -> String {
    let container = network.container(&pod.name);
    eventually(
        TIMEOUT,
        &format!("{} sees {} voters", pod.name, pods.len()),
        || {
            let status = podman(&["exec", &container, "troop", "status", "--output", "json"]);
            let document: Value = serde_json::from_str(&status.stdout).unwrap_or_default();
            let voters = list(&document["members"]).filter(|member| member["role"] == "voter");
            let is_complete =
                voters.count() == pods.len() && list(&document["members"]).count() == pods.len();
            if is_complete {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        },
    );
    let log = network.log(&pod.name);
    let start = log.lines().find(|line| line.contains("node starting"));
    let cluster = start.and_then(|line| line.split_once("cluster=")?.1.split_whitespace().next());
    cluster
        .unwrap_or_else(|| panic!("no cluster id in {log}"))
        .to_owned()
}

#[track_caller]
fn wait_served(network: &Network, manifest: &Manifest, pod: &Pod) {
    let proxy = network.address(&pod.name, manifest.port(&"http".into()));
    eventually(TIMEOUT, &format!("{} serves the route", pod.name), || match send(
        proxy,
        &Request::get("/hello"),
    ) {
        Ok(response) if response.status == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
#[ignore = "needs podman"]
fn three_pods_are_one_cluster_also_after_the_first_one_lost_its_volume() {
    let manifest = Manifest::read();
    manifest.check_restrictions();
    let replicas = manifest.stateful_set()["replicas"].as_u64().expect("a number");
    let _permit = ProcessPermits::take(3);
    let backend = Origin::on_all_addresses("backend");
    let network = Network::new("pods");
    let mut pods: Vec<Pod> = (0..replicas)
        .map(|n| Pod::new(format!("troop-{n}"), &manifest))
        .collect();
    pods.iter().for_each(|pod| pod.start(&network, &manifest));
    pods.iter().for_each(|pod| wait_ready(&network, &manifest, pod));
    let status = network.address(&pods[0].name, manifest.port(&"status".into()));
    let drain = Request::new("POST", "/status/ready").json(&json!({"status": "draining"}));
    assert_eq!(send(status, &drain).expect("a response").status, 403);
    let cluster = cluster_of(&network, &pods, &pods[0]);
    // The image's own check, for compose files that run the same command.
    podman(&["healthcheck", "run", &network.container(&pods[0].name)]).expecting(0);

    let address = format!("{HOST}:{}", backend.address().port());
    let file = compose_file("kong.yml").replace("backend.test", &address);
    fs::write(pods[1].tmp.path().join("kong.yml"), file).expect("a file");
    let container = network.container(&pods[1].name);
    podman(&["exec", &container, "troop", "config", "apply", "/tmp/kong.yml"]).expecting(0);
    pods.iter().for_each(|pod| wait_served(&network, &manifest, pod));

    let first = network.container(&pods[0].name);
    podman(&["rm", "--force", "--time", "0", &first]).expecting(0);
    pods[0] = Pod::new(pods[0].name.clone(), &manifest);
    pods[0].start(&network, &manifest);
    wait_ready(&network, &manifest, &pods[0]);
    for pod in &pods {
        assert_eq!(cluster_of(&network, &pods, pod), cluster, "{}", pod.name);
        wait_served(&network, &manifest, pod);
        assert!(
            !network.log(&pod.name).contains(SECRET),
            "{} logs the secret",
            pod.name
        );
    }
    assert!(!network.log(&pods[0].name).contains("A NEW CLUSTER WAS CREATED"));

    let grace = &manifest.stateful_set()["template"]["spec"]["terminationGracePeriodSeconds"];
    podman(&["stop", "--time", &grace.to_string(), &first]).expecting(0);
    assert_eq!(exit_code(&first), "0");
}
