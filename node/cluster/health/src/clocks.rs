//! Which clock is right. Certificates, tokens and expiry dates mean the same on all nodes only if the clocks agree, and
//! the time of the cluster is the one on which more than half of the voters agree.

use crate::{
    observations::{Node, Observations},
    reason::{Details, reason},
};
use troop_api_types::cluster::{Reason, ReasonCode};

/// Clocks that differ by more do not agree. A comparison is wrong by up to half a round trip, and NTP by much less.
pub const DIFFERENCE_MAX_MS: u64 = 5_000;

/// The middle of the clocks that agree, if those are more than half of `voters`. All are relative to the same clock.
pub fn of_majority(mut clocks_ms: Vec<i64>, voters: usize) -> Option<i64> {
    clocks_ms.sort_unstable();
    let mut groups = clocks_ms.windows(voters / 2 + 1);
    let group = groups.find(|group| group[0].abs_diff(group[group.len() - 1]) <= DIFFERENCE_MAX_MS)?;
    Some(group[group.len() / 2])
}

/// The members with a wrong clock. If no majority agrees, those that differ from this node.
pub(crate) fn reasons(seen: &Observations) -> Vec<Reason> {
    let clock = |node: &Node| node.report()?.clock_ahead_ms;
    let majority = of_majority(seen.voters().filter_map(clock).collect(), seen.voters().count());
    let (right_ms, whose) = match (majority, seen.node(seen.me)) {
        (Some(ms), _) => (ms, "most voters"),
        (None, Some(me)) if !seen.is_edge => (0, me.name.as_str()),
        (None, _) => return Vec::new(),
    };
    let judge = |node: &Node| {
        let mut found = wrong(clock(node)?.saturating_sub(right_ms), whose)?;
        found.message = format!("{}: {}", node.name, found.message);
        Some(found.about(node.id))
    };
    seen.members().filter_map(judge).collect()
}

pub(crate) fn wrong(ahead_ms: i64, whose: &str) -> Option<Reason> {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1_000;
    (ahead_ms.unsigned_abs() > DIFFERENCE_MAX_MS).then(|| {
        let message = format!("its clock is {seconds} s {side} that of {whose}");
        reason(ReasonCode::ClockWrong, message, "Set the time (NTP)")
    })
}
