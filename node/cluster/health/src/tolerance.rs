//! Computes how many more voters may fail, and whether this node can accept a write.

use crate::{
    network::{LINK_SILENCE_MAX_MS, is_broken, is_lost, responds_to_others},
    observations::{Contact, Node, Observations},
    reason::{Details, reason},
};
use std::time::Duration;
use troop_api_types::cluster::{Check::Writable, Reason, ReasonCode as Code};

/// Commits count as stalled after this long. A normal commit takes one round trip and one sync.
const STALL_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Tolerance {
    working: usize,
    voters: usize,
    /// How many more voters may fail. It is negative if there is no working majority.
    pub(crate) failures: i32,
}

impl Tolerance {
    /// Computes the cluster's fault tolerance. Returns `None` unless all voters were asked.
    pub(crate) fn of(seen: &Observations) -> Option<Self> {
        let voters = seen.voters().count();
        if voters == 0
            || seen
                .voters()
                .any(|node| matches!(node.contact, Contact::NotAsked))
        {
            return None;
        }
        let has_quorum = seen.any_member_has_quorum();
        let works = |node: &&Node| match node.report() {
            Some(report) => !is_broken(node) && (!has_quorum || report.self_report.has_quorum != Some(false)),
            None => responds_to_others(seen, node),
        };
        let working = seen.voters().filter(works).count();
        let spare = working as i32 - (voters / 2 + 1) as i32;
        Some(Tolerance {
            working,
            voters,
            // Voters that respond but elect no leader do not count as a working majority.
            failures: if has_quorum { spare } else { spare.min(-1) },
        })
    }
}

pub(crate) fn summary(tolerance: Option<Tolerance>) -> String {
    let Some(Tolerance {
        working,
        voters,
        failures,
    }) = tolerance
    else {
        return "this node does not know how many failures the cluster tolerates".to_owned();
    };
    let count = format!("{working} of {voters} voters work");
    match failures {
        ..0 if working > voters / 2 => format!("the cluster has no leader, although {count}"),
        ..0 => format!("the cluster has no working majority: {count}"),
        0 if voters == 1 => "the cluster tolerates no failure: it has one voter".to_owned(),
        0 => format!("the cluster tolerates no further failure: {count}"),
        1 => format!("the cluster tolerates 1 failure: {count}"),
        more => format!("the cluster tolerates {more} failures: {count}"),
    }
}

/// Warns about a cluster with two voters. That is worse than one voter, because the loss of either blocks all changes.
pub(crate) fn two_voters(seen: &Observations) -> Option<Reason> {
    (seen.voters().count() == 2).then(|| {
        let message = "there are two voters: when either is lost, the configuration cannot be changed";
        reason(Code::TwoVoters, message, "Join a third node, or remove one")
    })
}

/// Names the zone whose loss would leave no majority of the voters. A voter whose zone is unknown counts as being
/// elsewhere. With fewer than three voters, the verdict says already that no failure is tolerated.
pub(crate) fn quorum_in_one_zone(seen: &Observations) -> Option<Reason> {
    let voters = seen.voters().count();
    let zones = || {
        seen.voters()
            .filter_map(|node| node.report()?.self_report.zone.as_deref())
    };
    let counted = zones().map(|zone| (zones().filter(|other| *other == zone).count(), zone));
    let (count, zone) = counted.max()?;
    (voters >= 3 && voters - count <= voters / 2).then(|| {
        let message = format!(
            "{count} of {voters} voters are in the zone {zone}: when it is lost, the configuration cannot be changed"
        );
        let fix = "Spread the voters over three zones, with `troop node replace`";
        reason(Code::QuorumInOneZone, message, fix)
    })
}

/// Returns what prevents a write through this node from being committed, apart from problems that the node already
/// reports about itself.
pub(crate) fn not_writable(seen: &Observations, tolerance: Option<Tolerance>) -> Option<Reason> {
    let me = seen.node(seen.me);
    // An edge hears nothing of the leader while it loads a snapshot or a backlog.
    let is_loading = |me: &Node| me.says(Code::LoadingSnapshot) || me.says(Code::NodeBehind);
    if me.is_some_and(|me| is_broken(me) || seen.is_edge && is_loading(me)) {
        return None;
    }
    // A node whose disk hangs may still answer heartbeats.
    let lacks_disks = seen.voters().any(|node| node.says(Code::DiskHanging))
        && tolerance.is_some_and(|tolerance| tolerance.failures < 0);
    let Some(leader) = seen
        .leader
        .filter(|_| seen.has_quorum && !lacks_disks && !lacks_voters(seen))
    else {
        return Some(no_quorum(seen).failing(&[Writable]));
    };
    if me.is_some_and(|me| me.says(Code::LoadingSnapshot)) {
        return None;
    }
    let leading = seen.node(leader);
    let name = leading.map_or_else(|| format!("node {leader}"), |node| node.name.clone());
    let is_cut = me
        .and_then(|me| me.link_to(leader))
        .is_some_and(|link| link.round_trip_ms.is_none() && link.silent_ms >= LINK_SILENCE_MAX_MS);
    let unanswered = match &seen.leader_reply {
        Some(reply) => reply.clone().err(),
        None => is_cut.then(|| "it does not answer".to_owned()),
    };
    let found = if leading.is_some_and(|node| node.says(Code::DiskFull)) {
        let message =
            format!("the leader's disk ({name}) is nearly full: only deletes and blocks are accepted");
        reason(Code::DiskFull, message, "Free some space").about(leader)
    } else if seen.commits_stalled_for >= STALL_MAX {
        let seconds = seen.commits_stalled_for.as_secs();
        let message = format!("changes have waited for {seconds} s without being committed");
        reason(
            Code::CommitsStalled,
            message,
            "`troop node list` shows which lines and disks are slow",
        )
    } else {
        let message = format!(
            "this node cannot send changes to the leader, {name}: {}",
            unanswered?
        );
        let fix = "Use the Admin API of another node, or open the way to the leader's peer port";
        reason(Code::LeaderUnreachable, message, fix).between(seen.me, leader)
    };
    Some(found.failing(&[Writable]))
}

/// Whether at least half of the voters are lost. This is checked separately, because Raft's timeouts grow with the
/// leader's distance and sync time, so Raft can take many seconds to notice.
fn lacks_voters(seen: &Observations) -> bool {
    let lost = seen.voters().filter(|node| is_lost(seen, node)).count();
    lost > 0 && lost * 2 >= seen.voters().count()
}

fn no_quorum(seen: &Observations) -> Reason {
    let cause = match seen.leader {
        None => "there is no leader",
        Some(leader) if leader == seen.me => "this node is the leader but has no quorum",
        Some(_) if lacks_voters(seen) => "too few voters respond",
        Some(_) => "too few voters have a working disk",
    };
    let fix = if !seen.has_quorum && seen.any_member_has_quorum() {
        "Other members have a leader: check the network between it and this node"
    } else if seen.is_edge {
        "Start the voters, or restore the link to them. If all members are lost for good, stop one edge and save its state with `troop snapshot salvage`"
    } else {
        "Start the voters, or restore the links to them. If most are lost for good, stop one that is left and run `troop recover` there"
    };
    let message = format!(
        "no quorum: {cause}, so the configuration cannot be changed; the proxy serves its last configuration"
    );
    reason(Code::NoQuorum, message, fix)
}
