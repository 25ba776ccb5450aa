//! Decides which nodes have a wrong clock. Certificates, tokens and expiry dates mean the same on all nodes only if
//! their clocks agree. The cluster's time is the one that more than half of the voters agree on.

use crate::{
    observations::{Node, Observations},
    reason::{Details, reason},
};
use troop_api_types::cluster::{Reason, ReasonCode};

/// Two clocks agree if they differ by at most this much. A comparison can be off by half a round trip, and NTP by much
/// less.
pub const DIFFERENCE_MAX_MS: u64 = 5_000;

/// Returns the median of a group of agreeing clocks that is more than half of `voters`, or `None` if there is no such
/// group. All values are offsets from the same reference clock.
pub fn of_majority(mut clocks_ms: Vec<i64>, voters: usize) -> Option<i64> {
    clocks_ms.sort_unstable();
    let mut groups = clocks_ms.windows(voters / 2 + 1);
    let group = groups.find(|group| group[0].abs_diff(group[group.len() - 1]) <= DIFFERENCE_MAX_MS)?;
    Some(group[group.len() / 2])
}

/// Reports the members whose clock is wrong. If no majority agrees on the time, it reports those that differ from this
/// node.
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

pub(crate) fn jumped((ahead_ms, is_over): (i64, bool)) -> Reason {
    let amount = match ahead_ms.unsigned_abs() / 60_000 {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2_880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    };
    let message = match (ahead_ms > 0, is_over) {
        (true, false) => format!(
            "the clock has jumped ahead by {amount}, or the node was off for so long; nothing is deleted by the new time until it has held for a day"
        ),
        (false, false) => format!(
            "the clock has jumped back by {amount}; the node goes on with its earlier time for an hour"
        ),
        (true, true) => format!("the clock had jumped ahead by {amount} until a few minutes ago"),
        (false, true) => format!("the clock had jumped back by {amount} until a few minutes ago"),
    };
    reason(
        ReasonCode::ClockJumped,
        message,
        "Check the time of the machine (NTP)",
    )
}

pub(crate) fn wrong(ahead_ms: i64, whose: &str) -> Option<Reason> {
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1_000;
    (ahead_ms.unsigned_abs() > DIFFERENCE_MAX_MS).then(|| {
        let message = format!("its clock is {seconds} s {side} that of {whose}");
        reason(ReasonCode::ClockWrong, message, "Set the time (NTP)")
    })
}
