//! Faults that end with another process in the place of the old one: restarts of all nodes or of an isolated edge,
//! damaged data, and members that return after their removal or a long absence.

use super::{
    Kind,
    nemesis::{ActiveFault, Nemesis, Repair, counted},
};
use crate::network::rules::Rules;
use rand::{RngExt as _, rngs::StdRng};
use std::time::Duration;

/// Between the restarts of two nodes, in milliseconds, so that both versions serve clients together for a while.
const RESTART_PAUSE_MS: std::ops::Range<u64> = 0..2_000;

impl Nemesis<'_> {
    fn isolate(&self, number: usize) {
        let host = |number: &usize| self.cluster.node(*number).host();
        let numbers = self.cluster.numbers();
        let others: Vec<usize> = numbers
            .iter()
            .filter(|other| **other != number)
            .map(host)
            .collect();
        self.cluster.set_links(Rules::split(&[&[host(&number)], &others]));
    }

    pub(super) async fn inject_node_fault(&mut self, fault: &mut ActiveFault, random: &mut StdRng) {
        let nodes = fault.nodes.clone();
        match fault.kind {
            Kind::RollingRestart | Kind::Upgrade => {
                let pause = Duration::from_millis(random.random_range(RESTART_PAUSE_MS));
                let upgrades = fault.kind == Kind::Upgrade;
                let restarted = self.cluster.restart_each(&nodes, upgrades, pause).await;
                fault.happened(restarted);
                // Starts those that an error left stopped.
                fault.repair = Some(Repair::Start(nodes));
            }
            Kind::LostMajority => {
                let lost = nodes.iter().filter(|number| match random.random_bool(0.5) {
                    true => self.cluster.kill(**number),
                    false => self.cluster.pause(**number),
                });
                fault.proof = counted(lost.count(), nodes.len(), "killed or paused");
                fault.repair = Some(Repair::Return(nodes));
            }
            Kind::SwapVoter => {
                fault.happened(self.cluster.swap_voter(nodes[0]).await);
            }
            Kind::NewAuthority => match self.cluster.replace_authority().await {
                Ok(old) => {
                    fault.nodes.clear();
                    fault.proof = Ok("begun".to_owned());
                    fault.repair = Some(Repair::Authority { old });
                }
                Err(error) => fault.proof = Err(format!("{error:#}")),
            },
            Kind::EdgeAlone => {
                self.isolate(nodes[0]);
                fault.happened(self.cluster.restart_alone(nodes[0]).await);
                fault.repair = Some(Repair::Reconnect);
            }
            _ => {
                let number = nodes[0];
                let host = self.cluster.node(number).host();
                let aftermath = match fault.kind {
                    Kind::BitFlip => self.cluster.flip_bit(number, random).await,
                    _ => self.cluster.return_removed(number).await,
                };
                if fault.happened(aftermath) {
                    self.cluster.discard(number);
                    fault.repair = Some(Repair::Join { host });
                } else {
                    fault.repair = Some(Repair::Start(nodes));
                }
            }
        }
    }
}
