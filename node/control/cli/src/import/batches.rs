//! Sends the changes of an import as batches. An operation that the node refuses is taken out, and the rest is sent again. Changes
//! that fit into one batch are previewed exactly as they are committed, and take effect at once.

use super::{copier::Copier, kong_api::KongApi, report::Outcome};
use crate::error::CommandError;
use serde_json::{Value, json};
use troop_api_types::{
    changes::WITHOUT_CONSENT,
    impact::{Impact, WithImpact},
};
use troop_schema::Record;

const PATH: &str = "/troop/batch?transform=0";
/// The node's limit on the operations of a batch.
const STEPS_MAX: usize = 5_000;
/// The maximum size of a batch, which is below the node's default limit on bodies.
const BATCH_MAX_BYTES: usize = 8 << 20;

/// The write or the deletion of one entity.
pub(super) struct Step<'a> {
    pub(super) copier: Copier<'a>,
    pub(super) record: Record,
    /// The intended outcome, until the node refuses the step.
    pub(super) outcome: Outcome,
}

/// What a batch is sent for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    DryRun,
    Commit,
    /// The node refuses the commit if it needs consent, as it may after a concurrent write.
    CommitWithoutConsent,
}

impl Step<'_> {
    pub(super) fn is_accepted(&self) -> bool {
        !matches!(self.outcome, Outcome::Refused(_) | Outcome::NotDeleted(_))
    }

    fn operation(&self) -> Value {
        self.copier.operation(&self.record, &self.outcome)
    }
}

/// Finds the steps that the node would refuse, and returns the impact of the others.
pub(super) fn preview(new: &KongApi, steps: &mut [Step<'_>]) -> Result<Impact, CommandError> {
    if batch_len(steps) < steps.len() {
        return Ok(Impact::unknown("the import is too large for one request"));
    }
    match send_batch(new, steps, Purpose::DryRun) {
        Err(error @ CommandError::Refused { status: 403, .. }) => {
            return Ok(Impact::unknown(&error.to_string()));
        }
        sent => sent?,
    }
    let accepted = steps.iter().filter(|step| step.is_accepted());
    let body = json!({"operations": Vec::from_iter(accepted.map(Step::operation))});
    let response = new.post(&format!("{PATH}&dry_run=1&impact=1"), &body)?;
    Ok(match new.read(response).map(serde_json::from_value) {
        Ok(Ok(WithImpact { impact: Some(impact) })) => impact,
        Ok(_) => Impact::unknown("the node has sent no preview"),
        Err(error) => Impact::unknown(&error.to_string()),
    })
}

pub(super) fn send(new: &KongApi, mut steps: &mut [Step<'_>], purpose: Purpose) -> Result<(), CommandError> {
    while !steps.is_empty() {
        let len = batch_len(steps);
        let (batch, rest) = steps.split_at_mut(len);
        send_batch(new, batch, purpose)?;
        steps = rest;
    }
    Ok(())
}

/// Returns how many of the first steps fit into one batch, which is at least one.
fn batch_len(steps: &[Step<'_>]) -> usize {
    let mut bytes = 0;
    let fitting = steps.iter().take(STEPS_MAX).take_while(|step| {
        bytes += step.operation().to_string().len();
        bytes <= BATCH_MAX_BYTES
    });
    fitting.count().max(1)
}

fn send_batch(new: &KongApi, steps: &mut [Step<'_>], purpose: Purpose) -> Result<(), CommandError> {
    let mut pending = Vec::from_iter(steps.iter_mut().filter(|step| step.is_accepted()));
    let path = format!(
        "{PATH}{}",
        if purpose == Purpose::DryRun {
            "&dry_run=1"
        } else {
            ""
        }
    );
    while !pending.is_empty() {
        let mut body = json!({"operations": Vec::from_iter(pending.iter().map(|step| step.operation()))});
        if purpose == Purpose::CommitWithoutConsent {
            body[WITHOUT_CONSENT] = json!(true);
        }
        let response = new.post(&path, &body)?;
        let status = response.status;
        if status == 200 {
            break;
        }
        let error: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let at = error["operation"]
            .as_u64()
            .and_then(|at| usize::try_from(at).ok());
        let Some(at) = at.filter(|at| *at < pending.len() && status < 500) else {
            return Err(new.refused(&response));
        };
        let step = pending.remove(at);
        let reason = format!(
            "{status}: {}",
            error["error"]["message"].as_str().unwrap_or_default()
        );
        match step.outcome {
            Outcome::Deleted if status == 404 && purpose != Purpose::DryRun => {}
            Outcome::Deleted => step.outcome = Outcome::NotDeleted(reason),
            _ => step.outcome = Outcome::Refused(reason),
        }
    }
    Ok(())
}
