//! The conditions of a run over time. A phase lasts from one change to the next.

use super::state::{Conditions, NodeCondition, Role, Trouble};
use crate::{
    history::{Nanos, recorder::Clock},
    network::rules::Rules,
};
use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Changes of nodes that it does not know are ignored: copies of a data directory, and nodes that are gone.
#[derive(Clone, Debug, Default)]
pub struct ConditionLog(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Until there is one, the time is 0.
    clock: Option<Clock>,
    current: Conditions,
    since: Nanos,
    past: Vec<Phase>,
}

#[derive(Clone, Debug)]
pub struct Phase {
    pub span: Range<Nanos>,
    pub conditions: Conditions,
}

/// In order and without gaps.
#[derive(Clone, Debug)]
pub struct Phases(pub Vec<Phase>);

impl ConditionLog {
    /// The clients begin, with a cluster that is healthy.
    pub fn start(&self, clock: Clock) {
        let mut state = self.lock();
        state.clock = Some(clock);
        state
            .current
            .nodes
            .values_mut()
            .for_each(|node| node.troubles.clear());
    }

    pub fn add(&self, number: usize, node: NodeCondition) {
        self.change(|conditions, _| drop(conditions.nodes.insert(number, node)));
    }

    pub fn remove(&self, number: usize) {
        self.change(|conditions, _| drop(conditions.nodes.remove(&number)));
    }

    pub fn set_links(&self, links: Arc<Rules>) {
        self.change(|conditions, _| conditions.links = links);
    }

    pub fn begin(&self, number: usize, trouble: Trouble) {
        self.change_node(number, |node, _| node.troubles.extend([trouble]));
    }

    pub fn end(&self, number: usize, trouble: Trouble) {
        self.change_node(number, |node, _| node.troubles.retain(|other| *other != trouble));
    }

    pub fn has(&self, number: usize, trouble: Trouble) -> bool {
        self.node(number).is_some_and(|node| node.has(trouble))
    }

    pub fn node(&self, number: usize) -> Option<NodeCondition> {
        self.lock().current.nodes.get(&number).cloned()
    }

    /// Must be called before the process can respond.
    pub fn process_starts(&self, number: usize) {
        self.replace_process(number, Trouble::Starting);
    }

    pub fn process_ends(&self, number: usize) {
        self.replace_process(number, Trouble::Down);
    }

    /// The node has responded to a request that was sent at this time.
    pub fn responded(&self, number: usize, asked: Nanos) {
        if self.has(number, Trouble::Starting) {
            self.change_node(number, |node, _| {
                if node.started <= asked {
                    node.troubles.remove(&Trouble::Starting);
                }
            });
        }
    }

    /// All nodes are healthy, and agree on these voters.
    pub fn recovered(&self, voters: &[usize]) {
        self.change(|conditions, _| {
            for (number, node) in &mut conditions.nodes {
                node.troubles.clear();
                if node.role != Role::Edge {
                    node.role = if voters.contains(number) {
                        Role::Voter
                    } else {
                        Role::Learner
                    };
                }
            }
        });
    }

    /// Since when nothing has changed.
    pub fn unchanged_since(&self) -> Nanos {
        self.lock().since
    }

    /// All phases up to a time.
    pub fn phases(&self, until: Nanos) -> Phases {
        let state = self.lock();
        let mut phases = state.past.clone();
        phases.push(Phase {
            span: state.since..until,
            conditions: state.current.clone(),
        });
        phases.retain_mut(|phase| {
            phase.span.end = phase.span.end.min(until);
            !phase.span.is_empty()
        });
        Phases(phases)
    }

    /// What is wrong with disk and clock outlasts a process.
    fn replace_process(&self, number: usize, state: Trouble) {
        use Trouble::{Down, FailedSync, FailedWrite, Paused, Starting, Stopped, Stopping};
        self.change_node(number, |node, now| {
            let of_process = [Down, Starting, Stopping, Stopped, Paused, FailedSync, FailedWrite];
            node.troubles.retain(|trouble| !of_process.contains(trouble));
            node.troubles.insert(state);
            if state == Starting {
                node.started = now;
            }
        });
    }

    fn change_node(&self, number: usize, change: impl FnOnce(&mut NodeCondition, Nanos)) {
        self.change(|conditions, now| {
            if let Some(node) = conditions.nodes.get_mut(&number) {
                change(node, now);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut Conditions, Nanos)) {
        let mut state = self.lock();
        let now = state.clock.map_or(0, |clock| clock.now());
        let conditions = state.current.clone();
        change(&mut state.current, now);
        if state.current != conditions {
            let span = std::mem::replace(&mut state.since, now)..now;
            state.past.push(Phase { span, conditions });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Phases {
    pub fn at(&self, time: Nanos) -> Option<&Phase> {
        let phase = self.0.get(self.0.partition_point(|phase| phase.span.end <= time));
        phase.filter(|phase| phase.span.contains(&time))
    }

    /// The node, if one process of it has existed during all this time.
    pub fn same_process(&self, number: usize, span: Range<Nanos>) -> Option<&NodeCondition> {
        let node = |time| self.at(time)?.conditions.nodes.get(&number);
        let (first, last) = (node(span.start)?, node(span.end)?);
        (first.started == last.started).then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_begins_a_phase_and_a_disk_stays_hung_over_a_restart() {
        let (log, clock) = (ConditionLog::default(), Clock::start());
        let tick = || std::thread::sleep(std::time::Duration::from_millis(1));
        log.add(1, NodeCondition::new(0, Role::Voter, None));
        log.start(clock);
        let steps: [&dyn Fn(); 7] = [
            &|| log.begin(1, Trouble::HungDisk),
            &|| log.begin(1, Trouble::HungDisk),
            &|| log.begin(9, Trouble::Paused),
            &|| log.process_ends(1),
            &|| log.process_starts(1),
            // The response of the earlier process.
            &|| log.responded(1, 0),
            &|| log.responded(1, clock.now()),
        ];
        for step in steps {
            tick();
            step();
        }
        tick();
        let end = clock.now();
        let phases = log.phases(end);
        let summaries: Vec<String> = phases.0.iter().map(|phase| phase.conditions.summary()).collect();
        let hung = "node 1 {HungDisk}";
        let expected = [
            "no fault",
            hung,
            "node 1 {Down, HungDisk}",
            "node 1 {Starting, HungDisk}",
            hung,
        ];
        assert_eq!(summaries, expected);
        assert!(phases.same_process(1, 0..phases.0[1].span.start).is_some());
        assert!(phases.same_process(1, 0..end - 1).is_none());
    }
}
