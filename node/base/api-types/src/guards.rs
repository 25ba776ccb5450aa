//! The JSON bodies of `/troop/guards`. A guarded change is a configuration change that the cluster rolls back
//! automatically if errors rise, or if it is not confirmed in time.

use crate::cluster::NodeId;
use serde::{Deserialize, Serialize};

/// A list of guarded changes, with the pending ones first and otherwise the newest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GuardList {
    pub data: Vec<GuardedChange>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GuardedChange {
    /// The revision of the change, which also serves as the id of the guard.
    pub revision: u64,
    pub state: GuardState,
    /// A sentence that explains the state. While the change is pending, it describes the observations so far.
    pub reason: String,
    pub actor: String,
    /// The RBAC role of the change's author. That role and `admin` may confirm or undo the change.
    #[serde(default)]
    pub role: String,
    pub comment: Option<String>,
    /// When the change was made.
    pub at: f64,
    /// For how long error rates after the change are compared with those before it.
    pub guard_seconds: Option<u64>,
    /// The time within which the change must be confirmed, or else it is rolled back.
    pub confirm_within_seconds: Option<u64>,
    /// The maximum time until the cluster decides whether to keep the change. `None` once the guard has ended.
    pub remaining_seconds: Option<u64>,
    /// Whether the cluster is still monitoring the traffic for errors. Monitoring continues for a while after a
    /// roll-out is confirmed.
    pub is_comparing: bool,
    /// The traffic of the affected routes before and after the change. `None` if the change was made without `guard`,
    /// and until the first comparison.
    pub traffic: Option<GuardTraffic>,
    /// The measures by which the traffic with the change was last compared, with those that are worse first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub measures: Vec<GuardMeasure>,
    /// The revision at which the guard ended. For an undone change, it is the revision of the rollback. For a roll-out
    /// that was kept, it is the revision of its commit.
    pub ended_revision: Option<u64>,
    /// The progress of the staged roll-out, if the change is one. A roll-out stays pending until the monitoring period
    /// after its commit has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
}

/// The progress of a staged roll-out. This type is persisted, so fields may be added but not renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rollout {
    pub stage_seconds: u64,
    /// The stages that have started. The last one is the current stage.
    pub stages: Vec<RolloutStage>,
    /// Whether the roll-out waits for a user's confirmation, because the cluster cannot tell that the change is safe or
    /// because the author requested it.
    pub needs_confirmation: bool,
    /// A warning about a risk that the staged roll-out does not protect against.
    pub warning: Option<String>,
    /// The first few entities that the roll-out writes, such as `services/orders`, followed by the number of remaining
    /// ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    /// The first few harmful findings from the preview of the change's impact on recent requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<String>,
    /// Why the change is not committed without a confirmation: the impact preview rates it as harmful, or it has caused
    /// callers to be refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objection: Option<String>,
    /// The cluster's recommendation to confirm or to undo, set while the roll-out waits for a confirmation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<Advice>,
    /// How many recent requests would match a different route, according to the impact preview. `None` if the preview
    /// cannot tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_requests: Option<u64>,
    /// The revision at which the change was committed. From then on, all nodes serve it unless it is undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed_revision: Option<u64>,
}

impl Rollout {
    pub fn ask(&mut self, advice: Advice) {
        (self.needs_confirmation, self.advice) = (true, Some(advice));
    }

    pub fn stop_asking(&mut self) {
        (self.needs_confirmation, self.advice) = (false, None);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Advice {
    /// No request has failed because of the change, and the preview predicts no harm.
    Confirm,
    #[serde(other)]
    Undo,
}

impl Advice {
    /// Returns the recommendation as a human-readable sentence.
    pub fn text(self) -> &'static str {
        match self {
            Advice::Confirm => "troop would confirm it, because it has seen no harm",
            Advice::Undo => "troop would undo it, unless you intend this effect",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutStage {
    /// The nodes that serve the change in this stage, including the nodes of earlier stages.
    pub nodes: Vec<RolloutNode>,
    /// The percentage of each node's requests, TLS handshakes and TCP sessions that get the change.
    pub percent: u8,
}

impl RolloutStage {
    /// Describes who gets the change in this stage, as in "a, b", "a and 3 more nodes" or "10 % of the requests of a".
    pub fn scope(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        let nodes = match names.len() {
            ..=3 => names.join(", "),
            count => format!("{} and {} more nodes", names[0], count - 1),
        };
        match self.percent {
            100.. => nodes,
            percent => format!("{percent} % of the requests of {nodes}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutNode {
    pub id: NodeId,
    pub name: String,
}

/// The status that a node in the current roll-out stage reports to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutReport {
    pub node: NodeId,
    /// The revision that identifies the roll-out.
    pub revision: u64,
    pub state: RolloutNodeState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutNodeState {
    Loading,
    Serving,
    /// The node could not use the change, for the given reason. It serves the committed configuration and does not
    /// retry.
    Failed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardState {
    Pending,
    /// The change is kept, because the traffic showed no harm.
    Passed,
    /// The change is kept, but there was too little traffic to tell whether errors rose.
    Inconclusive,
    /// The change is kept, because a user confirmed it.
    Confirmed,
    Undone,
    /// The change should have been rolled back, but the rollback failed and the change is still in effect.
    UndoFailed,
}

impl GuardState {
    /// Returns a human-readable name of the state.
    pub fn as_str(self) -> &'static str {
        match self {
            GuardState::Pending => "pending",
            GuardState::Passed => "passed",
            GuardState::Inconclusive => "inconclusive",
            GuardState::Confirmed => "confirmed",
            GuardState::Undone => "undone",
            GuardState::UndoFailed => "undo failed",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardTraffic {
    pub before: Responses,
    pub after: Responses,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Responses {
    pub requests: u64,
    pub status_4xx: u64,
    pub status_5xx: u64,
}

/// One row of the table by which a change is judged. This type is persisted, so fields may be added but not renamed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GuardMeasure {
    /// What happened to the counted requests, such as "got 502" or "were redirected".
    pub measure: String,
    /// Which traffic the row is about. `None` stands for all routes that depend on a changed entity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<String>,
    /// The number of requests with the change that have the measure, out of `total`.
    pub count: u64,
    pub total: u64,
    /// The rate from 0 to 1 that comparable traffic has without the change. `None` if there is no such traffic.
    pub share_without: Option<f64>,
    /// The number of further errors, whose callers get hardly anything but errors, as scanners do.
    #[serde(default)]
    pub left_out: u64,
    pub result: MeasureResult,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeasureResult {
    NotWorse,
    Worse,
    /// The measure is worse, and somebody has confirmed the change.
    Accepted,
    /// The measure may be worse, and more requests are needed to tell.
    #[serde(other)]
    Uncertain,
}

impl GuardMeasure {
    /// The headings of the texts that [`cells`](Self::cells) returns.
    pub const HEADINGS: [&str; 4] = ["Requests that", "Without", "With the change", "Result"];

    pub fn cells(&self) -> [String; 4] {
        let of_requests = self
            .requests
            .as_ref()
            .map(|requests| format!(", among {requests}"));
        let share = self.count as f64 / self.total.max(1) as f64;
        let mut with = format!("{} ({} of {})", percent(share), self.count, self.total);
        if self.left_out > 0 {
            with += &format!(
                ", and {} from callers that get hardly anything but errors",
                self.left_out
            );
        }
        let result = match self.result {
            MeasureResult::NotWorse => "not clearly worse",
            MeasureResult::Worse => "worse",
            MeasureResult::Accepted => "worse, as confirmed",
            MeasureResult::Uncertain => "may be worse",
        };
        [
            self.measure.clone() + &of_requests.unwrap_or_default(),
            self.share_without.map_or("no traffic".to_owned(), percent),
            with,
            result.to_owned(),
        ]
    }
}

/// Formats a rate from 0 to 1. A rate below a tenth gets a decimal place.
pub fn percent(share: f64) -> String {
    let decimals = usize::from(share > 0.0 && share < 0.1);
    format!("{:.decimals$} %", share * 100.0)
}
