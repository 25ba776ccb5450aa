//! The zone of this node. It comes from the settings, or else from the endpoint that has one of the node's own
//! addresses.
//!
//! Kubernetes does not tell every pod its zone, but lists the zone with the pod in the EndpointSlices of its Services.
//! Once the zone is known, it stays the same for as long as the process runs.

use crate::{set::PortEndpoints, sets::EndpointSets};
use std::{net::IpAddr, sync::OnceLock};

/// Returns the name under which the hints for a Kubernetes node stand among those for zones. No zone has a slash.
pub fn machine_hint(machine: &str) -> Box<str> {
    format!("node/{machine}").into()
}

#[derive(Debug, Default)]
pub struct NodeZone {
    zone: OnceLock<Box<str>>,
    machine_hint: OnceLock<Box<str>>,
    local_addresses: OnceLock<Vec<IpAddr>>,
}

impl NodeZone {
    pub fn get(&self) -> Option<&str> {
        self.zone.get().map(|zone| &**zone)
    }

    /// Sets the zone, unless it is already known. To take precedence over detection, call it before any endpoints
    /// arrive.
    pub fn set(&self, zone: &str) {
        self.zone.get_or_init(|| zone.into());
    }

    /// Sets the name of the Kubernetes node on which this process runs.
    pub fn set_machine(&self, name: &str) {
        self.machine_hint.get_or_init(|| machine_hint(name));
    }

    /// Returns the name by which this node looks up its preferred endpoints of `port`. As in kube-proxy, hints for the
    /// machine come before the zone.
    pub fn place_for(&self, port: &PortEndpoints) -> Option<&str> {
        let machine = self.machine_hint.get().map(|hint| &**hint);
        machine
            .filter(|hint| port.preferred(hint).is_some())
            .or_else(|| self.get())
    }

    /// Whether `port` asks its clients to stay in one of several zones, and this node cannot tell which.
    pub fn is_missing_for(&self, port: &PortEndpoints) -> bool {
        self.place_for(port).is_none()
            && port
                .zones()
                .any(|(zone, _)| port.zones_skipped_from(zone).next().is_some())
    }

    /// Sets the addresses of this machine, by which the zone is found among the endpoints. They matter only while no
    /// zone is set.
    pub fn find_by(&self, addresses: Vec<IpAddr>) {
        self.local_addresses.get_or_init(|| addresses);
    }

    pub(crate) fn look_in(&self, sets: &EndpointSets) {
        let Some(local) = self.local_addresses.get().filter(|_| self.get().is_none()) else {
            return;
        };
        let zones = || {
            sets.iter()
                .flat_map(|(_, set)| set.ports())
                .flat_map(|port| port.zones())
        };
        // If all pods are in one zone, leave the zone unset: there would be no endpoints to prefer, and no way to
        // spread the voters.
        let first = zones().next().map(|(zone, _)| zone);
        if zones().all(|(zone, _)| Some(zone) == first) {
            return;
        }
        let mut zones = zones();
        if let Some((zone, _)) =
            zones.find(|(_, all)| all.iter().any(|address| local.contains(&address.ip())))
        {
            self.set(zone);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        set::EndpointSet,
        testing::{address, port},
    };
    use std::sync::Arc;

    #[test]
    fn a_node_finds_its_zone_once_there_are_several() {
        let (zone, mut sets) = (NodeZone::default(), Arc::<EndpointSets>::default());
        zone.find_by(vec![address("10.0.0.1:0").ip()]);
        for (name, local, its_zone, expected) in [
            ("troop", "10.0.0.1:8000", "a", None),
            ("web", "10.0.0.2:80", "b", Some("a")),
            ("troop", "10.0.0.1:8000", "c", Some("a")),
        ] {
            let endpoints = port("", 80, &[local]).with_zones([(address(local), its_zone)], false);
            sets.set(name, Some(EndpointSet::new(vec![endpoints])));
            zone.look_in(&sets);
            assert_eq!(zone.get(), expected);
        }
    }
}
