//! Combines all reasons into the health verdict, and builds the status of each node.

use crate::{
    agreement, clocks, incidents, network,
    observations::{Node, Observations},
    reason::Details,
    self_report, targets,
    tolerance::{self, Tolerance},
    traffic, zones,
};
use troop_api_types::cluster::{
    Check, MemberRole, MemberStatus, NodeId, Reason, ReasonCode, Severity, Verdict,
};

/// The most sentences that are shown for one reason code. The limit matters when a site with hundreds of edges is cut
/// off.
const SENTENCES_PER_CODE_MAX: usize = 10;

pub fn verdict(seen: &Observations) -> Verdict {
    let tolerance = Tolerance::of(seen);
    let mut reasons: Vec<Reason> = tolerance::not_writable(seen, tolerance).into_iter().collect();
    reasons.extend(tolerance::two_voters(seen));
    reasons.extend(tolerance::quorum_in_one_zone(seen));
    reasons.extend(zones::imbalance(seen));
    reasons.extend(reported(seen));
    reasons.extend(network::reasons(seen));
    reasons.extend(clocks::reasons(seen));
    reasons.extend(agreement::reasons(seen));
    reasons.extend(traffic::reasons(seen));
    reasons.extend(targets::reasons(seen, &reasons));
    reasons.extend(seen.expiring_certificates.as_deref().map(self_report::expiring));
    reasons.sort_by_key(|reason| (reason.severity, reason.code));
    let passes = |check| reasons.iter().all(|reason| !reason.fails.contains(&check));
    Verdict {
        tolerates: tolerance.map(|tolerance| tolerance.failures),
        summary: tolerance::summary(tolerance),
        live: passes(Check::Live),
        ready: passes(Check::Ready),
        writable: passes(Check::Writable),
        reasons,
    }
}

/// Returns the reasons that the nodes report about themselves. Only this node's own reasons can fail its checks; all
/// other reasons are prefixed with the name of their node.
fn reported(seen: &Observations) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for (node, report) in seen.reports() {
        for reason in &report.self_report.reasons {
            let mut reason = reason.clone().about(node.id);
            if node.id != seen.me || reason.fails.is_empty() {
                reason.message = format!("{}: {}", node.name, reason.message);
                reason.fails.clear();
            }
            reasons.push(reason);
        }
    }
    reasons
}

pub fn members(seen: &Observations) -> Vec<MemberStatus> {
    let newest = seen.reports().map(|(_, report)| report.last_log_index).max();
    let me = seen.node(seen.me);
    let status = |node: &Node| {
        let report = node.report();
        MemberStatus {
            id: node.id,
            name: node.name.clone(),
            address: report
                .and_then(|report| report.address.as_ref())
                .unwrap_or(&node.address)
                .clone(),
            role: node.role,
            served_revision: report.map(|report| report.served_revision),
            lag: report.map(|report| newest.unwrap_or_default().saturating_sub(report.applied_index)),
            router_flavor: report.and_then(|report| report.self_report.router_flavor.clone()),
            zone: report.and_then(|report| report.self_report.zone.clone()),
            feature_level: report.map(|report| report.feature_level),
            connected: report.is_some_and(|report| report.served_revision >= seen.completed_revision),
            round_trip_ms: report.and_then(|report| match node.role {
                MemberRole::Edge => report.self_report.source_round_trip_ms,
                MemberRole::Voter | MemberRole::Learner => me?.link_to(node.id)?.round_trip_ms,
            }),
            sync_ms: report.and_then(|report| report.self_report.sync_ms),
        }
    };
    seen.nodes.iter().map(status).collect()
}

/// Returns the warnings that a health check of node `me` shows besides its result: everything about that node, and the
/// errors on other nodes. It omits other nodes' lack of a leader, which all nodes report for a second after each
/// election. It also omits failing services, whose names the caller may not be allowed to know.
pub fn warnings(verdict: &Verdict, me: NodeId) -> Vec<String> {
    let is_shown = |reason: &&Reason| {
        let is_left_out = matches!(reason.code, ReasonCode::NoLeader | ReasonCode::ServiceFailing);
        let has_failed = reason.severity == Severity::Error && !is_left_out;
        reason.node == Some(me) || has_failed
    };
    let shown = verdict.reasons.iter().filter(is_shown);
    let mut shown: Vec<Reason> = shown.map(incidents::without_detail).collect();
    shown.dedup();
    sentences(&shown)
}

/// Formats reasons as sentences for people. If many reasons have the same code, the first ones are shown and the rest
/// are counted.
pub fn sentences(reasons: &[Reason]) -> Vec<String> {
    let mut sentences = Vec::new();
    for alike in reasons.chunk_by(|one, other| one.code == other.code) {
        sentences.extend(alike.iter().take(SENTENCES_PER_CODE_MAX).map(Reason::sentence));
        if let Some(next) = alike.get(SENTENCES_PER_CODE_MAX) {
            sentences.push(format!(
                "{} more with the code {}: `troop status --output json` has all",
                alike.len() - SENTENCES_PER_CODE_MAX,
                next.code.as_str()
            ));
        }
    }
    sentences
}
