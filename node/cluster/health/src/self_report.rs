//! The health problems that a node finds in its own state. Their messages say "this node", and other nodes prefix them
//! with the node's name.

use crate::{
    clocks, endpoints, incidents, kubernetes,
    observations::{Exclusion, Freshness, LocalState, OtherCluster, PluginServerDown, ProgramState},
    reason::{Details, reason},
};
use std::time::Duration;
use troop_api_types::cluster::{
    Check::{Live, Ready, Writable},
    Reason, ReasonCode as Code,
};

/// A disk whose syncs take longer than this is reported as slow, because every write waits for a sync. Rotating disks
/// take 10 ms, and busy network volumes 100 ms.
const SYNC_MAX: Duration = Duration::from_millis(500);
/// A node certificate with less validity left than this is reported. Certificates are renewed months before they
/// expire, so something must be preventing the renewal.
const CERTIFICATE_LEFT_MIN: Duration = Duration::from_secs(30 * 24 * 3_600);

pub fn local_reasons(state: &LocalState) -> Vec<Reason> {
    let mut reasons = Vec::new();
    reasons.extend(membership(state));
    reasons.extend(freshness(&state.freshness));
    reasons.extend(state.endpoints.as_ref().and_then(endpoints::problem));
    if let Some(loading) = state.loading_snapshot {
        let megabytes = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
        let mut progress = megabytes(loading.received_bytes);
        if loading.estimated_bytes > loading.received_bytes {
            progress += &format!(" of about {}", megabytes(loading.estimated_bytes));
        }
        let message = format!(
            "this node is loading a snapshot ({progress} so far), and serves no change until it has it"
        );
        let fix = "Use the Admin API of another node meanwhile";
        reasons.push(reason(Code::LoadingSnapshot, message, fix).failing(&[Writable]));
    }
    if state.waits_for_backlog {
        let message = "this edge is behind: changes are still arriving over a slow link";
        let fix = "Wait, and use the Admin API of another node meanwhile";
        reasons.push(reason(Code::NodeBehind, message, fix).failing(&[Writable]));
    }
    if let Some(error) = &state.records_error {
        let message = format!("this node cannot read the list of nodes, so it shows no edges: {error}");
        reasons.push(reason(Code::NodeWarning, message, "Check its disk"));
    }
    reasons.extend(disk_time(state));
    reasons.extend(disk_space(state));
    reasons.extend(other_claims(state));
    reasons.extend(state.clock_jump.map(clocks::jumped));
    reasons.extend(
        state
            .clock_ahead_ms
            .and_then(|ms| clocks::wrong(ms, "its source")),
    );
    if state
        .certificate_left
        .is_some_and(|left| left < CERTIFICATE_LEFT_MIN)
    {
        reasons.push(reason(
            Code::NodeCertificateExpiring,
            "the certificate of this node expires soon and was not renewed: the log has the reason",
            "Try `troop cert renew`",
        ));
    }
    let not_promoted = state.not_promoted.iter();
    let not_promoted = not_promoted.map(|why| format!("this node is not promoted to a voter: {why}"));
    reasons.extend(not_promoted.map(|message| reason(Code::NotPromoted, message, "")));
    reasons.extend(program(&state.program));
    reasons
}

fn membership(state: &LocalState) -> Option<Reason> {
    Some(match (state.exclusion, &state.stopped) {
        _ if state.has_abandoned => reason(
            Code::Removed,
            "this node has left its ephemeral cluster, which has lost its majority; the proxy serves its last configuration",
            "Wait: when the other nodes in join have formed a new cluster and are ready, it exits to join them",
        )
        .failing(&[Writable]),
        (Some(Exclusion::Recovery), _) => reason(
            Code::Superseded,
            "`troop recover` has continued the cluster without this node, which takes no more changes; the proxy serves its last configuration",
            "Save changes that were made here since with `troop config export --local`. Then stop this node, empty its data directory, and let it join the recovered one",
        )
        .failing(&[Ready, Writable]),
        (Some(Exclusion::Absence), _) => reason(
            Code::Removed,
            "this node was removed from the cluster because it did not respond for dead_node_timeout; the proxy serves its last configuration",
            "Stop it, empty its data directory, and start it with --join and a token from `troop token create`",
        )
        .failing(&[Writable]),
        (None, Some(why)) => reason(
            Code::StoreStopped,
            format!("the store has stopped: {why}; the proxy serves its last configuration"),
            "Fix the cause, then restart the node",
        )
        .failing(&[Live, Writable]),
        (None, None) => return None,
    })
}

fn freshness(freshness: &Freshness) -> Option<Reason> {
    if freshness.is_catching_up {
        let message = "this node has started and is catching up with the cluster";
        return Some(reason(Code::CatchingUp, message, "Wait with `troop health --wait`").failing(&[Ready]));
    }
    let limit = freshness.staleness_max?;
    let message = match freshness.confirmed_ago {
        Some(age) if age <= limit => return None,
        Some(age) => format!(
            "the cluster last confirmed the configuration of this node {} s ago, and ready_max_staleness is {} s",
            age.as_secs(),
            limit.as_secs()
        ),
        None => "the cluster has not confirmed the configuration of this node since its start, and ready_max_staleness is set"
            .to_owned(),
    };
    Some(
        reason(
            Code::Stale,
            message,
            "Restore its link to the leader, or the quorum",
        )
        .failing(&[Ready]),
    )
}

impl Freshness {
    /// Whether the configuration is recent enough for the node to be ready.
    pub fn is_enough(&self) -> bool {
        freshness(self).is_none()
    }
}

fn disk_time(state: &LocalState) -> Option<Reason> {
    if let Some(age) = state.disk_hangs_for {
        let message = format!(
            "a write to the disk of this node has hung for {} s",
            age.as_secs()
        );
        let fix = "Repair the disk, or replace the node with `troop node replace`";
        return Some(reason(Code::DiskHanging, message, fix).failing(&[Writable]));
    }
    let sync = state.sync.filter(|sync| *sync > SYNC_MAX)?;
    let message = format!("a sync of the disk takes {} ms", sync.as_millis());
    let fix = "Move the data directory to a faster disk, or one that others use less";
    Some(reason(Code::DiskSlow, message, fix))
}

fn disk_space(state: &LocalState) -> Option<Reason> {
    let disk = state.disk_space.filter(|disk| disk.is_short)?;
    let (free, reserve) = (disk.free_bytes >> 20, disk.reserve_bytes >> 20);
    Some(reason(
        if disk.is_full {
            Code::DiskFull
        } else {
            Code::DiskShort
        },
        format!(
            "the disk is nearly full: {free} MiB free; below {reserve} MiB (disk_reserve) a leader accepts only deletes and blocks"
        ),
        "Free some space",
    ))
}

/// Reports identity conflicts: other processes that claim to be this node, and other clusters or former members that
/// conflict with this cluster.
fn other_claims(state: &LocalState) -> Vec<Reason> {
    let mut reasons = Vec::new();
    if state.is_called_by_other_cluster {
        let lost = reason(
            Code::LostDirectory,
            "this node created a new, empty cluster, but nodes of another cluster call it: if it was a member there, its data directory was lost",
            "Stop it, empty its data directory, and start it with --join and a token of that cluster",
        );
        reasons.push(lost.failing(&[Ready]));
    }
    if let Some(other) = &state.other_cluster {
        reasons.push(other.reason());
    }
    for (id, address) in &state.former_members {
        reasons.push(reason(
            Code::FormerMemberRuns,
            format!("node {id} at {address}, which `troop recover` has removed, still runs with the old configuration"),
            "Stop it. To use the machine again, empty its data directory and let it join",
        ));
    }
    if let Some(address) = &state.duplicate_at {
        reasons.push(reason(
            Code::DuplicateProcess,
            format!(
                "a second process, at {address}, used a copy of this node's data directory and was refused"
            ),
            "Start it with an empty --data-dir",
        ));
    }
    if state.is_diverged {
        reasons.push(reason(
            Code::EdgeDiverged,
            "this edge serves changes that the cluster has lost",
            "It saves them in a file, and then takes the cluster's configuration",
        ));
    }
    reasons
}

impl OtherCluster {
    pub fn reason(&self) -> Reason {
        let found = reason(
            Code::OtherCluster,
            format!(
                "this node was restored from a snapshot and is a cluster of its own, but {} in join belongs to another cluster",
                self.address
            ),
            "Restore on one node only: stop the others, empty their data directories, and let them join it. If that is a node of the lost cluster, stop it",
        );
        found.failing(if self.has_precedence { &[Ready] } else { &[] })
    }
}

fn program(program: &ProgramState) -> Vec<Reason> {
    let mut reasons = Vec::new();
    if program.is_draining {
        reasons.push(reason(Code::Draining, "this node is draining", "").failing(&[Ready]));
    }
    if let Some(failure) = &program.backup_failure {
        reasons.push(reason(
            Code::BackupFailed,
            format!("the last backup failed: {failure}"),
            "Check backup_target on this node",
        ));
    }
    reasons.extend(program.expiring_files.as_deref().map(expiring));
    reasons.extend(program.kubernetes.iter().flat_map(kubernetes::problems));
    reasons.extend(program.plugin_servers_down.iter().map(plugin_server_down));
    reasons.extend(program.incidents.iter().map(incidents::problem));
    let others = program.warnings.iter();
    reasons.extend(others.map(|warning| reason(Code::NodeWarning, warning, "")));
    reasons
}

/// Reports a plugin server that is down. That fails the readiness check only if the server has never accepted a
/// connection. Otherwise a request that crashes a plugin could take all nodes out of service, including the routes that
/// do not use it.
fn plugin_server_down(server: &PluginServerDown) -> Reason {
    let message = format!(
        "the plugin server '{}' of this node accepts no connections, so requests for its plugins fail: {}",
        server.name, server.error
    );
    let fix = "Read its output in the log, and check that it listens on this socket";
    reason(Code::PluginServerDown, message, fix).failing(if server.has_accepted { &[] } else { &[Ready] })
}

pub(crate) fn expiring(certificates: &str) -> Reason {
    let message = format!("certificates expire soon or have expired, replace them: {certificates}");
    reason(Code::CertificatesExpiring, message, "")
}
