//! One compiled version (generation) of an upstream, with its targets, load balancing and health checks.
//!
//! It is immutable except for the list of backends ([`SharedBackends`]), which also changes with new DNS answers
//! ([`keep_resolved`]), endpoints and health states.

use crate::{
    affinity::Affinity,
    certified_keys::CertifiedKeys,
    condition,
    endpoints::{Generation, SharedBackends},
    health_checks::{self, HealthChecks},
    resolver::Resolver,
    sticky::StickySessions,
};
use arc_swap::{ArcSwap, Guard};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use imbl::HashMap;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashSet},
    fmt::Display,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, Once, PoisonError, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use troop_api_types::targets::{TargetCondition, TargetRequests, TargetState};
use troop_balancer::{
    Algorithm, Backend, BackendEntry, BackendStats, Backends, BalancingPolicy, Capacity, Fault,
    HealthOverride, Target, TargetError,
    health::{HealthChange, Limits, Report},
};
use troop_client::{Connector, Egress, is_local};
use troop_dns::{NameError, NameOrigin, Resolution, ResolvedAddress};
use troop_endpoints::{EndpointName, EndpointSets, EndpointTable};
use troop_entities::{TargetRecord, UpstreamRecord};
use troop_stdx::clock::MonotonicTime;
use uuid::Uuid;

/// The range to which a DNS answer's TTL is clamped to schedule the next lookup of a target's name.
const REFRESH: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(60);

/// How long after a start or a change requests wait for the first active checks. It is twice their default timeout.
const FIRST_CHECKS_WAIT: Duration = Duration::from_secs(2);
/// A waiting request polls, because the results may reach a later generation of the upstream than its own.
const FIRST_CHECKS_POLL: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub struct TargetEntry {
    pub id: Uuid,
    pub target: Arc<Target>,
    pub weight: u32,
    is_failover: bool,
    zone: Option<Box<str>>,
    is_external_only: bool,
    refusal_logged: Once,
    created_at: f64,
    source: Source,
}

/// Where the backends of a target come from.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    /// The target is an IP address.
    Address(IpAddr),
    Dns,
    /// The target refers to the set of discovered endpoints with this name.
    Endpoints(Arc<str>),
}

pub struct Upstream {
    pub id: Uuid,
    pub name: Arc<str>,
    pub host_header: Option<Arc<str>>,
    pub targets: Vec<Arc<TargetEntry>>,
    /// Client certificate for TLS to the backends.
    pub certified_keys: Option<Arc<CertifiedKeys>>,
    pub checks: HealthChecks,
    /// The settings for computing a request's hash key, or `None` unless the algorithm is consistent hashing.
    pub affinity: Option<Affinity>,
    pub sticky: Option<StickySessions>,
    /// The list of backends, which all generations of this upstream share.
    pub shared_backends: Arc<SharedBackends<Upstream>>,
    /// The strictest policy among the targets, which the probes of their addresses obey.
    pub(crate) egress: Egress,
    pub(crate) connector: Arc<Connector>,
    generation: Generation,
    rule: BalancingPolicy,
    max_ejection_percent: Option<u8>,
    use_srv_name: bool,
    /// The DNS answers for the target names that have been looked up so far.
    resolutions: ArcSwap<HashMap<Arc<str>, Arc<Resolution>>>,
    /// The table of discovered endpoints, which also holds this node's zone.
    endpoints: Arc<EndpointTable>,
    names_endpoints: bool,
    prefers_zone: bool,
    /// Held while the backend list is rebuilt, so that an older list cannot replace a newer one.
    updating: Mutex<()>,
    /// Whether at least one backend is known, or every name has been looked up.
    resolved: watch::Sender<bool>,
    compiled_at: Instant,
}

impl TargetEntry {
    pub fn compile(record: &TargetRecord) -> Result<TargetEntry, TargetError> {
        let target = Target::parse(&record.target)?;
        Ok(TargetEntry {
            id: record.id,
            source: match (target.ip(), EndpointName::parse(target.host())) {
                (Some(ip), _) => Source::Address(ip),
                (None, Some(name)) => Source::Endpoints(name.set.into()),
                (None, None) => Source::Dns,
            },
            target: Arc::new(target),
            weight: record.weight,
            is_failover: record.failover,
            zone: record.zone.clone(),
            is_external_only: record.external_only == Some(true),
            refusal_logged: Once::new(),
            created_at: record.created_at,
        })
    }

    /// Orders targets by creation time. Kong: targets are picked and listed in the order in which they were created.
    pub fn by_age(&self, other: &Self) -> Ordering {
        let by_time = self.created_at.total_cmp(&other.created_at);
        by_time.then_with(|| self.id.cmp(&other.id))
    }

    /// Whether `ip` is forbidden, because it is a local address and this target may only be external. This is checked
    /// for every DNS answer, because a name can start pointing to the node at any time.
    fn refuses(&self, ip: IpAddr) -> bool {
        let is_refused = self.is_external_only && is_local(ip);
        if is_refused {
            self.refusal_logged.call_once(|| {
                tracing::warn!(host = %self.target, %ip, "an ExternalName leads to a local address, which needs kubernetes_trusted_namespaces");
            });
        }
        is_refused
    }

    fn address_backend(&self, ip: IpAddr, is_local: bool) -> Backend {
        Backend {
            target: Arc::clone(&self.target),
            address: (ip, self.target.port()).into(),
            weight: self.weight,
            alias: None,
            is_failover: self.is_failover,
            is_local,
        }
    }

    /// Returns one backend for each resolved address. Kong: the weight of an `SRV` record replaces the target's weight.
    fn backends_at<'a>(
        &'a self,
        addresses: &'a [ResolvedAddress],
        use_alias: bool,
        is_local: bool,
    ) -> impl Iterator<Item = Backend> + 'a {
        let allowed = addresses.iter().filter(move |address| !self.refuses(address.ip));
        allowed.map(move |address| Backend {
            target: Arc::clone(&self.target),
            address: (address.ip, address.port_or(self.target.port())).into(),
            weight: address.weight().unwrap_or(self.weight),
            alias: address.name().filter(|_| use_alias).cloned(),
            is_failover: self.is_failover,
            is_local,
        })
    }

    fn endpoint_set(&self) -> Option<&Arc<str>> {
        match &self.source {
            Source::Endpoints(set) => Some(set),
            Source::Address(_) | Source::Dns => None,
        }
    }

    /// Returns one backend for each discovered endpoint, each with the target's weight. The target's zone, if set,
    /// overrides the endpoint's. A backend in `node_zone` is marked as local if the upstream or the endpoints' service
    /// prefers the node's zone.
    fn backends_in<'a>(
        &'a self,
        sets: &'a EndpointSets,
        node_zone: &'a troop_endpoints::NodeZone,
        prefers_zone: bool,
    ) -> impl Iterator<Item = Backend> + 'a {
        let number = self.target.port();
        let port = EndpointName::parse(self.target.host()).and_then(|name| sets.port(name, number));
        port.into_iter().flat_map(move |port| {
            let (zone, place) = (node_zone.get(), node_zone.place_for(port));
            let is_local = move |address| match &self.zone {
                Some(target_zone) => Some(&**target_zone) == zone && (prefers_zone || port.prefers_zone()),
                None if prefers_zone => zone.is_some_and(|zone| port.is_in_zone(address, zone)),
                None => place.is_some_and(|place| port.is_preferred(address, place)),
            };
            port.addresses(number).map(move |address| Backend {
                target: Arc::clone(&self.target),
                address,
                weight: self.weight,
                alias: self.endpoint_set().cloned(),
                is_failover: self.is_failover,
                is_local: is_local(address),
            })
        })
    }
}

impl Upstream {
    /// Compiles an upstream, using all addresses that are cached or were known to the previous generation `before`.
    /// Backends of that generation keep their statistics.
    pub fn new(
        record: &UpstreamRecord,
        targets: Vec<Arc<TargetEntry>>,
        certified_keys: Option<Arc<CertifiedKeys>>,
        before: Option<&Upstream>,
        resolver: &Resolver,
    ) -> Self {
        let shared_backends =
            before.map_or_else(SharedBackends::new, |before| Arc::clone(&before.shared_backends));
        let rule = health_checks::balancing_rule(record, targets.len());
        let hashes = matches!(rule.algorithm, Algorithm::ConsistentHashing { .. });
        let names_endpoints = targets.iter().any(|entry| entry.endpoint_set().is_some());
        let upstream = Upstream {
            id: record.id,
            name: Arc::clone(&record.name),
            host_header: record.host_header.clone(),
            egress: match targets.iter().any(|entry| entry.is_external_only) {
                true => Egress::ExternalOnly,
                false => Egress::Any,
            },
            connector: Arc::clone(&resolver.connector),
            targets,
            certified_keys,
            checks: HealthChecks::of(&record.healthchecks),
            affinity: hashes.then(|| Affinity::of(&record.hashing)),
            sticky: StickySessions::of(record),
            generation: shared_backends.next_generation(),
            shared_backends,
            rule,
            max_ejection_percent: record.max_ejection_percent,
            use_srv_name: record.use_srv_name,
            resolutions: ArcSwap::default(),
            endpoints: Arc::clone(&resolver.endpoints),
            names_endpoints,
            prefers_zone: record.prefer_zone,
            updating: Mutex::default(),
            resolved: watch::Sender::new(false),
            compiled_at: Instant::now(),
        };
        let before = before
            .map(|before| before.resolutions.load_full())
            .unwrap_or_default();
        let known = upstream.hosts().into_iter().filter_map(|host| {
            let resolution = resolver
                .dns
                .cached(&host)
                .or_else(|| before.get(&host).cloned())?;
            resolution.addresses().is_ok().then_some((host, resolution))
        });
        upstream.resolutions.store(Arc::new(known.collect()));
        upstream
            .shared_backends
            .set_backends(upstream.generation, &upstream.known_backends(), rule);
        upstream.update_resolved();
        upstream
    }

    /// The distinct names of the targets that are looked up in DNS.
    fn hosts(&self) -> HashSet<Arc<str>> {
        let named = self.targets.iter().filter(|entry| entry.source == Source::Dns);
        named.map(|entry| entry.target.host().into()).collect()
    }

    pub fn names_endpoints(&self) -> bool {
        self.names_endpoints
    }

    /// Returns the names of the endpoint sets that the targets refer to.
    pub fn endpoint_sets(&self) -> impl Iterator<Item = &str> {
        let sets = self.targets.iter().filter_map(|entry| entry.endpoint_set());
        sets.map(|set| &**set)
    }

    /// Returns the backends of all targets, as far as their addresses are currently known.
    fn known_backends(&self) -> Vec<Backend> {
        let resolutions = self.resolutions.load();
        let (sets, node_zone) = (self.endpoints.sets(), self.endpoints.zone.get());
        let mut backends = Vec::new();
        for entry in &self.targets {
            let is_local = self.prefers_zone && node_zone.is_some() && entry.zone.as_deref() == node_zone;
            match entry.source {
                Source::Address(ip) if entry.refuses(ip) => {}
                Source::Address(ip) => backends.push(entry.address_backend(ip, is_local)),
                Source::Endpoints(_) => {
                    backends.extend(entry.backends_in(&sets, &self.endpoints.zone, self.prefers_zone))
                }
                Source::Dns => {
                    if let Some(resolution) = resolutions.get(entry.target.host()) {
                        let addresses = resolution.usable_family(entry.target.port());
                        backends.extend(entry.backends_at(&addresses, self.use_srv_name, is_local));
                    }
                }
            }
        }
        backends
    }

    fn update_resolved(&self) {
        let is_complete = self.resolutions.load().len() == self.hosts().len();
        if is_complete && !self.backends().awaits_first_checks() {
            self.shared_backends.mark_complete();
        }
        if is_complete || !self.backends().entries().is_empty() {
            self.resolved.send_replace(true);
        }
    }

    pub fn backends(&self) -> Guard<Arc<Backends>> {
        self.shared_backends.backends()
    }

    pub fn is_current(&self) -> bool {
        self.shared_backends.is_current(self.generation)
    }

    /// Gives this generation to the task of the active health checks. If the upstream has such checks but no task, returns
    /// the receiver that a new task must follow.
    pub(crate) fn hand_over_to_checks(self: &Arc<Self>) -> Option<watch::Receiver<Weak<Upstream>>> {
        let checked = &self.shared_backends.checked;
        let mut changes = None;
        checked.send_modify(|generation| {
            if self.is_current() {
                *generation = Arc::downgrade(self);
                let needs_task = self.checks.active.is_some() && checked.receiver_count() == 0;
                changes = needs_task.then(|| checked.subscribe());
            }
        });
        changes
    }

    /// Rebuilds the backend list after backends have got the result of their first active check.
    pub(crate) fn apply_first_checks(&self) {
        self.shared_backends.refresh();
        self.update_resolved();
    }

    /// Stops the upstream's background tasks. Call this when the upstream has been deleted.
    pub fn retire(&self) {
        self.shared_backends.next_generation();
    }

    /// Whether stats are recorded for requests to its backends.
    pub fn records_attempts(&self) -> bool {
        let weighs_load = self.rule.algorithm == Algorithm::LeastConnections || self.measures_latency();
        self.checks.reads_traffic || self.rule.ejection_ms > 0 || weighs_load
    }

    /// Whether response times are measured.
    pub fn measures_latency(&self) -> bool {
        self.rule.algorithm == Algorithm::Latency
    }

    /// Whether picking a backend needs the current time.
    pub fn needs_clock(&self) -> bool {
        self.measures_latency() || self.rule.ejection_ms > 0 || self.rule.slow_start_ms > 0
    }

    /// Records the result of a client request for passive health checks, as [`Upstream::report`] does for active ones.
    pub fn report_passive(
        &self,
        peer: SocketAddr,
        stats: &BackendStats,
        report: Report,
        fault: Fault,
        reason: &dyn Display,
    ) {
        let is_too_many = |more: usize| {
            let backends = self.backends();
            let exceeds = |percent| backends.exceeds_share_down(percent, more);
            backends.needs(stats) || self.max_ejection_percent.is_some_and(exceeds)
        };
        // A request that began before an operator marked the backend unhealthy must not bring it back.
        let is_marked_down =
            !stats.health.load().is_up() && !stats.is_ejected() && stats.faults.marked_down_for().is_none();
        if is_marked_down || (report != Report::Success && is_too_many(1)) {
            return;
        }
        match stats.health.report(report, &self.checks.passive.limits) {
            None => {}
            // Another worker ejected a backend at the same moment, so undo this ejection to keep enough backends.
            Some(HealthChange::WentDown) if is_too_many(0) => {
                stats.health.set(true);
                self.shared_backends.refresh();
            }
            Some(change) => {
                stats.set_ejected((change == HealthChange::WentDown).then(MonotonicTime::now));
                stats
                    .faults
                    .record_mark((change == HealthChange::WentDown).then_some(fault));
                self.changed(peer, change, reason);
            }
        }
    }

    /// Restores an ejected backend after it has served a probe request, unless an operator has marked it unhealthy
    /// since the probe began.
    #[cold]
    pub fn pass_recovery_probe(&self, peer: SocketAddr, stats: &BackendStats) {
        if stats.is_ejected() {
            stats.set_ejected(None);
            if let Some(change) = stats.health.set(true) {
                stats.faults.record_mark(None);
                self.changed(peer, change, &"");
            }
        }
    }

    /// Records the result of an active health check of the backend at `peer`, and refreshes the backend list if its
    /// health changed. `reason` describes the failure for the log.
    pub fn report(
        &self,
        peer: SocketAddr,
        stats: &BackendStats,
        report: Report,
        limits: &Limits,
        fault: Option<Fault>,
        reason: &dyn Display,
    ) {
        if let Some(change) = stats.health.report(report, limits) {
            stats.set_ejected(None);
            stats.faults.record_mark(fault);
            self.changed(peer, change, reason);
        }
        stats.faults.record_check(Some(fault.map_or(Ok(()), Err)));
    }

    fn changed(&self, peer: SocketAddr, change: HealthChange, reason: &dyn Display) {
        self.shared_backends.refresh();
        match change {
            HealthChange::WentDown => {
                tracing::warn!(upstream = %self.name, %peer, %reason, "backend unhealthy; it is left out until it recovers");
            }
            HealthChange::CameUp => tracing::info!(upstream = %self.name, %peer, "backend healthy again"),
        }
    }

    /// Applies the health that an operator set.
    pub fn apply_override(&self, health_override: &HealthOverride) {
        let Ok(target) = Target::parse(&health_override.target) else {
            return;
        };
        let is_meant = |backend: &Backend| {
            let address = health_override.address.as_deref();
            *backend.target == target && address.is_none_or(|address| address == backend.address.to_string())
        };
        for entry in self
            .backends()
            .entries()
            .iter()
            .filter(|entry| is_meant(&entry.backend))
        {
            entry.stats.set_ejected(None);
            entry.stats.faults.record_mark(None);
            entry.stats.health.set(health_override.healthy);
        }
        self.shared_backends.refresh();
    }

    /// Whether the upstream has `prefer_zone` although this node has no zone.
    pub fn lacks_node_zone(&self) -> bool {
        self.prefers_zone && self.endpoints.zone.get().is_none()
    }

    /// Whether a target's name could not be looked up because this node had no socket left.
    pub fn is_short_of_sockets(&self) -> bool {
        self.targets
            .iter()
            .any(|entry| self.dns_error(entry) == Some(NameError::Shortage))
    }

    /// Returns the error from resolving the target's name, if any.
    pub fn dns_error(&self, entry: &TargetEntry) -> Option<NameError> {
        let resolutions = self.resolutions.load();
        resolutions.get(entry.target.host())?.addresses().err().cloned()
    }

    /// Whether at least one backend is known, or every name has been looked up.
    pub fn is_resolved(&self) -> bool {
        *self.resolved.borrow()
    }

    /// Waits for the first backend, or until every name was looked up.
    pub async fn wait_until_resolved(&self) {
        // The sender is in `self`, so waiting cannot fail.
        let _ = self.resolved.subscribe().wait_for(|settled| *settled).await;
    }

    /// Whether a request should wait for a lookup or for the first active checks before it picks one of `backends`.
    #[inline]
    pub fn should_wait(&self, backends: &Backends) -> bool {
        backends.is_provisional() && self.expects_news(backends)
    }

    #[cold]
    fn expects_news(&self, backends: &Backends) -> bool {
        if backends.entries().is_empty() {
            !self.is_resolved()
        } else {
            self.compiled_at.elapsed() < FIRST_CHECKS_WAIT
        }
    }

    /// Waits briefly until a backend has passed its first active check, or all have failed theirs.
    pub async fn wait_for_first_checks(&self) {
        while self.is_resolved() && self.should_wait(&self.backends()) {
            sleep(FIRST_CHECKS_POLL).await;
        }
    }

    /// Waits until the target `host` no longer has a backend at `address`.
    pub(crate) async fn wait_until_removed(&self, host: &str, address: SocketAddr) {
        let is_it =
            |entry: &BackendEntry| entry.backend.address == address && entry.backend.target.host() == host;
        // `resolved` is written after each update of the backends.
        _ = self
            .resolved
            .subscribe()
            .wait_for(|_| !self.backends().entries().iter().any(is_it))
            .await;
    }

    /// Whether the upstream has a healthy backend at `address`.
    pub(crate) fn is_up_at(&self, address: SocketAddr) -> bool {
        let backends = self.backends();
        let mut entries = backends.entries().iter().enumerate();
        entries.any(|(at, entry)| {
            entry.backend.address == address && backends.is_up(at) && !backends.is_withheld(at)
        })
    }

    /// Whether the target's name is resolved through `SRV` records.
    fn is_service(&self, entry: &TargetEntry) -> bool {
        let resolutions = self.resolutions.load();
        let found = resolutions
            .get(entry.target.host())
            .and_then(|resolution| resolution.addresses().ok()?.first());
        entry.target.host().starts_with('_') || found.is_some_and(|address| address.service().is_some())
    }

    pub fn has_names(&self) -> bool {
        self.targets.iter().any(|entry| entry.source == Source::Dns)
    }

    /// Stores new DNS answers and rebuilds the backend list.
    fn update_addresses(&self, resolutions: &[(Arc<str>, Arc<Resolution>)]) {
        let mut all = HashMap::clone(&self.resolutions.load());
        all.extend(resolutions.iter().cloned());
        self.resolutions.store(Arc::new(all));
        self.update_backends();
    }

    /// Applies the current endpoints and the zone of this node, if they matter to the upstream.
    pub fn refresh_endpoints(&self) {
        if self.names_endpoints || self.prefers_zone {
            self.update_backends();
        }
    }

    fn update_backends(&self) {
        let _updating = self.updating.lock().unwrap_or_else(PoisonError::into_inner);
        let backends = self.known_backends();
        if !are_current(&backends, &self.backends()) {
            self.shared_backends
                .set_backends(self.generation, &backends, self.rule);
        }
        self.update_resolved();
    }
}

fn are_current(backends: &[Backend], current: &Backends) -> bool {
    backends.len() == current.entries().len()
        && backends
            .iter()
            .zip(current.entries())
            .all(|(backend, entry)| *backend == entry.backend)
}

/// Keeps resolving the targets' names until this version of the upstream has been replaced. Targets that are IP
/// addresses are skipped.
///
/// Each name is looked up independently, so a name without an answer does not delay the others.
pub async fn keep_resolved(upstream: Weak<Upstream>, resolver: Arc<Resolver>) {
    let Some(hosts) = upstream.upgrade().map(|upstream_now| upstream_now.hosts()) else {
        return;
    };
    let look_up = |host, last| resolve_after(last, host, Arc::clone(&resolver));
    let mut lookups: FuturesUnordered<_> = hosts.into_iter().map(|host| look_up(host, None)).collect();
    while let Some(first) = lookups.next().await {
        // Answers that are ready at the same time are applied together, because each new list of backends
        // costs work.
        let mut resolutions = vec![first];
        while let Some(Some(more)) = lookups.next().now_or_never() {
            resolutions.push(more);
        }
        let Some(upstream_now) = upstream
            .upgrade()
            .filter(|upstream_now| upstream_now.is_current())
        else {
            return;
        };
        upstream_now.update_addresses(&resolutions);
        for (host, resolution) in resolutions {
            lookups.push(look_up(host, Some(resolution)));
        }
    }
}

/// Resolves `host` as soon as the resolver has replaced the `last` answer, or that answer's TTL has run out.
async fn resolve_after(
    last: Option<Arc<Resolution>>,
    host: Arc<str>,
    resolver: Arc<Resolver>,
) -> (Arc<str>, Arc<Resolution>) {
    if let Some(last) = last {
        let delay = last.ttl_left().clamp(*REFRESH.start(), *REFRESH.end());
        _ = tokio::time::timeout(delay, last.replaced()).await;
    }
    let resolution = resolver.dns.resolve_from(NameOrigin::Configuration, &host).await;
    (host, resolution)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamStatus {
    pub name: Arc<str>,
    /// Whether health checks are on.
    pub checks_on: bool,
    /// Whether the healthy share of the total weight is large enough to serve requests.
    pub serves: bool,
    /// The total weight of the backends, and how much of it is healthy.
    pub capacity: Capacity,
    pub targets: Vec<TargetStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetStatus {
    pub id: Uuid,
    /// The target's host and port, as in the target entity.
    pub name: String,
    pub host: String,
    pub port: u16,
    pub weight: u32,
    /// The addresses that the target resolves to.
    pub addresses: Vec<AddressStatus>,
    /// The type of the DNS record, or why the name has no address.
    pub dns: Result<&'static str, String>,
    pub condition: TargetCondition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressStatus {
    pub ip: IpAddr,
    pub port: u16,
    pub weight: u32,
    /// Whether the address is not marked as unhealthy. Kong: that includes an address that has not been checked yet.
    pub up: bool,
}

impl Upstream {
    pub fn status(&self) -> UpstreamStatus {
        let backends = self.backends();
        let mut addresses = BTreeMap::<&Target, Vec<AddressStatus>>::new();
        let mut weighted = BTreeMap::<&Target, Vec<&BackendEntry>>::new();
        let mut requests = BTreeMap::<&Target, TargetRequests>::new();
        for (at, entry) in backends.entries().iter().enumerate() {
            let backend = &entry.backend;
            let counts = requests.entry(&backend.target).or_default();
            counts.open += entry.stats.open();
            counts.begun = counts.begun.wrapping_add(entry.stats.begun());
            if backend.weight > 0 {
                weighted.entry(&backend.target).or_default().push(entry);
            }
            addresses.entry(&backend.target).or_default().push(AddressStatus {
                ip: backend.address.ip(),
                port: backend.address.port(),
                weight: backend.weight,
                up: backends.is_up(at),
            });
        }
        let target_status = |entry: &Arc<TargetEntry>| {
            let dns = match self.dns_error(entry) {
                Some(dns_error) => Err(dns_error.to_string()),
                None if entry.endpoint_set().is_some() && !addresses.contains_key(&*entry.target) => {
                    Err("no ready endpoints".to_owned())
                }
                None if entry.refusal_logged.is_completed() && !addresses.contains_key(&*entry.target) => {
                    Err("only local addresses, which an ExternalName must not have".to_owned())
                }
                None if self.is_service(entry) => Ok("SRV"),
                None => Ok("A"),
            };
            TargetStatus {
                id: entry.id,
                name: entry.target.to_string(),
                host: entry.target.host().to_string(),
                port: entry.target.port(),
                weight: entry.weight,
                addresses: addresses.get(&*entry.target).cloned().unwrap_or_default(),
                condition: TargetCondition {
                    requests: Some(requests.get(&*entry.target).copied().unwrap_or_default()),
                    ..self.condition(
                        entry,
                        &dns,
                        weighted.get(&*entry.target).map_or(&[], Vec::as_slice),
                    )
                },
                dns,
            }
        };
        UpstreamStatus {
            name: Arc::clone(&self.name),
            checks_on: self.checks.enabled,
            serves: backends.has_capacity(),
            capacity: backends.capacity(),
            targets: self.targets.iter().map(target_status).collect(),
        }
    }

    fn condition(
        &self,
        entry: &TargetEntry,
        dns: &Result<&str, String>,
        backends: &[&BackendEntry],
    ) -> TargetCondition {
        let (state, cause) = match dns {
            _ if entry.weight == 0 && backends.is_empty() => (TargetState::Drained, None),
            Ok(_) => return condition::of_target(backends, &self.checks, MonotonicTime::now()),
            Err(error) if self.dns_error(entry).is_some() => (
                TargetState::Down,
                Some(format!("its name cannot be resolved ({error})")),
            ),
            Err(lack) => (TargetState::Down, Some(format!("it has {lack}"))),
        };
        TargetCondition {
            state,
            cause,
            requests: None,
        }
    }
}

#[cfg(test)]
mod tests;
