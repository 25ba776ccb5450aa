//! The endpoints of one Kubernetes Service, grouped by port. They are immutable except for the round-robin position.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The most addresses in one set, across all its ports. This many fit into one message between nodes, so a single
/// Service cannot keep the others from being relayed.
pub const ADDRESSES_MAX: usize = 100_000;

/// A wildcard port. As the number of a port, it matches every number. As the port of an address, it stands for the port
/// that was requested.
pub const ANY_PORT: u16 = 0;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct EndpointSet {
    ports: Box<[PortEndpoints]>,
}

/// Addresses by zone name. Each list is sorted and has at least one address.
type ByZone = BTreeMap<Box<str>, Vec<SocketAddr>>;

#[derive(Debug)]
pub struct PortEndpoints {
    name: Box<str>,
    number: u16,
    /// The addresses, without duplicates. They are sorted, so that hash-based balancing agrees on all nodes.
    addresses: Box<[SocketAddr]>,
    /// The addresses whose zone is known, by zone.
    zones: ByZone,
    /// Whether the service asks its clients to stay in their own zone.
    prefers_zone: bool,
    /// The topology hints: for each zone, the addresses that its clients should use. If there are any hints, they
    /// override `prefers_zone`.
    hints: ByZone,
    turns: AtomicUsize,
}

impl EndpointSet {
    /// Creates a set. If two ports have the same number, a lookup by that number finds the first.
    pub fn new(ports: Vec<PortEndpoints>) -> Self {
        EndpointSet { ports: ports.into() }
    }

    pub fn ports(&self) -> &[PortEndpoints] {
        &self.ports
    }

    /// The port with this name or, without a name, with this number.
    pub fn port(&self, name: Option<&str>, number: u16) -> Option<&PortEndpoints> {
        let by_number = |number| self.ports.iter().find(|port| port.number == number);
        match name {
            Some(name) => self.ports.iter().find(|port| &*port.name == name),
            None => by_number(number).or_else(|| by_number(ANY_PORT)),
        }
    }

    /// Returns the addresses of all ports.
    pub fn addresses(&self) -> impl Iterator<Item = &SocketAddr> {
        self.ports.iter().flat_map(|port| port.addresses.iter())
    }

    pub(crate) fn has(&self, address: &SocketAddr) -> bool {
        let mut ports = self.ports.iter();
        ports.any(|port| port.addresses.binary_search(address).is_ok())
    }
}

impl PortEndpoints {
    pub fn new(name: &str, number: u16, mut addresses: Vec<SocketAddr>) -> Self {
        addresses.sort_unstable();
        addresses.dedup();
        PortEndpoints {
            name: name.into(),
            number,
            addresses: addresses.into(),
            zones: BTreeMap::new(),
            prefers_zone: false,
            hints: BTreeMap::new(),
            // Start at a random position. Otherwise, after each change, every node would send its next request to the
            // first address.
            turns: AtomicUsize::new(rand::random::<u16>().into()),
        }
    }

    /// Sets the zone of each address. Addresses that this port does not have are ignored.
    pub fn with_zones<'a>(
        self,
        zones: impl IntoIterator<Item = (SocketAddr, &'a str)>,
        prefers_zone: bool,
    ) -> Self {
        // Collect into a map first, so that each address is in only one zone.
        let zones = self.by_zone(BTreeMap::from_iter(zones));
        PortEndpoints {
            zones,
            prefers_zone,
            ..self
        }
    }

    /// Sets the topology hints: the zones whose clients should use each address. An address may be hinted for several
    /// zones.
    pub fn with_hints<'a>(self, hints: impl IntoIterator<Item = (SocketAddr, &'a str)>) -> Self {
        let hints = self.by_zone(hints);
        PortEndpoints { hints, ..self }
    }

    fn by_zone<'a>(&self, pairs: impl IntoIterator<Item = (SocketAddr, &'a str)>) -> ByZone {
        let mut by_zone = ByZone::new();
        for (address, zone) in BTreeSet::from_iter(pairs) {
            if self.addresses.binary_search(&address).is_ok() {
                by_zone.entry(zone.into()).or_default().push(address);
            }
        }
        by_zone
    }

    pub fn prefers_zone(&self) -> bool {
        self.prefers_zone
    }

    /// Each zone with its addresses.
    pub fn zones(&self) -> impl Iterator<Item = (&str, &[SocketAddr])> {
        listed(&self.zones)
    }

    /// Returns each zone with the addresses that the topology hints assign to its clients.
    pub(crate) fn hints(&self) -> impl Iterator<Item = (&str, &[SocketAddr])> {
        listed(&self.hints)
    }

    /// Whether the endpoint at `address` is in `zone`.
    pub fn is_in_zone(&self, address: SocketAddr, zone: &str) -> bool {
        self.zones
            .get(zone)
            .is_some_and(|zone_addresses| has(zone_addresses, address))
    }

    /// Whether the service asks the clients in `zone` to prefer the endpoint at `address`.
    pub fn is_preferred(&self, address: SocketAddr, zone: &str) -> bool {
        self.preferred(zone)
            .is_some_and(|zone_addresses| has(zone_addresses, address))
    }

    /// Returns the zones whose endpoints never get a first attempt from a client in `zone`.
    pub fn zones_skipped_from(&self, zone: &str) -> impl Iterator<Item = &str> {
        let preferred = self.preferred(zone);
        let is_skipped = move |zone_addresses: &[SocketAddr]| {
            preferred.is_some_and(|preferred| !zone_addresses.iter().any(|address| has(preferred, *address)))
        };
        self.zones()
            .filter(move |(_, zone_addresses)| is_skipped(zone_addresses))
            .map(|(name, _)| name)
    }

    /// Returns the endpoints that clients in `zone` should prefer, or `None` if they use all endpoints alike.
    pub(crate) fn preferred(&self, zone: &str) -> Option<&[SocketAddr]> {
        let by_zone = if self.prefers_zone && self.hints.is_empty() {
            &self.zones
        } else {
            &self.hints
        };
        by_zone.get(zone).map(Vec::as_slice)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns this port's addresses. `asked` is the requested port number, which replaces a wildcard port.
    pub fn addresses(&self, asked: u16) -> impl Iterator<Item = SocketAddr> {
        self.addresses
            .iter()
            .map(move |address| completed(*address, asked))
    }

    /// The next address by round robin, if possible one that is not in `tried`. If the service prefers some endpoints
    /// for the client's `zone`, a first attempt goes to one of these, and a retry to another endpoint.
    pub fn next_untried(&self, asked: u16, tried: &[SocketAddr], zone: Option<&str>) -> Option<SocketAddr> {
        let turn = self.turns.fetch_add(1, Relaxed);
        let local = zone.and_then(|zone| self.preferred(zone));
        let candidates = local.filter(|_| tried.is_empty()).unwrap_or(&self.addresses);
        let (before, from) = candidates.split_at(turn.checked_rem(candidates.len())?);
        let in_turn = from.iter().chain(before);
        let mut untried = in_turn.filter(|address| !tried.contains(&completed(**address, asked)));
        let remote = local.filter(|_| !tried.is_empty()).and_then(|local| {
            untried
                .clone()
                .find(|address| local.binary_search(address).is_err())
        });
        let next = remote.or_else(|| untried.next()).or(from.first());
        next.map(|address| completed(*address, asked))
    }
}

fn listed(by_zone: &ByZone) -> impl Iterator<Item = (&str, &[SocketAddr])> {
    by_zone.iter().map(|(zone, addresses)| (&**zone, &addresses[..]))
}

/// Whether the sorted list contains `address`. An endpoint that is stored with the wildcard port matches any port.
fn has(sorted: &[SocketAddr], address: SocketAddr) -> bool {
    let stored = [address, SocketAddr::new(address.ip(), ANY_PORT)];
    stored.iter().any(|address| sorted.binary_search(address).is_ok())
}

fn completed(mut address: SocketAddr, asked: u16) -> SocketAddr {
    if address.port() == ANY_PORT {
        address.set_port(asked);
    }
    address
}

impl PartialEq for PortEndpoints {
    fn eq(&self, other: &Self) -> bool {
        (
            &self.name,
            self.number,
            &self.addresses,
            &self.zones,
            self.prefers_zone,
            &self.hints,
        ) == (
            &other.name,
            other.number,
            &other.addresses,
            &other.zones,
            other.prefers_zone,
            &other.hints,
        )
    }
}

impl Eq for PortEndpoints {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{address, port};

    #[test]
    fn a_port_is_found_by_name_or_number() {
        let set = EndpointSet::new(vec![
            port("dns-tcp", 53, &["10.0.0.1:5353"]),
            port("dns", 53, &["10.0.0.1:5354"]),
        ]);
        let found = |name, number| set.port(name, number).map(PortEndpoints::name);
        assert_eq!(found(None, 53), Some("dns-tcp"));
        assert_eq!(found(Some("dns"), 1), Some("dns"));
        assert_eq!(found(None, 5353), None);
        assert_eq!(found(Some("http"), 53), None);
    }

    #[test]
    fn a_set_without_ports_of_its_own_has_every_port() {
        let set = EndpointSet::new(vec![port("", ANY_PORT, &["10.0.0.1:0"])]);
        let next = set
            .port(None, 8080)
            .and_then(|port| port.next_untried(8080, &[], None));
        assert_eq!(next, Some(address("10.0.0.1:8080")));
    }

    #[test]
    fn addresses_take_turns_and_a_retry_gets_another() {
        let all = ["10.0.0.1:80", "10.0.0.2:80", "[fd00::1]:80"];
        let endpoints = port("", 80, &[all[2], all[0], all[1], all[0]]);
        let round: BTreeSet<_> = (0..3)
            .filter_map(|_| endpoints.next_untried(80, &[], None))
            .collect();
        let all = all.map(address);
        assert_eq!(round, BTreeSet::from(all));
        for _ in 0..3 {
            assert_eq!(endpoints.next_untried(80, &all[..2], None), Some(all[2]));
        }
        assert!(endpoints.next_untried(80, &all, None).is_some());
        assert_eq!(port("", 80, &[]).next_untried(80, &[], None), None);
    }

    #[test]
    fn a_first_attempt_stays_in_a_preferred_zone_and_a_retry_leaves_it() {
        let all = ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"];
        let [first, second, remote] = all.map(address);
        let zoned =
            |prefers| port("", 80, &all).with_zones([(first, "a"), (second, "a"), (remote, "b")], prefers);
        let round = |endpoints: &PortEndpoints, tried: &[SocketAddr], zone| -> BTreeSet<_> {
            (0..6)
                .filter_map(|_| endpoints.next_untried(80, tried, zone))
                .collect()
        };
        assert_eq!(round(&zoned(true), &[], Some("a")), [first, second].into());
        assert_eq!(round(&zoned(true), &[first], Some("a")), [remote].into());
        assert_eq!(round(&zoned(true), &[first, remote], Some("a")), [second].into());
        for (prefers, zone) in [(true, Some("c")), (true, None), (false, Some("a"))] {
            assert_eq!(round(&zoned(prefers), &[], zone).len(), 3, "{prefers} {zone:?}");
        }
    }
}
