//! What this node can see of itself, and its report of that to the others.

use crate::state::{cluster::Cluster, cluster_time::SourceTime};
use std::time::Duration;
use troop_api_types::cluster::{Check, ClosedListener};
use troop_endpoints::Supply;
use troop_health::{DiskSpace, Endpoints, Link, OwnState, SelfReport, own_reasons};
use troop_raft_store::{MemberObservation, Observations};
use troop_stdx::clock::now_ms;

impl Cluster {
    pub(crate) fn self_report(&self) -> SelfReport {
        let mut own = self.self_report_without_edges();
        own.memory_limit_bytes = self.lowest_with_edges(own.memory_limit_bytes);
        own.edges = (!self.is_edge()).then(|| self.edges.live_ids());
        own
    }

    pub(crate) fn self_report_without_edges(&self) -> SelfReport {
        let measured = self.store.observations();
        let own = self.own_state(&measured);
        let link = |member: &MemberObservation| Link {
            to: member.id,
            round_trip_ms: member.round_trip.map(milliseconds),
            silent_ms: member.silent_for.as_millis() as u64,
        };
        SelfReport {
            reasons: own_reasons(&own),
            has_quorum: Some(self.store.status().quorum),
            uptime_ms: self.sightings.uptime().as_millis() as u64,
            sync_ms: own.sync.map(milliseconds),
            memory_limit_bytes: own.program.memory_limit_bytes,
            router_flavor: own.program.router_flavor,
            failing_services: own.program.failing_services,
            closed_listeners: self.closed_listeners(),
            links: measured.members.iter().map(link).collect(),
            edges: None,
            source_round_trip_ms: self.source_time().map(|source| milliseconds(source.round_trip)),
        }
    }

    /// Whether all parts of this node have started, and it knows no reason to get no clients.
    pub(crate) fn is_ready(&self) -> bool {
        self.query_handler().is_some() && {
            let reasons = own_reasons(&self.own_state(&self.store.observations()));
            !reasons.iter().any(|reason| reason.fails.contains(&Check::Ready))
        }
    }

    pub(crate) fn closed_listeners(&self) -> Vec<ClosedListener> {
        let handler = self.query_handler();
        handler
            .map(|handler| handler.closed_listeners())
            .unwrap_or_default()
    }

    /// Of an edge that has a source.
    fn source_time(&self) -> Option<SourceTime> {
        self.time.source().filter(|_| !self.edges.path().is_empty())
    }

    /// `None` if the node has nothing to do with endpoints, or its own watch works.
    fn endpoint_facts(&self) -> Option<Endpoints> {
        let state = self.endpoints.state();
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

    fn own_state(&self, measured: &Observations) -> OwnState {
        let disk_space = self.store.disk_space().map(|disk| DiskSpace {
            free_bytes: disk.free_bytes,
            reserve_bytes: disk.reserve_bytes,
            is_short: disk.is_short(),
            is_full: disk.is_full(),
        });
        let certificate_left_ms = self.certificate_expires_at_ms().saturating_sub(now_ms());
        let other_cluster = self.other_cluster.borrow().clone();
        let records_error = self.records_error.borrow().clone();
        OwnState {
            records_error,
            stopped: self.store.status().stopped,
            exclusion: self.exclusion(),
            has_abandoned: self.has_abandoned(),
            freshness: self.freshness(),
            is_loading_snapshot: self.store.is_loading_snapshot(),
            waits_for_backlog: self.freshness.has_slow_transfer() && !self.store.status().quorum,
            disk_space,
            sync: measured.disk.sync,
            disk_hangs_for: measured.disk.hangs().then_some(measured.disk.pending_for),
            clock_ahead_ms: self.source_time().map(|source| source.ahead_ms.saturating_neg()),
            certificate_left: Some(Duration::from_millis(certificate_left_ms)),
            is_called_by_strangers: self.seems_lost(),
            other_cluster,
            former_members: self.sightings.former_members(),
            duplicate_at: self.duplicate_seen_at(),
            is_diverged: self.edges.is_diverged(),
            endpoints: self.endpoint_facts(),
            not_promoted: measured.not_promoted.clone(),
            program: self
                .query_handler()
                .map(|handler| handler.state())
                .unwrap_or_default(),
        }
    }
}

/// With one decimal.
fn milliseconds(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e4).round() / 10.0
}
