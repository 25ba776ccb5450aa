//! The conditions at one time, and what follows from them: who must work, and who cannot.

use crate::{
    history::Nanos,
    network::rules::{LinkQuality, ROUND_TRIP_MAX, Rules},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// It has no process.
    Down,
    /// Its process has not responded yet.
    Starting,
    /// It was told to stop, or its power is failing.
    Stopping,
    /// Its last process exited after it was told to stop. An edge leaves the list then, if it reaches a quorum.
    Stopped,
    Paused,
    /// It is being removed or replaced.
    Leaving,
    /// A copy of this edge may run, and report in its name.
    Cloned,
    SlowDisk,
    HungDisk,
    LowDisk,
    FullDisk,
    FailedSync,
    FailedWrite,
    /// By up to an hour. The only trouble with which a node counts as working.
    ShiftedClock,
    /// By days, so that certificates may seem invalid.
    WrongClock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Voter,
    Learner,
    Edge,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    pub host: usize,
    pub role: Role,
    /// Its `ready_max_staleness`.
    pub staleness_max: Option<Duration>,
    /// When its last process was started; 0 if before the clients.
    pub started: Nanos,
    pub troubles: BTreeSet<Trouble>,
}

impl NodeCondition {
    pub fn new(host: usize, role: Role, staleness_max: Option<Duration>) -> Self {
        NodeCondition {
            host,
            role,
            staleness_max,
            started: 0,
            troubles: BTreeSet::new(),
        }
    }

    pub fn has(&self, trouble: Trouble) -> bool {
        self.troubles.contains(&trouble)
    }

    pub fn works(&self) -> bool {
        self.troubles
            .iter()
            .all(|trouble| *trouble == Trouble::ShiftedClock)
    }

    /// Whether it certainly sends nothing.
    pub fn is_silent(&self) -> bool {
        self.has(Trouble::Down) || self.has(Trouble::Paused)
    }

    /// Whether its process runs and is meant to go on.
    pub fn runs(&self) -> bool {
        let changes = [Trouble::Starting, Trouble::Stopping, Trouble::Leaving];
        !self.is_silent() && !changes.into_iter().any(|trouble| self.has(trouble))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conditions {
    /// By number.
    pub nodes: BTreeMap<usize, NodeCondition>,
    /// The links with a fault. The others are good.
    pub links: Arc<Rules>,
}

impl Conditions {
    pub fn has_fault(&self) -> bool {
        !self.links.is_empty() || self.nodes.values().any(|node| !node.troubles.is_empty())
    }

    /// The working voters that belong to a majority of working voters with good links between all of them. If there is
    /// none, the cluster may still work, but nothing requires it.
    pub fn connected_majority(&self) -> BTreeSet<usize> {
        let working: Vec<usize> = self.voters().filter(|voter| self.nodes[voter].works()).collect();
        let subset = |bits: u32| -> Vec<usize> {
            let chosen = working.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, voter)| *voter).collect()
        };
        let is_connected = |voters: &Vec<usize>| {
            let reaches_all = |one: &usize| voters.iter().all(|other| self.is_good(*one, *other));
            voters.len() >= self.majority() && voters.iter().all(reaches_all)
        };
        (0..1 << working.len())
            .map(subset)
            .filter(is_connected)
            .flatten()
            .collect()
    }

    /// The nodes that must take part in the cluster: there is a connected majority, they work, and they have a good
    /// link to whichever voter leads.
    pub fn connected_nodes(&self) -> BTreeSet<usize> {
        if self.connected_majority().is_empty() {
            return BTreeSet::new();
        }
        let leaders = self.possible_leaders();
        let reaches_leader = |number: &usize| leaders.iter().all(|leader| self.is_good(*number, *leader));
        let working = self.nodes.iter().filter(|(_, node)| node.works());
        working
            .map(|(number, _)| *number)
            .filter(reaches_leader)
            .collect()
    }

    /// The voters that can exchange messages with a majority, however badly.
    pub fn possible_leaders(&self) -> Vec<usize> {
        let running = || self.voters().filter(|voter| !self.nodes[voter].is_silent());
        let reached = |one: usize| running().filter(|other| !self.is_cut(one, *other)).count();
        running()
            .filter(|voter| reached(*voter) >= self.majority())
            .collect()
    }

    /// Whether one of the two directions carries nothing.
    pub fn is_cut(&self, one: usize, other: usize) -> bool {
        self.both_ways(one, other).contains(&LinkQuality::CUT)
    }

    /// Whether troop promises to work over this link.
    pub fn is_good(&self, one: usize, other: usize) -> bool {
        let links = self.both_ways(one, other);
        let longest: Duration = links.iter().map(|link| link.delay + link.jitter).sum();
        let carries_all = |link: &LinkQuality| link.loss == 0.0 && link.bits_per_second.is_none();
        longest <= ROUND_TRIP_MAX && links.iter().all(carries_all)
    }

    /// The shortest round trip that a fault leaves a link; zero without a fault.
    pub fn round_trip(&self, one: usize, other: usize) -> Duration {
        self.both_ways(one, other).iter().map(|link| link.delay).sum()
    }

    /// The faults, in a few words.
    pub fn summary(&self) -> String {
        let troubled = self.nodes.iter().filter(|(_, node)| !node.troubles.is_empty());
        let mut parts: Vec<String> = troubled
            .map(|(number, node)| format!("node {number} {:?}", node.troubles))
            .collect();
        if !self.links.is_empty() {
            parts.push("a fault of links".to_owned());
        }
        if parts.is_empty() {
            "no fault".to_owned()
        } else {
            parts.join(", ")
        }
    }

    fn both_ways(&self, one: usize, other: usize) -> [LinkQuality; 2] {
        let (one, other) = (self.nodes[&one].host, self.nodes[&other].host);
        [(one, other), (other, one)].map(|(from, to)| self.links.link(from, to).unwrap_or_default())
    }

    fn voters(&self) -> impl Iterator<Item = usize> + '_ {
        let voters = self.nodes.iter().filter(|(_, node)| node.role == Role::Voter);
        voters.map(|(number, _)| *number)
    }

    fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }
}

#[cfg(test)]
impl Conditions {
    /// Voters 1, 2 and 3 and the edge 4, each on the host with its number. Node 3 has no limit for staleness.
    pub(crate) fn example() -> Self {
        let node = |number: usize| {
            let role = if number == 4 { Role::Edge } else { Role::Voter };
            let staleness_max = (number != 3).then_some(Duration::from_secs(5));
            (number, NodeCondition::new(number, role, staleness_max))
        };
        Conditions {
            nodes: (1..=4).map(node).collect(),
            links: Arc::default(),
        }
    }

    pub(crate) fn with(mut self, number: usize, trouble: Trouble) -> Self {
        self.nodes.get_mut(&number).unwrap().troubles.insert(trouble);
        self
    }

    pub(crate) fn with_links(mut self, links: Rules) -> Self {
        self.links = Arc::new(links);
        self
    }

    pub(crate) fn with_start(mut self, number: usize, started: Nanos) -> Self {
        self.nodes.get_mut(&number).unwrap().started = started;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(conditions: Conditions, majority: &[usize], connected: &[usize]) {
        assert_eq!(Vec::from_iter(conditions.connected_majority()), majority);
        assert_eq!(Vec::from_iter(conditions.connected_nodes()), connected);
    }

    #[test]
    fn a_majority_needs_working_nodes() {
        let all = Conditions::example;
        check(all(), &[1, 2, 3], &[1, 2, 3, 4]);
        check(all().with(1, Trouble::ShiftedClock), &[1, 2, 3], &[1, 2, 3, 4]);
        check(all().with(1, Trouble::HungDisk), &[2, 3], &[2, 3, 4]);
        check(all().with(1, Trouble::HungDisk).with(2, Trouble::Down), &[], &[]);
        check(
            all().with(4, Trouble::Down).with(2, Trouble::Down),
            &[1, 3],
            &[1, 3],
        );
    }

    #[test]
    fn a_node_is_connected_if_it_reaches_whoever_may_lead() {
        let with = |links| Conditions::example().with_links(links);
        let far = |ms| {
            Rules::around(
                1,
                &[2, 3, 4],
                LinkQuality::with_round_trip(Duration::from_millis(ms)),
            )
        };
        check(with(Rules::split(&[&[1], &[2, 3, 4]])), &[2, 3], &[2, 3, 4]);
        check(with(Rules::split(&[&[1, 4], &[2, 3]])), &[2, 3], &[2, 3]);
        check(with(Rules::mute(1, &[2, 3, 4])), &[2, 3], &[2, 3, 4]);
        check(with(Rules::split(&[&[1], &[2]])), &[1, 2, 3], &[3, 4]);
        check(with(Rules::split(&[&[1], &[2], &[3]])), &[], &[]);
        check(with(far(300)), &[1, 2, 3], &[1, 2, 3, 4]);
        check(with(far(400)), &[2, 3], &[]);
    }
}
