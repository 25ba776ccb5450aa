//! Compact copies of Services and EndpointSlices, with only the fields needed to find the backends of a port.
//!
//! The API server has already validated these objects. Entries that troop cannot use as a backend, such as host names
//! and SCTP ports, are left out.

use serde_json::Value;
use std::net::IpAddr;
use xxhash_rust::xxh3::xxh3_64;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";
/// The two names of the annotation that enables topology-aware routing. The older name comes first, because it takes
/// precedence.
const TOPOLOGY_ANNOTATIONS: [&str; 2] = [
    "service.kubernetes.io/topology-aware-hints",
    "service.kubernetes.io/topology-mode",
];

/// The namespace and the name of an object.
pub(super) type Name = (Box<str>, Box<str>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Service {
    /// The ports of the Service, with TCP ports before UDP ports.
    pub ports: Box<[Port]>,
    /// Whether the IPv6 address of a dual-stack pod is used rather than its IPv4 address.
    pub prefers_ipv6: bool,
    /// Whether the Service's `trafficDistribution` asks clients to prefer endpoints in their own zone.
    pub prefers_zone: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Slice {
    /// The name of the slice's Service, which is in the same namespace. It is empty if the slice belongs to no Service.
    pub service: Box<str>,
    pub ports: Box<[Port]>,
    /// The endpoints that are ready, or terminating but still serving.
    pub endpoints: Box<[Endpoint]>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Port {
    pub name: Box<str>,
    /// The port number. Zero in an EndpointSlice means that the Service's port number applies.
    pub number: u16,
    pub is_udp: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub ip: IpAddr,
    pub zone: Option<Box<str>>,
    /// The zones whose clients should use this endpoint, according to its topology hints.
    pub for_zones: Box<[Box<str>]>,
    /// The same for Kubernetes nodes, each as its [`machine_hint`](troop_endpoints::machine_hint).
    pub for_nodes: Box<[Box<str>]>,
    /// A hash that identifies the pod, so it is the same for all addresses of one pod.
    pub pod: Option<u64>,
    /// Whether the endpoint is ready. If not, it is terminating but still serving.
    pub is_ready: bool,
}

pub(super) fn name_of(object: &Value) -> Name {
    let metadata = &object["metadata"];
    (
        text(&metadata["namespace"]).into(),
        text(&metadata["name"]).into(),
    )
}

impl Service {
    pub(super) fn read(object: &Value) -> Service {
        let (spec, annotations) = (&object["spec"], &object["metadata"]["annotations"]);
        let mode = TOPOLOGY_ANNOTATIONS
            .iter()
            .find_map(|name| annotations[name].as_str());
        // The annotation takes precedence over `trafficDistribution`. With the annotation only hints count, and
        // Kubernetes omits them if the zones are unbalanced.
        let needs_hints = matches!(mode, Some("Auto" | "auto"));
        Service {
            ports: ports(&spec["ports"]),
            prefers_ipv6: spec["ipFamilies"][0] == "IPv6",
            // `PreferSameNode` falls back to the zone if there is no pod on the client's machine.
            prefers_zone: !needs_hints
                && matches!(
                    text(&spec["trafficDistribution"]),
                    "PreferClose" | "PreferSameZone" | "PreferSameNode"
                ),
        }
    }
}

impl Slice {
    pub(super) fn read(object: &Value) -> Slice {
        let has_addresses = matches!(text(&object["addressType"]), "IPv4" | "IPv6");
        let endpoints = list(&object["endpoints"]).iter().filter(|_| has_addresses);
        Slice {
            service: text(&object["metadata"]["labels"][SERVICE_LABEL]).into(),
            ports: ports(&object["ports"]),
            endpoints: endpoints.filter_map(endpoint).collect(),
        }
    }
}

fn ports(ports: &Value) -> Box<[Port]> {
    let port = |port: &Value| {
        let is_udp = match text(&port["protocol"]) {
            "" | "TCP" => false,
            "UDP" => true,
            _ => return None,
        };
        Some(Port {
            name: text(&port["name"]).into(),
            number: port["port"].as_u64().unwrap_or(0).try_into().ok()?,
            is_udp,
        })
    };
    let mut ports: Vec<Port> = list(ports).iter().filter_map(port).collect();
    ports.sort_by_key(|port| port.is_udp);
    ports.into()
}

fn endpoint(endpoint: &Value) -> Option<Endpoint> {
    let condition = |name: &str, default| endpoint["conditions"][name].as_bool().unwrap_or(default);
    let is_ready = condition("ready", true);
    if !(is_ready || (condition("terminating", false) && condition("serving", true))) {
        return None;
    }
    let target = &endpoint["targetRef"];
    let names = [&target["uid"], &target["name"], &endpoint["hostname"]];
    let pod = names.into_iter().find_map(Value::as_str);
    Some(Endpoint {
        // The Kubernetes API defines no meaning for addresses after the first.
        ip: text(&endpoint["addresses"][0]).parse().ok()?,
        zone: endpoint["zone"].as_str().map(Box::from),
        for_zones: list(&endpoint["hints"]["forZones"])
            .iter()
            .map(|zone| text(&zone["name"]).into())
            .collect(),
        for_nodes: list(&endpoint["hints"]["forNodes"])
            .iter()
            .map(|node| troop_endpoints::machine_hint(text(&node["name"])))
            .collect(),
        pod: pod.map(|pod| xxh3_64(pod.as_bytes())),
        is_ready,
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
