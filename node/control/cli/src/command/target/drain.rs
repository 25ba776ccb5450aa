//! Says which requests a drained target still gets, and waits until it is idle. A target counts as idle only if every node has
//! reported that it has no open request, and that none has begun for a while.

use std::thread;
use std::time::{Duration, Instant};

use troop_api_types::cluster::{ClusterStatus, MemberRole};
use troop_api_types::targets::{TargetRequests, TargetState, TargetWithHealth};
use troop_stdx::{counted, escaped};
use troop_web::query::encoded;

use crate::args::Target;
use crate::command::change::Changer;
use crate::error::CommandError;

/// Each reading asks all members.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// This covers a node that applies the new weight a moment after the others.
const IDLE_FOR: Duration = Duration::from_secs(1);
/// A sticky client sends its next request when its user clicks again.
const STICKY_IDLE_FOR: Duration = Duration::from_secs(60);

pub(super) struct Drained<'a> {
    pub(super) upstream: &'a str,
    pub(super) address: &'a str,
    pub(super) is_sticky: bool,
}

struct Reading {
    /// The requests of each member, or `None` for one that has not reported any.
    nodes: Vec<Option<TargetRequests>>,
    /// Whether some node still gives the target a weight.
    is_in_rotation: bool,
}

impl Drained<'_> {
    pub(super) fn describe(&self, changer: &mut Changer<'_>) -> Result<(), CommandError> {
        if changer.may_be_pending() {
            return Ok(());
        }
        let reading = self.read(changer.target).ok();
        let mut lines = vec![self.future(reading.as_ref()).to_owned()];
        let open = reading.as_ref().map_or(0, Reading::open);
        lines.extend((open > 0).then(|| format!("It has {}.", counted(open, "open request"))));
        if open > 0 || self.is_sticky {
            let command = format!("troop target drain {} {} --wait", self.upstream, self.address);
            lines.push(format!("To wait until it is idle: {}", escaped(&command)));
        }
        changer.explain(&lines)
    }

    fn future(&self, reading: Option<&Reading>) -> &'static str {
        match reading {
            Some(reading) if reading.is_in_rotation => {
                "It still gets new requests, because the weights of its SRV records replace its own. Remove it instead."
            }
            _ if self.is_sticky => {
                "It gets no new clients, but the clients that have its cookie keep coming. Removing the target moves them."
            }
            _ => "It gets no new requests.",
        }
    }

    pub(super) fn wait(
        &self,
        idle_for: Option<Duration>,
        changer: &mut Changer<'_>,
    ) -> Result<(), CommandError> {
        let target = changer.target;
        let idle_for = idle_for.unwrap_or(if self.is_sticky { STICKY_IDLE_FOR } else { IDLE_FOR });
        let (began, mut last) = (Instant::now(), self.read(target)?);
        changer.explain(&[self.future(Some(&last)).to_owned()])?;
        let mut idle_since = began;
        while !last.is_idle() || idle_since.elapsed() < idle_for {
            if idle_since.duration_since(began) >= target.timeout {
                return Err(CommandError::Unfinished(format!(
                    "the target is drained, but {}",
                    last.obstacle()
                )));
            }
            thread::sleep(POLL_INTERVAL);
            let reading = self.read(target)?;
            if !reading.is_idle() || reading.nodes != last.nodes {
                idle_since = Instant::now();
            }
            last = reading;
        }
        let status: ClusterStatus = match target.get_if_visible("/troop/status")? {
            Some(document) => target.parse(&document)?,
            None => ClusterStatus::default(),
        };
        let edges = status
            .members
            .iter()
            .filter(|member| member.role == MemberRole::Edge)
            .count() as u64;
        if edges > 0 {
            return Err(CommandError::Unfinished(format!(
                "the target is idle on the voters and learners, but the open requests of {} are unknown",
                counted(edges, "edge node")
            )));
        }
        changer.explain(&["It is idle.".to_owned()])
    }

    fn read(&self, target: &Target) -> Result<Reading, CommandError> {
        let rows = target.all(&format!("/upstreams/{}/health?cluster=1", encoded(self.upstream)))?;
        let row = rows.iter().find(|row| row["target"] == self.address);
        let row = row
            .ok_or_else(|| CommandError::Inapplicable("the target has been removed meanwhile".to_owned()))?;
        let health: TargetWithHealth = target.parse(row)?;
        let (nodes, conditions) = (&health.cluster.nodes, &health.cluster.conditions);
        let mut addresses = row["data"]["addresses"].as_array().into_iter().flatten();
        Ok(Reading {
            nodes: nodes
                .keys()
                .map(|id| {
                    conditions
                        .get(id)
                        .filter(|one| one.state == TargetState::Drained)?
                        .requests
                })
                .collect(),
            is_in_rotation: health.weight == 0 && addresses.any(|address| address["weight"] != 0),
        })
    }
}

impl Reading {
    fn open(&self) -> u64 {
        self.nodes
            .iter()
            .flatten()
            .map(|requests| u64::from(requests.open))
            .sum()
    }

    fn is_complete(&self) -> bool {
        !self.nodes.is_empty() && self.nodes.iter().all(Option::is_some)
    }

    fn is_idle(&self) -> bool {
        self.is_complete() && self.open() == 0
    }

    fn obstacle(&self) -> String {
        match self.open() {
            0 if !self.is_complete() => "a node has not reported that it is drained and idle".to_owned(),
            0 => "it still gets requests".to_owned(),
            open => format!("it still has {}", counted(open, "open request")),
        }
    }
}
