//! Collects this node's own health state, and builds its reports to other nodes.

use crate::{
    credentials::fingerprint::Fingerprint,
    state::{cluster::Cluster, cluster_time::SourceTime, reports},
};
use bytes::Bytes;
use std::time::Duration;
use troop_api_types::cluster::Check;
use troop_endpoints::Supply;
use troop_health::{DiskSpace, Endpoints, Link, LoadingSnapshot, LocalState, SelfReport, local_reasons};
use troop_proto::peer as wire;
use troop_raft_store::{MemberObservation, Observations};
use troop_stdx::clock::{now_ms, system_ms};
use troop_store::{Store, feature_level::KNOWN_LEVEL};

/// How long a process that used a copy of this node's data directory is shown in the status.
const DUPLICATE_SHOWN: Duration = Duration::from_secs(600);

/// Builds the reports of this node from its memory and its store. It calls no other node.
#[derive(Clone, Copy)]
pub(crate) struct Reporter<'a>(pub(crate) &'a Cluster);

impl Reporter<'_> {
    /// Builds this node's status report for other members.
    pub(crate) fn report(self) -> wire::NodeReport {
        self.report_with(Self::self_report)
    }

    /// Builds this node's status report for an edge, without the list of edges. Every edge requests it on each health
    /// check, so its cost must not grow with the number of edges.
    pub(crate) fn report_for_edge(self) -> wire::NodeReport {
        self.report_with(Self::self_report_without_edges)
    }

    fn report_with(self, build_report: fn(Self) -> troop_health::SelfReport) -> wire::NodeReport {
        let status = self.0.store.status();
        let summary = self.0.store.summary().unwrap_or_default();
        // Read the served revision first, so that the health report below is at least as recent.
        let served_revision = self.0.served().map_or(0, |served| served.borrow().get());
        let (warnings, observation) = crate::state::reports::encode(&build_report(self));
        wire::NodeReport {
            node_id: self.0.node_id(),
            served_revision,
            applied_index: status.applied_index,
            last_log_index: status.last_log_index,
            applied_revision: summary.revision.get(),
            digest: Bytes::copy_from_slice(&summary.digest.to_le_bytes()),
            chain: Bytes::copy_from_slice(&summary.chain.to_le_bytes()),
            clock_ms: system_ms(),
            disk_is_short: self.0.store.disk_space().is_some_and(|disk| disk.is_short()),
            warnings,
            observation,
            feature_level: KNOWN_LEVEL,
            certificate: Some(self.certificate_report()),
            encryption_keys: self.0.encryption_keys(),
        }
    }

    /// Builds this edge's status report for the node that it follows.
    pub(crate) fn edge_report(self) -> wire::EdgeReport {
        // Read the served revision first, so that the health report below is at least as recent.
        let served_revision = self.0.served().map_or(0, |served| served.borrow().get());
        let (warnings, observation) = crate::state::reports::encode(&self.self_report());
        wire::EdgeReport {
            node_id: self.0.node_id(),
            address: self.0.advertise.clone(),
            source: self.0.edges.path().first().copied().unwrap_or_default(),
            served_revision,
            applied_index: self.0.store.status().applied_index,
            warnings,
            observation,
            feature_level: KNOWN_LEVEL,
            certificate: Some(self.certificate_report()),
            encryption_keys: self.0.encryption_keys(),
            process: Some(self.0.process.to_wire()),
            has_seen: self.0.edges.has_seen.borrow().clone(),
            // Read this after `applied_index`. A report whose index includes the log entry for this edge's stop must
            // also have the stop flag.
            is_stopping: *self.0.edges.is_stopping.borrow(),
        }
    }

    pub(crate) fn certificate_report(self) -> wire::CertificateReport {
        let identity = self.0.identity.load();
        let bytes = |fingerprint: Fingerprint| Bytes::copy_from_slice(fingerprint.as_bytes());
        let trusted = identity.authorities().iter();
        let validity = identity.validity_ms();
        wire::CertificateReport {
            authority: bytes(identity.ca_fingerprint()),
            trusted: trusted
                .map(|authority| bytes(Fingerprint::of_certificate(authority)))
                .collect(),
            issued_at_ms: validity.start,
            expires_at_ms: validity.end,
        }
    }

    pub(crate) fn self_report(self) -> SelfReport {
        let mut report = self.self_report_without_edges();
        report.memory_limit_bytes = self.lowest_with_edges(report.memory_limit_bytes);
        report.edges = (!self.0.is_edge()).then(|| self.0.edges.live_ids());
        report
    }

    pub(crate) fn self_report_without_edges(self) -> SelfReport {
        let measured = self.0.store.observations();
        let state = self.local_state(&measured);
        let link = |member: &MemberObservation| Link {
            to: member.id,
            round_trip_ms: member.round_trip.map(milliseconds),
            silent_ms: member.silent_for.as_millis() as u64,
        };
        SelfReport {
            reasons: local_reasons(&state),
            has_quorum: Some(self.0.store.status().quorum),
            uptime_ms: self.0.last_contacts.uptime().as_millis() as u64,
            sync_ms: state.sync.map(milliseconds),
            memory_limit_bytes: state.program.memory_limit_bytes,
            zone: self.0.zone().map(str::to_owned),
            router_flavor: state.program.router_flavor,
            failing_services: state.program.failing_services,
            down_targets: state.program.down_targets,
            skipped_zones: state.program.skipped_zones,
            closed_listeners: self.0.closed_listeners(),
            links: measured.members.iter().map(link).collect(),
            edges: None,
            source_round_trip_ms: self.source_time().map(|source| milliseconds(source.round_trip)),
        }
    }

    /// Whether all parts of this node have started and none of its health problems fails the readiness check.
    pub(crate) fn is_ready(self) -> bool {
        self.0.query_handler().is_some() && {
            let reasons = local_reasons(&self.local_state(&self.0.store.observations()));
            !reasons.iter().any(|reason| reason.fails.contains(&Check::Ready))
        }
    }

    /// How recent the configuration is that this node serves.
    pub(crate) fn freshness(self) -> troop_health::Freshness {
        let served = self.0.served().map(|served| *served.borrow());
        let needed = self.0.freshness.caught_up.get();
        troop_health::Freshness {
            is_catching_up: needed.is_none_or(|(generation, needed)| {
                served < Some(*needed) && *generation == self.0.store.generation()
            }),
            staleness_max: self.0.freshness.staleness_max.get().copied().flatten(),
            confirmed_ago: self.0.freshness.confirmed_at().map(|at| at.elapsed()),
        }
    }

    /// Returns the lowest of `limit` and the memory limits of this node's downstream edges.
    pub(crate) fn lowest_with_edges(self, limit: Option<u64>) -> Option<u64> {
        let edges = self.0.edges.live().into_iter().map(reports::of_edge);
        edges
            .filter_map(|report| report.self_report.memory_limit_bytes)
            .chain(limit)
            .min()
    }

    /// Address of a process that recently used a copy of this node's data directory.
    pub(crate) fn duplicate_seen_at(self) -> Option<String> {
        let duplicate = self.0.duplicate.lock();
        let duplicate = duplicate.unwrap_or_else(std::sync::PoisonError::into_inner);
        let duplicate = duplicate
            .as_ref()
            .filter(|duplicate| duplicate.seen.elapsed() < DUPLICATE_SHOWN);
        duplicate.map(|duplicate| duplicate.address.clone())
    }

    /// The last comparison of this edge's clock with that of its source, while it has a source.
    fn source_time(self) -> Option<SourceTime> {
        self.0.time.source().filter(|_| !self.0.edges.path().is_empty())
    }

    /// Returns the state of this node's supply of upstream endpoints, for the health report. Returns `None` if the node
    /// uses no endpoints, or if its own Kubernetes watch works.
    fn endpoint_supply(self) -> Option<Endpoints> {
        let state = self.0.endpoints.state();
        let relay = match state.supply {
            Supply::Relay(node) => Some(node),
            Supply::None if state.is_expected => None,
            Supply::Watch if state.watch_error.is_some() => None,
            Supply::None | Supply::Watch => return None,
        };
        let age = |at_ms| Duration::from_millis(now_ms().saturating_sub(at_ms));
        Some(Endpoints {
            relay,
            is_partly_watched: state.supply == Supply::Watch,
            unchanged_for: state.supply_since.elapsed(),
            was_supplied: state.was_supplied,
            confirmed_ago: state.confirmed_at_ms.map(age),
            watch_error: state.watch_error,
        })
    }

    fn local_state(self, measured: &Observations) -> LocalState {
        let disk_space = self.0.store.disk_space().map(|disk| DiskSpace {
            free_bytes: disk.free_bytes,
            reserve_bytes: disk.reserve_bytes,
            is_short: disk.is_short(),
            is_full: disk.is_full(),
        });
        let certificate_left_ms = self.0.certificate_expires_at_ms().saturating_sub(now_ms());
        let other_cluster = self.0.other_cluster.borrow().clone();
        let records_error = self.0.records_error.borrow().clone();
        let handler = self.0.query_handler();
        LocalState {
            records_error,
            stopped: self.0.store.status().stopped,
            exclusion: self.0.exclusion(),
            has_abandoned: self.0.has_abandoned(),
            freshness: self.freshness(),
            loading_snapshot: self.0.store.snapshot_progress().map(|progress| LoadingSnapshot {
                received_bytes: progress.received_bytes,
                estimated_bytes: progress.estimated_bytes,
            }),
            waits_for_backlog: self.0.freshness.has_slow_transfer() && !self.0.store.status().quorum,
            disk_space,
            sync: measured.disk.sync,
            disk_hangs_for: measured.disk.hangs().then_some(measured.disk.pending_for),
            clock_ahead_ms: self.source_time().map(|source| source.ahead_ms.saturating_neg()),
            clock_jump: self.0.time.jump().map(|jump| (jump.ahead_ms, jump.is_over)),
            certificate_left: Some(Duration::from_millis(certificate_left_ms)),
            is_called_by_other_cluster: self.0.seems_lost(),
            other_cluster,
            former_members: self.0.last_contacts.former_members(),
            duplicate_at: self.duplicate_seen_at(),
            is_diverged: self.0.edges.is_diverged(),
            endpoints: self.endpoint_supply(),
            not_promoted: measured.not_promoted.clone(),
            program: handler.map(|handler| handler.state()).unwrap_or_default(),
        }
    }
}

/// Converts a duration to milliseconds, rounded to one decimal.
fn milliseconds(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e4).round() / 10.0
}
