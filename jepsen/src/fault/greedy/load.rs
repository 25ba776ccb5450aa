//! The loads of greedy faults: their plugins, what the verdict must say, and what proves that they took hold.

use crate::fault::Kind;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU64, Ordering};

/// The usual soft limit. For the nodes it is the hard one, too.
pub const NODE_FILES_MAX: u64 = 1024;
/// Forty of them exceed the memory of a node.
pub(super) const BODY_BYTES: usize = 7 << 20;
/// From this many waiting requests on, troop calls a service stuck.
const STUCK_MIN: u64 = 100;
/// Half of a pipe: a full one has pages that are partly used.
const UNREAD_MIN_BYTES: u64 = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    StuckRequests,
    ManyRequests,
    IdleConnections,
    ManyStreams,
    LuaBodies,
    CachedBodies,
    TransformedBodies,
    LogLines,
    SlowPattern,
    EndlessLoop,
}

/// Counted outside the node, so that a proof does not depend on the protection under test.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Requests, and silent connections.
    pub(super) begun: AtomicU64,
    /// Responses with a status below 500.
    pub(super) served: AtomicU64,
    /// Requests that the backend has left without a complete response.
    pub(super) held: AtomicU64,
    /// Bodies that were sent up to their last bytes.
    pub(super) uploaded: AtomicU64,
    pub(super) files_max: AtomicU64,
}

/// A reason about this node with one of the codes and all of the words.
#[derive(Debug)]
pub(super) struct Cause {
    node_id: u64,
    codes: &'static [&'static str],
    words: Vec<String>,
}

impl Load {
    /// The loads of a fault take turns.
    pub(super) fn of(kind: Kind, turn: usize) -> Option<Load> {
        let loads: &[Load] = match kind {
            Kind::StuckBackend => &[Load::StuckRequests],
            Kind::FewFiles => &[Load::ManyRequests, Load::IdleConnections, Load::ManyStreams],
            Kind::LargeBodies => &[Load::LuaBodies, Load::CachedBodies, Load::TransformedBodies],
            Kind::BlockedLog => &[Load::LogLines],
            Kind::SpinningScript => &[Load::SlowPattern, Load::EndlessLoop],
            _ => return None,
        };
        Some(loads[turn % loads.len()])
    }

    /// How many requests or connections are open at most.
    pub(super) fn concurrency(self) -> u64 {
        match self {
            Load::StuckRequests => STUCK_MIN + 50,
            Load::ManyRequests | Load::IdleConnections | Load::ManyStreams => 1100,
            Load::LuaBodies | Load::CachedBodies | Load::TransformedBodies => 40,
            Load::LogLines => 10,
            Load::SlowPattern | Load::EndlessLoop => 20,
        }
    }

    pub(super) fn plugin(self) -> Option<(&'static str, Value)> {
        let script = |code: &str| Some(("pre-function", json!({"access": [code]})));
        match self {
            Load::StuckRequests | Load::ManyRequests | Load::IdleConnections | Load::ManyStreams => None,
            Load::LuaBodies => script("kong.request.get_raw_body(0)"),
            Load::CachedBodies => Some(("proxy-cache", json!({"strategy": "memory"}))),
            Load::TransformedBodies => Some(("request-transformer", json!({"add": {"body": ["b:1"]}}))),
            Load::LogLines => script("for i = 1, 10 do kong.log.warn(i, string.rep('x', 1000)) end"),
            Load::SlowPattern => script("kong.request.get_path():match('(.*)/(.*)/(.*)/(.*)%.json')"),
            Load::EndlessLoop => script("while true do end"),
        }
    }

    /// The names of its service and route begin with `name`.
    pub(super) fn cause(self, node_id: u64, name: &str) -> Cause {
        let cause = |codes: &'static [&'static str], words: Vec<String>| Cause {
            node_id,
            codes,
            words,
        };
        let (service, route) = (format!("{name}-service"), format!("{name}-route"));
        match self {
            Load::StuckRequests => cause(&["service_stuck"], vec![service]),
            Load::ManyRequests | Load::ManyStreams => cause(&["connections_short"], vec![service]),
            Load::IdleConnections => cause(&["connections_short"], vec!["idle".into()]),
            Load::LuaBodies | Load::CachedBodies => cause(&["memory_short"], vec![]),
            // On a slow machine the parsing holds up the worker, and a route that is shed needs no memory.
            Load::TransformedBodies => cause(&["memory_short", "route_shed"], vec![]),
            Load::LogLines => cause(&["log_blocked"], vec![]),
            Load::SlowPattern | Load::EndlessLoop => cause(
                &["route_shed", "worker_stuck"],
                vec![route, "pre-function".into()],
            ),
        }
    }

    pub(super) fn proof(self, evidence: &Evidence, unread_bytes: u64) -> Result<String, String> {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let begun = read(&evidence.begun);
        let (count, least, what) = match self {
            Load::StuckRequests => (read(&evidence.held), STUCK_MIN, "held by the backend"),
            // A node has a reserve, and may keep a file for the upstream of each client.
            Load::ManyRequests | Load::IdleConnections | Load::ManyStreams => (
                read(&evidence.files_max),
                NODE_FILES_MAX / 3,
                "files open at once",
            ),
            Load::LuaBodies | Load::TransformedBodies => (read(&evidence.uploaded), 1, "bodies sent"),
            Load::CachedBodies => (read(&evidence.held), 1, "bodies sent"),
            Load::LogLines => (unread_bytes, UNREAD_MIN_BYTES, "bytes unread"),
            Load::SlowPattern | Load::EndlessLoop => (
                begun.saturating_sub(read(&evidence.served)),
                self.concurrency(),
                "not served",
            ),
        };
        let text = format!("{self:?}: {begun} begun, {count} {what}");
        if begun >= self.concurrency() && count >= least {
            Ok(text)
        } else {
            Err(text)
        }
    }
}

impl Cause {
    pub(super) fn is_among(&self, reasons: &Value) -> bool {
        reasons.as_array().into_iter().flatten().any(|reason| {
            let message = reason["message"].as_str().unwrap_or_default();
            reason["node"] == self.node_id
                && self.codes.iter().any(|code| reason["code"] == *code)
                && self.words.iter().all(|word| message.contains(word.as_str()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::KINDS;

    #[test]
    fn a_cause_needs_its_node_its_code_and_all_names() {
        let cause = Load::EndlessLoop.cause(7, "a");
        let names = |node: u64, code: &str, message: &str| {
            cause.is_among(&json!([{"node": node, "code": code, "message": message}]))
        };
        assert!(names(7, "route_shed", "pre-function on a-route"));
        assert!(!names(8, "route_shed", "pre-function on a-route"));
        assert!(!names(7, "log_blocked", "pre-function on a-route"));
        assert!(!names(7, "route_shed", "pre-function on b-route"));
        assert!(!names(7, "route_shed", "a-route"));
    }

    #[test]
    fn requests_that_are_simply_served_prove_no_fault() {
        let evidence = |served: u64, effect: u64| Evidence {
            begun: AtomicU64::new(2000),
            served: served.into(),
            held: effect.into(),
            uploaded: effect.into(),
            files_max: effect.into(),
        };
        for entry in KINDS.iter().filter(|entry| entry.kind.is_greedy()) {
            for load in (0..3).map(|turn| Load::of(entry.kind, turn).unwrap()) {
                assert!(load.proof(&evidence(2000, 0), 0).is_err(), "{load:?}");
                assert!(load.proof(&evidence(0, 500), 60_000).is_ok(), "{load:?}");
            }
        }
    }
}
