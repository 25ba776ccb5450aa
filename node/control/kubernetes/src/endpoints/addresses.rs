//! Computes the backend addresses for each port of a Service from its EndpointSlices.
//!
//! A port uses its ready endpoints or, if there are none, the endpoints that are terminating but still serving. A
//! dual-stack pod is used once, with its address in the Service's primary IP family.

use super::objects::{Endpoint, Port, Service, Slice};
use std::{collections::HashSet, net::SocketAddr};
use troop_endpoints::{ADDRESSES_MAX, ANY_PORT, EndpointSet, PortEndpoints};

/// Returns the endpoint set of the Service (`None` if it has no addresses), and whether the set was truncated to
/// [`ADDRESSES_MAX`] addresses.
pub(super) fn of_service(service: &Service, slices: &[&Slice]) -> (Option<EndpointSet>, bool) {
    // A headless Service may declare no ports. The client then chooses the port.
    let any = [Port {
        name: Box::default(),
        number: ANY_PORT,
        is_udp: false,
    }];
    let wanted: &[Port] = if service.ports.is_empty() {
        &any
    } else {
        &service.ports
    };
    let (mut room, mut is_cut) = (ADDRESSES_MAX, false);
    let mut ports = Vec::with_capacity(wanted.len());
    for port in wanted {
        let mut found = of_port(port, slices, service.prefers_ipv6);
        is_cut |= found.len() > room;
        found.truncate(room);
        room -= found.len();
        let zones = found
            .iter()
            .filter_map(|(address, endpoint)| Some((*address, endpoint.zone.as_deref()?)));
        let addresses = found.iter().map(|(address, _)| *address).collect();
        let endpoints = PortEndpoints::new(&port.name, port.number, addresses);
        ports.push(
            endpoints.with_zones(zones, service.prefers_zone).with_hints(
                [
                    hints(&found, |one| &one.for_zones),
                    hints(&found, |one| &one.for_nodes),
                ]
                .concat(),
            ),
        );
    }
    ((room < ADDRESSES_MAX).then(|| EndpointSet::new(ports)), is_cut)
}

/// Returns the topology hints as pairs of an address and a place that it should serve. Like kube-proxy, this ignores all
/// hints if any endpoint has none (hints are then being added or removed), or if only terminating endpoints are left.
fn hints<'a>(
    found: &[(SocketAddr, &'a Endpoint)],
    places: fn(&Endpoint) -> &[Box<str>],
) -> Vec<(SocketAddr, &'a str)> {
    if found
        .iter()
        .any(|(_, endpoint)| !endpoint.is_ready || places(endpoint).is_empty())
    {
        return Vec::new();
    }
    let of_one = |&(address, endpoint): &(SocketAddr, &'a Endpoint)| {
        places(endpoint).iter().map(move |zone| (address, &**zone))
    };
    found.iter().flat_map(of_one).collect()
}

fn of_port<'a>(port: &Port, slices: &[&'a Slice], prefers_ipv6: bool) -> Vec<(SocketAddr, &'a Endpoint)> {
    let mut found: Vec<(&Endpoint, u16)> = Vec::new();
    for slice in slices {
        if let Some(number) = target_port(port, slice) {
            found.extend(slice.endpoints.iter().map(|endpoint| (endpoint, number)));
        }
    }
    if found.iter().any(|(endpoint, _)| endpoint.is_ready) {
        found.retain(|(endpoint, _)| endpoint.is_ready);
    }
    let is_preferred = |endpoint: &Endpoint| endpoint.ip.is_ipv6() == prefers_ipv6;
    let preferred = found.iter().filter(|(endpoint, _)| is_preferred(endpoint));
    let pods: HashSet<u64> = preferred.filter_map(|(endpoint, _)| endpoint.pod).collect();
    found.retain(|(endpoint, _)| {
        is_preferred(endpoint) || !endpoint.pod.is_some_and(|pod| pods.contains(&pod))
    });
    let addresses = found
        .iter()
        .map(|(endpoint, number)| (SocketAddr::new(endpoint.ip, *number), *endpoint));
    addresses.collect()
}

/// Returns the port number on which the slice's endpoints serve the Service port `port`. A named `targetPort` may
/// resolve to different numbers in different slices.
fn target_port(port: &Port, slice: &Slice) -> Option<u16> {
    if port.number == ANY_PORT {
        return slice.ports.is_empty().then_some(ANY_PORT);
    }
    let is_same_port = |slice_port: &&Port| slice_port.name == port.name && slice_port.is_udp == port.is_udp;
    let slice_port = slice.ports.iter().find(is_same_port)?;
    Some(if slice_port.number == 0 {
        port.number
    } else {
        slice_port.number
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_service_that_prefers_close_endpoints_keeps_clients_in_their_zone() {
        let endpoint = |ip: &str, zone: &str, ready: bool| json!({"addresses": [ip], "zone": zone, "conditions": {"ready": ready}});
        let slice = Slice::read(&json!({
            "addressType": "IPv4", "ports": [{"port": 8080}],
            "endpoints": [endpoint("10.0.0.1", "a", true), endpoint("10.0.0.2", "b", true), endpoint("10.0.0.3", "c", false)],
        }));
        for (distribution, zone, expected) in [
            (json!("PreferClose"), "b", "10.0.0.2:8080"),
            (json!("PreferSameZone"), "a", "10.0.0.1:8080"),
            (json!("PreferClose"), "c", "10.0.0.1:8080 10.0.0.2:8080"),
            (json!(null), "a", "10.0.0.1:8080 10.0.0.2:8080"),
        ] {
            let service = Service::read(
                &json!({"spec": {"ports": [{"port": 80}], "trafficDistribution": distribution}}),
            );
            let set = of_service(&service, &[&slice]).0.expect("endpoints");
            let picks = (0..4).filter_map(|_| set.ports()[0].next_untried(80, &[], Some(zone)));
            let picks: HashSet<String> = picks.map(|address| address.to_string()).collect();
            assert_eq!(
                picks,
                expected.split(' ').map(str::to_owned).collect(),
                "{distribution} {zone}"
            );
        }
    }

    #[test]
    fn topology_hints_are_followed_if_all_ready_endpoints_have_them() {
        let service = Service::read(&json!({
            "metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}},
            "spec": {"ports": [{"port": 80}], "trafficDistribution": "PreferClose"},
        }));
        // Endpoints 1 and 2 are in zone `a`, and endpoint 3 is in zone `b`. The first column gives each endpoint's
        // hinted zones, one letter per zone.
        for (hints, is_ready, zone, expected) in [
            (["a", "c", "b"], true, "a", &[1][..]),
            (["a", "c", "b"], true, "c", &[2]),
            (["a", "ab", "b"], true, "b", &[2, 3]),
            (["a", "a", "b"], true, "c", &[1, 2, 3]),
            (["a", "", "b"], true, "a", &[1, 2, 3]),
            (["", "", ""], true, "a", &[1, 2, 3]),
            (["a", "a", "b"], false, "a", &[1, 2, 3]),
        ] {
            let endpoints = (1..)
                .zip(["a", "a", "b"])
                .zip(hints)
                .map(|((number, zone), hints)| {
                    let hints = Vec::from_iter(hints.chars().map(|name| json!({"name": name})));
                    json!({
                        "addresses": [format!("10.0.0.{number}")], "zone": zone, "hints": {"forZones": hints},
                        "conditions": {"ready": is_ready, "terminating": !is_ready},
                    })
                });
            let slice = json!({"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": Vec::from_iter(endpoints)});
            let set = of_service(&service, &[&Slice::read(&slice)])
                .0
                .expect("endpoints");
            let picks: HashSet<_> = (0..6)
                .filter_map(|_| set.ports()[0].next_untried(80, &[], Some(zone)))
                .collect();
            let expected = expected
                .iter()
                .map(|number| SocketAddr::from(([10, 0, 0, *number], 80)));
            assert_eq!(picks, expected.collect(), "{hints:?} {is_ready} {zone}");
        }
    }

    #[test]
    fn a_pod_on_the_same_machine_comes_before_the_zone() {
        let service = Service::read(
            &json!({"spec": {"ports": [{"port": 80}], "trafficDistribution": "PreferSameNode"}}),
        );
        let endpoints = [(1, "a"), (2, "a"), (3, "b")].map(|(number, zone)| {
            let hints = json!({"forZones": [{"name": zone}], "forNodes": [{"name": format!("m{number}")}]});
            json!({"addresses": [format!("10.0.0.{number}")], "zone": zone, "hints": hints})
        });
        let slice = json!({"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints});
        let set = of_service(&service, &[&Slice::read(&slice)]).0.unwrap();
        let port = &set.ports()[0];
        for (machine, zone, expected) in [
            ("m2", Some("a"), &[2][..]),
            ("m3", None, &[3]),
            ("m4", Some("a"), &[1, 2]),
            ("m4", None, &[1, 2, 3]),
        ] {
            let node = troop_endpoints::NodeZone::default();
            node.set_machine(machine);
            zone.inspect(|zone| node.set(zone));
            let picks: HashSet<_> = (0..6)
                .filter_map(|_| port.next_untried(80, &[], node.place_for(port)))
                .collect();
            assert_eq!(
                picks,
                expected
                    .iter()
                    .map(|number| SocketAddr::from(([10, 0, 0, *number], 80)))
                    .collect(),
                "{machine}"
            );
            assert_eq!(node.is_missing_for(port), expected.len() == 3, "{machine}");
        }
    }
}
