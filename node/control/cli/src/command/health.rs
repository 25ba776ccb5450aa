//! `troop health`: the health of a node as an exit code. A node without a quorum still serves its clients, so
//! supervisors check `live` only. Of several nodes, each must pass.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::status::warnings;
use crate::args::{HealthCheck, Target};
use crate::client::HEALTH;
use crate::columns::print;
use crate::error::CommandError;
use crate::exit;

/// Pause between two checks of a wait.
const PAUSE: Duration = Duration::from_millis(200);
/// The last check of a wait has this long, so that the error is the node's reason and not a timeout.
const RESPONSE_TIME_MIN: Duration = Duration::from_secs(2);

/// The checks, the most severe first: field of the response, and exit code.
const CHECKS: [(HealthCheck, &str, u8); 3] = [
    (HealthCheck::Live, "live", exit::NOT_LIVE),
    (HealthCheck::Ready, "ready", exit::NOT_READY),
    (HealthCheck::Writable, "writable", exit::FAILED),
];

pub(super) fn run(
    check: Option<HealthCheck>,
    wait: bool,
    target: &Target,
    output: &mut dyn Write,
) -> Result<(), CommandError> {
    let until = Instant::now() + target.timeout;
    let left = || until.saturating_duration_since(Instant::now());
    let check_in_time = |mut node: Target| {
        node.timeout = node.timeout.min(left().max(RESPONSE_TIME_MIN));
        check_node(check, &node)
    };
    let checked = loop {
        let checked: Result<Vec<_>, _> = target.each().map(check_in_time).collect();
        match checked {
            Err(CommandError::Unhealthy { .. } | CommandError::Unreachable { .. })
                if wait && !left().is_zero() =>
            {
                thread::sleep(PAUSE);
            }
            checked => break checked,
        }
    };
    match checked {
        Ok(found) => {
            let (mut healthy, found) = (json!({"healthy": true}), found.concat());
            if !found.is_empty() {
                healthy["warnings"] = found.into();
            }
            let text = |healthy: &Value| format!("healthy\n{}", warnings(healthy));
            print(target.output, &healthy, text, output)
        }
        Err(error) => {
            if let CommandError::Unhealthy { reason, .. } = &error {
                let unhealthy = json!({"healthy": false, "reason": reason});
                print(target.output, &unhealthy, |_| String::new(), output)?;
            }
            Err(error)
        }
    }
}

/// Returns the warnings of a node that passes the check.
fn check_node(check: Option<HealthCheck>, node: &Target) -> Result<Vec<Value>, CommandError> {
    let response = node.ask(HEALTH)?;
    let document = node.read(&response.body)?;
    if response.status != 200 && document.get("healthy").is_none() {
        // It says nothing about the node: the token is wrong, or it is the port of the proxy or of a Kong.
        return Err(node.error_of(&response));
    }
    match code_of(check, response.status, &document) {
        None => Ok(document["warnings"].as_array().cloned().unwrap_or_default()),
        Some(code) => Err(CommandError::Unhealthy {
            address: node.admin().clone(),
            reason: document["reason"]
                .as_str()
                .unwrap_or("no reason given")
                .to_owned(),
            code,
        }),
    }
}

/// `None` when the check passes.
fn code_of(check: Option<HealthCheck>, status: u16, document: &Value) -> Option<u8> {
    if status == 200 {
        return None;
    }
    let has_checks = CHECKS.iter().any(|(_, member, _)| document.get(member).is_some());
    if !has_checks {
        return Some(exit::FAILED);
    }
    let mut selected = CHECKS
        .iter()
        .filter(|(other, ..)| check.is_none_or(|check| check == *other));
    let failed = selected.find(|(_, member, _)| document.get(member) == Some(&Value::Bool(false)));
    failed.map(|(_, _, code)| *code)
}
