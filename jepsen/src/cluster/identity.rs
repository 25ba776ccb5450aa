//! Nodes that restart: with another address or program, or from a copied data directory.

use super::{Cluster, POLL_INTERVAL, RECOVERY, damage::Aftermath, node::Node};
use crate::conditions::Trouble;
use anyhow::{Context as _, Result, bail};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::time::sleep;

impl Cluster {
    /// Gives a stopped node another peer address on its host.
    pub fn move_peer(&mut self, number: usize) -> Result<SocketAddr> {
        let host = self.node(number).host();
        let address = self.hosts[host].another_peer_address()?;
        self.hosts[host].peer = address;
        self.node_mut(number).set_peer_address(address);
        Ok(address)
    }

    /// Stops and starts nodes one after the other, with the new program if they are upgraded.
    pub async fn restart_each(
        &mut self,
        numbers: &[usize],
        upgrades: bool,
        pause: Duration,
    ) -> Result<Aftermath> {
        let mut wrong = None;
        if upgrades {
            let previous = self.config.previous.take();
            previous.context("all nodes run the new program already")?;
        }
        for number in numbers {
            if !self.stop(*number).await {
                wrong = Some(format!("node {number} did not exit after SIGTERM"));
            }
            if upgrades {
                self.node_mut(*number).upgrade();
            }
            self.start(*number)?;
            self.wait_healthy(&[*number]).await?;
            sleep(pause).await;
        }
        let how = if upgrades { "with the new program" } else { "" };
        let what = format!("{} nodes restarted {how}", numbers.len());
        Ok(Aftermath {
            what: what.trim_end().to_owned(),
            wrong,
        })
    }

    /// Kills these nodes, copies their data directories aside, and starts them.
    pub fn save_disks(&mut self, numbers: &[usize]) -> Result<()> {
        self.while_down(numbers, Node::save_data)
    }

    /// Kills these nodes, and starts them with those copies. They go back, as after a power failure.
    pub fn restore_disks(&mut self, numbers: &[usize]) -> Result<()> {
        self.while_down(numbers, Node::restore_data)?;
        for number in numbers {
            self.node_table.power_failed(*number);
        }
        Ok(())
    }

    /// All are down together, so that their disks are of one moment.
    fn while_down(&mut self, numbers: &[usize], action: fn(&Node) -> Result<()>) -> Result<()> {
        for number in numbers {
            self.kill(*number);
        }
        numbers.iter().try_for_each(|number| action(self.node(*number)))?;
        numbers.iter().try_for_each(|number| self.start(*number))
    }

    /// Copies the data directory of a stopped node, restarts the node, and starts the copy on a free host.
    /// The copy must exit by itself.
    pub async fn start_copy(&mut self, number: usize) -> Result<Aftermath> {
        let host = self.free_host().context("no host is free")?;
        if !self.kill(number) {
            bail!("its process was not running");
        }
        let copy_number = self.next_number;
        self.next_number += 1;
        let mut copy = Node::new(copy_number, host, &self.hosts[host], &self.config, None)?;
        copy.copy_data_of(self.node(number))?;
        let is_edge = self.node(number).is_edge;
        if is_edge {
            self.conditions().begin(number, Trouble::Cloned);
        }
        self.start(number)?;
        self.wait_healthy(&[number]).await?;
        if is_edge {
            // While the edge changes its source, `wait=all` has only the reports of the copy.
            self.node_table.down(number);
        }
        copy.start()?;
        copy.expect_exit();
        let deadline = Instant::now() + RECOVERY;
        let mut has_exited = copy.has_exited();
        while !has_exited && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            has_exited = copy.has_exited();
        }
        let log = copy.log_tail();
        // The copy of an edge has served, and logs more while it drains.
        let whole_log = std::fs::read(copy.log_path())?;
        copy.kill();
        copy.delete_data();
        let wrong = if !has_exited {
            Some(format!("a copy of node {number} did not exit: {log}"))
        } else if !String::from_utf8_lossy(&whole_log).contains("copy of its data directory") {
            Some(format!(
                "a copy of node {number} exited for another reason: {log}"
            ))
        } else {
            None
        };
        Ok(Aftermath {
            what: format!("copy {copy_number} of node {number} was started"),
            wrong,
        })
    }
}
