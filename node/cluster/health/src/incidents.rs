//! Turns a node's incidents, such as resource shortages and stuck work, into health reasons.
//!
//! Only a node that can serve no requests at all stops being ready. A problem caused by one service occurs on all
//! nodes, and taking them out of service would break the other services too.

use crate::reason::{Details, reason};
use troop_api_types::cluster::{Check::Ready, Reason, ReasonCode as Code};

/// For each incident code, the description of what has happened and the advice on what to do.
const TEXTS: &[(Code, &str, &str)] = &[
    (
        Code::ConfigNotLoaded,
        "this node does not serve the current configuration",
        "Undo the change with `troop config rollback`, or give the node more memory",
    ),
    (
        Code::ProxyStuck,
        "no worker of the proxy makes progress",
        "Disable the plugin that holds them, and restart the node",
    ),
    (
        Code::WorkerStuck,
        "a worker of the proxy makes no progress",
        "Correct or disable the plugin that holds it",
    ),
    (
        Code::RouteShed,
        "requests are lost or stalled because a plugin takes too much time",
        "Correct or disable the plugin",
    ),
    (
        Code::Overloaded,
        "new requests get 503 because a worker cannot keep up",
        "If that load is normal, give the node more processors and workers, or add nodes",
    ),
    (
        Code::ConnectionsShort,
        "connections are short",
        "If that load is normal, raise the limit on open files and connections_per_worker, or add nodes",
    ),
    (
        Code::MemoryShort,
        "memory is short",
        "If that load is normal, give the node more memory (memory_limit), or add nodes",
    ),
    (
        Code::RouteLost,
        "requests that had a route get 404",
        "If that is not intended, correct the route, or undo the change with `troop config rollback`",
    ),
    (
        Code::FieldsLost,
        "a restriction or setting was lost when an entity was deleted and created again",
        "If that is not intended, set the fields again, or undo the change with `troop config rollback`",
    ),
    (
        Code::ServiceStuck,
        "requests wait for a target that answers none",
        "Check the target, or limit the service with max_concurrent_requests",
    ),
    (
        Code::CountersFull,
        "counters for clients are used up",
        "Limit by something that clients cannot choose freely, such as the consumer",
    ),
    (
        Code::LedgerFull,
        "the ledger has no room for all usage",
        "Raise ledger_max_size or lower usage_retention, and check the disk",
    ),
    (
        Code::MetricsFull,
        "the metrics leave out some requests",
        "Enable the plugin prometheus for just the services that you monitor; `troop top` and `troop usage` count all",
    ),
    (
        Code::UndoFailed,
        "a guarded change stays in effect, because the role of its author may not undo it",
        "With the role admin, undo it with `troop config rollback --only REVISION`, or write its entities again to keep it",
    ),
    (
        Code::InternalRedirect,
        "clients are sent to the internal address of a service",
        "Run `troop route set NAME preserve_host=true preserve_port=true`, or tell the application its public address",
    ),
    (
        Code::NotSynchronized,
        "limits can be exceeded",
        "Check that members reach each other, and upgrade edges and the nodes that they follow",
    ),
    (
        Code::LogBlocked,
        "a log takes no lines",
        "Check its disk, or the program or server that reads it",
    ),
    (
        Code::EdgeStateSaved,
        "this edge has saved its former state, which may have changes that were lost on the members",
        "Repeat the changes that you need, or bring the entities and blocks back with `troop snapshot apply --with-usage`. Revoke Admin tokens again by hand. Then delete the file",
    ),
    (
        Code::HandshakeRefused,
        "TLS handshakes with another node fail",
        "Correct that, or stop the node that does not belong to the cluster",
    ),
    (
        Code::ReleaseTooOld,
        "a node is refused, because it runs a release before 0.6.0",
        "Upgrade it through 0.6.0",
    ),
    (
        Code::BackgroundFailing,
        "a dependency or work in the background fails",
        "Correct the cause; the log of the node has more",
    ),
    (
        Code::TargetDown,
        "a target of a plugin is down",
        "Repair it, or remove it from the plugin; `troop top --by target` shows its errors",
    ),
    (
        Code::ZoneMissing,
        "requests cannot stay in their zone, because this node has no zone",
        "Give the node the setting `zone`, and restart it",
    ),
    (
        Code::RestartNeeded,
        "changed settings are not in effect",
        "Check them with `troop settings`, and restart the node",
    ),
];

pub(crate) fn problem((code, detail): &(Code, String)) -> Reason {
    let Some((_, what, fix)) = TEXTS.iter().find(|(known, ..)| known == code) else {
        return reason(*code, detail, "");
    };
    let found = reason(*code, format!("{what}: {detail}"), *fix);
    let serves_no_requests = matches!(code, Code::ConfigNotLoaded | Code::ProxyStuck);
    found.failing(if serves_no_requests { &[Ready] } else { &[] })
}

/// Returns a reason without its detail, for health probes. The detail names services and routes, which callers of a
/// probe may not be allowed to know.
pub(crate) fn without_detail(reason: &Reason) -> Reason {
    let mut reason = reason.clone();
    if let Some((_, what, _)) = TEXTS.iter().find(|(code, ..)| *code == reason.code) {
        let node = reason.message.split_once(what).map_or("", |(node, _)| node);
        reason.message = format!("{node}{what}; `troop status` names the cause");
    }
    reason
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_fails_no_check_and_probes_do_not_name_its_service() {
        let found = problem(&(Code::ConnectionsShort, "service shop has 900".into()));
        assert_eq!(found.message, "connections are short: service shop has 900");
        assert!(found.fails.is_empty());
        assert!(!without_detail(&found).sentence().contains("shop"));
        assert_eq!(problem(&(Code::ProxyStuck, String::new())).fails, [Ready]);
    }
}
