//! `troop health`: the health of a node as an exit code. A node without a quorum still serves its clients, so
//! supervisors check `live` only. Of several nodes, each must pass.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use troop_api_types::cluster::NodeHealth;

use super::status::warnings;
use crate::args::{HealthCheck, Target};
use crate::client::HEALTH;
use crate::columns::print;
use crate::error::CommandError;
use crate::exit;

/// Pause between two checks of a wait.
const PAUSE: Duration = Duration::from_millis(200);
/// The last check of a wait has this long, so that the error is the node's reason and not a timeout. The node waits
/// 2.5 seconds for its leader.
const RESPONSE_TIME_MIN: Duration = Duration::from_secs(4);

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
            let healthy = NodeHealth {
                healthy: Some(true),
                warnings: without_repetitions(found.concat()),
                ..NodeHealth::default()
            };
            let text = format!("healthy\n{}", warnings(&healthy.warnings));
            print(target.output, &json!(healthy), |_| text, output)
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

/// Several nodes tell of the same fault.
fn without_repetitions(mut warnings: Vec<String>) -> Vec<String> {
    let mut told = BTreeSet::new();
    warnings.retain(|warning| told.insert(warning.clone()));
    warnings
}

/// Returns the warnings of a node that passes the check.
fn check_node(check: Option<HealthCheck>, node: &Target) -> Result<Vec<String>, CommandError> {
    let response = node.ask(HEALTH)?;
    let health: NodeHealth = node.parse(&node.read(&response.body)?).unwrap_or_default();
    if response.status == 200 {
        return Ok(health.warnings);
    }
    if health.healthy.is_none() {
        // It says nothing about the node: the token is wrong, or it is the port of the proxy or of a Kong.
        return Err(node.error_of(&response));
    }
    match code_of(check, &health) {
        None => Ok(health.warnings),
        Some(code) => Err(CommandError::Unhealthy {
            address: node.admin().clone(),
            reason: health.reason.unwrap_or_else(|| "no reason given".to_owned()),
            code,
        }),
    }
}

/// For a node that is not healthy. `None` when the selected check passes.
fn code_of(check: Option<HealthCheck>, health: &NodeHealth) -> Option<u8> {
    // The most severe first.
    let checks = [
        (HealthCheck::Live, health.live, exit::NOT_LIVE),
        (HealthCheck::Ready, health.ready, exit::NOT_READY),
        (HealthCheck::Writable, health.writable, exit::FAILED),
    ];
    if checks.iter().all(|(_, passes, _)| passes.is_none()) {
        return Some(exit::FAILED);
    }
    let mut selected = checks
        .into_iter()
        .filter(|(other, ..)| check.is_none_or(|check| check == *other));
    selected
        .find(|(_, passes, _)| *passes == Some(false))
        .map(|(.., code)| code)
}
