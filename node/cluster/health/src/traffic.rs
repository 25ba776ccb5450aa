//! Checks whether too many requests fail, with a 5xx or later. A failing service appears in the verdict, but fails no check:
//! the node itself works, and taking it out of service would not help.

use crate::{observations::Observations, reason::reason};
use std::{cmp::Reverse, collections::BTreeMap};
use troop_api_types::{
    cluster::{Reason, ReasonCode},
    traffic::{FAILING_SHARE, FailingService},
};

/// Fewer errors than this are never reported, whatever their share of the requests.
const ERRORS_MIN: u64 = 5;
/// The most nodes that a message names. With more nodes, it gives only their number.
const NAMES_MAX: usize = 3;

/// Returns a warning if too many of a node's `requests` got a 5xx response (`errors`). This is not part of the verdict,
/// because it needs two samples of the node's counters, which only a client that watches the node has.
pub fn problem(name: &str, requests: u64, errors: u64) -> Option<String> {
    let percent = failing_percent(requests, errors)?;
    Some(format!(
        "{name} answers {percent:.0} % of the requests with a 5xx"
    ))
}

fn failing_percent(requests: u64, errors: u64) -> Option<f64> {
    let share = errors as f64 / requests.max(errors) as f64;
    (errors >= ERRORS_MIN && share > FAILING_SHARE).then_some(share * 100.0)
}

/// Returns one reason for each failing service, starting with the service that has the most errors.
pub(crate) fn reasons(seen: &Observations) -> Vec<Reason> {
    let mut by_id: BTreeMap<_, Vec<(&str, &FailingService)>> = BTreeMap::new();
    for (node, report) in seen.reports() {
        for service in &report.self_report.failing_services {
            by_id.entry(service.id).or_default().push((&node.name, service));
        }
    }
    let mut services: Vec<_> = by_id.into_values().collect();
    services.sort_by_key(|nodes| Reverse(nodes.iter().map(|(_, service)| service.errors).sum::<u64>()));
    let reasons = services
        .iter()
        .filter_map(|nodes| failing(nodes, seen.nodes.len()));
    reasons.collect()
}

/// Builds the reason for one service, if its error rate is too high. `nodes` are the nodes on which the service has
/// errors; other nodes do not report its requests.
fn failing(nodes: &[(&str, &FailingService)], all_nodes: usize) -> Option<Reason> {
    let parts = || nodes.iter().map(|(_, service)| *service);
    let (requests, errors) = (
        parts().map(|part| part.requests).sum(),
        parts().map(|part| part.errors).sum(),
    );
    let percent = failing_percent(requests, errors)?;
    let (worst, first) = (
        parts().max_by_key(|part| part.errors)?,
        parts().max_by_key(|part| part.for_s)?,
    );
    let service = Some(worst.id).filter(|id| !id.is_nil());
    let is_late = parts().any(|part| part.late_errors > 0);
    let verb = if is_late { "fails" } else { "answers" };
    let what = match service {
        Some(id) => {
            let name = worst.name.clone().unwrap_or_else(|| id.to_string());
            format!("service {name} {verb} {percent:.0} % of its requests")
        }
        None => format!("the proxy {verb} {percent:.0} % of the requests without a service"),
    };
    let names: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
    let place = match names.len() {
        count if count == all_nodes => String::new(),
        ..=NAMES_MAX => format!(" on {}", names.join(", ")),
        count => format!(" on {count} of {all_nodes} nodes"),
    };
    let status = worst
        .status
        .filter(|_| parts().all(|part| part.status == worst.status));
    let status = match status {
        _ if is_late => String::new(),
        Some(status) => format!(" with {status}"),
        None => " with a 5xx".to_owned(),
    };
    let revision = first.revision;
    let (since, fix) = if first.follows_change {
        (
            format!("since revision {revision}"),
            "`troop config history` shows that change",
        )
    } else {
        let since = format!(
            "for the last {}, at revision {revision}",
            duration(first.for_s.max(1))
        );
        (since, "`troop top --by target` shows the errors of each target")
    };
    let message = format!("{what}{place}{status} {since}: {}", worst.cause);
    Some(Reason {
        service,
        ..reason(ReasonCode::ServiceFailing, message, fix)
    })
}

fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}
