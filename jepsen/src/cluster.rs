//! The cluster under test: starts, kills, pauses and replaces its nodes.
//!
//! A node runs on a host (addresses, and perhaps a network namespace). A replacement gets a new number on
//! the same host. Clients find the nodes in the [`node_table`]. Every process dies with this one, also
//! when it is killed (`setpriv --pdeathsig`). That requires that the main thread starts all of them, so this
//! code runs in the main task.

pub mod content;
pub mod damage;
pub mod disk;
mod identity;
pub mod log_pipe;
mod membership;
pub mod node;
pub mod node_table;
pub mod view;

pub use node::ClusterConfig;

use crate::host::Host;
use crate::{
    conditions::{ConditionLog, NodeCondition, Role, Trouble},
    connection::{AdminRequest, NoResponse, send_once},
    network::{Network, rules::Rules},
};
use anyhow::{Context as _, Result, anyhow, bail};
use futures_util::future::join_all;
use http::Method;
use node::Node;
use node_table::{NodeEntry, NodeTable};
use serde_json::json;
use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;
use view::View;

/// How long nodes may take to become healthy after all faults ended. Far more than an election and a snapshot
/// of a test's size take.
pub const RECOVERY: Duration = Duration::from_secs(60);
/// How long a node may take to become healthy by itself after its disk was full.
const DISK_RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// A node waits up to 2.5 s for the leader before it says why it is not healthy.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// For requests that need a quorum, or whose response is large.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The role of an edge in a token.
const EDGE: &str = "edge";

pub struct Cluster {
    config: ClusterConfig,
    hosts: Vec<Host>,
    nodes: BTreeMap<usize, Node>,
    next_number: usize,
    node_table: Arc<NodeTable>,
    /// The switch between the nodes, if they have network namespaces.
    pub network: Option<Network>,
    /// Processes that ended unexpectedly, with the end of their logs.
    pub unexpected_exits: Vec<String>,
}

/// Number of voters in a cluster of `nodes` nodes. It is always odd: one more voter would not tolerate one
/// more failure.
pub fn voters_of(nodes: usize) -> usize {
    nodes - usize::from(nodes.is_multiple_of(2))
}

impl Cluster {
    /// Starts a cluster of `size` members and some edges, and waits until all are healthy.
    pub async fn create(
        config: ClusterConfig,
        size: usize,
        edges: usize,
        network: Option<Network>,
    ) -> Result<Self> {
        // One host more than nodes, for a temporary learner.
        let hosts = match &network {
            Some(network) => network.hosts(),
            None => Host::on_loopback(size + edges + 1)?,
        };
        let mut cluster = Cluster {
            config,
            hosts,
            nodes: BTreeMap::new(),
            next_number: 1,
            node_table: Arc::default(),
            network,
            unexpected_exits: Vec::new(),
        };
        cluster.add_node(0, None, false)?;
        cluster.wait_healthy(&[1]).await?;
        for host in 1..size + edges {
            let role = if host < size { "voter" } else { EDGE };
            let number = cluster.join(host, role).await?;
            cluster.wait_healthy(&[number]).await?;
        }
        cluster
            .wait_recovered(voters_of(size))
            .await
            .map_err(|reason| anyhow!(reason))?;
        Ok(cluster)
    }

    /// The program under test.
    pub fn program(&self) -> &Path {
        &self.config.program
    }

    pub fn node_table(&self) -> Arc<NodeTable> {
        Arc::clone(&self.node_table)
    }

    /// What has been done to nodes and links.
    pub fn conditions(&self) -> &ConditionLog {
        &self.config.conditions
    }

    /// Sets the faults of the links, if the nodes have network namespaces.
    pub fn set_links(&self, rules: Rules) {
        if let Some(network) = &self.network {
            self.conditions().set_links(network.set(rules));
        }
    }

    /// Numbers of all members, running or not.
    pub fn numbers(&self) -> Vec<usize> {
        self.nodes.keys().copied().collect()
    }

    pub fn node(&self, number: usize) -> &Node {
        self.nodes
            .get(&number)
            .expect("invariant: numbers come from `numbers`")
    }

    fn node_mut(&mut self, number: usize) -> &mut Node {
        self.nodes
            .get_mut(&number)
            .expect("invariant: numbers come from `numbers`")
    }

    /// Numbers of the nodes whose process runs and is not paused.
    pub fn active_nodes(&mut self) -> Vec<usize> {
        self.check_exits();
        self.nodes
            .iter()
            .filter(|(_, node)| node.is_active())
            .map(|(number, _)| *number)
            .collect()
    }

    /// Those of them that are members.
    pub fn active_members(&mut self) -> Vec<usize> {
        let mut active = self.active_nodes();
        active.retain(|number| !self.node(*number).is_edge);
        active
    }

    pub fn edges(&self) -> Vec<usize> {
        let edges = self.nodes.iter().filter(|(_, node)| node.is_edge);
        edges.map(|(number, _)| *number).collect()
    }

    /// A host without a node.
    pub fn free_host(&self) -> Option<usize> {
        (0..self.hosts.len()).find(|host| self.nodes.values().all(|node| node.host() != *host))
    }

    /// Starts a new node on a host. With an address and a token it joins, otherwise it creates a cluster.
    fn add_node(&mut self, host: usize, join: Option<(String, String)>, is_edge: bool) -> Result<usize> {
        let number = self.next_number;
        self.next_number += 1;
        let mut node = Node::new(number, host, &self.hosts[host], &self.config, join)?;
        node.is_edge = is_edge;
        let role = if is_edge { Role::Edge } else { Role::Learner };
        let condition = NodeCondition::new(host, role, self.config.staleness_max_of(host));
        self.conditions().add(number, condition);
        node.start()?;
        self.node_table.add(NodeEntry {
            number,
            host: self.hosts[host].clone(),
        });
        self.nodes.insert(number, node);
        Ok(number)
    }

    /// Adds a node through any responding member, and waits until its Admin API responds.
    pub async fn join(&mut self, host: usize, role: &str) -> Result<usize> {
        let (contact, token) = self.token(role).await?;
        let address = self.hosts[self.node(contact).host()].peer.to_string();
        let number = self.add_node(host, Some((address, token)), role == EDGE)?;
        let deadline = Instant::now() + RECOVERY;
        loop {
            if let Ok(view) = self.view(number).await {
                self.node_mut(number).set_id(view.id);
                return Ok(number);
            }
            self.check_exits();
            if Instant::now() > deadline || !self.node(number).is_active() {
                bail!(
                    "the new node {number} did not start: {}",
                    self.node(number).log_tail()
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn token(&mut self, role: &str) -> Result<(usize, String)> {
        let deadline = Instant::now() + RECOVERY;
        let mut reason = "no node is running".to_owned();
        while Instant::now() < deadline {
            for number in self.active_nodes() {
                let request = AdminRequest::new(Method::POST, "/troop/tokens").json(json!({"role": role}));
                match send_once(self.node(number).admin(), request, REQUEST_TIMEOUT).await {
                    Ok(reply) if reply.status == 201 => {
                        let token = reply.json()["token"]
                            .as_str()
                            .context("a token is a string")?
                            .to_owned();
                        return Ok((number, token));
                    }
                    Ok(reply) => reason = reply.summary(),
                    Err(no_response) => reason = no_response.to_string(),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("no join token within {RECOVERY:?}: {reason}")
    }

    /// The cluster as one node knows it, without asking the others.
    pub async fn view(&self, number: usize) -> Result<View, String> {
        let request = AdminRequest::new(Method::GET, "/troop/status?consistency=local");
        let reply = send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await;
        let reply = reply.map_err(|no_response: NoResponse| no_response.to_string())?;
        if reply.status != 200 {
            return Err(reply.summary());
        }
        View::read(&reply.json()).ok_or_else(|| format!("no status: {}", reply.summary()))
    }

    async fn views(&mut self, numbers: &[usize]) -> Vec<(usize, Result<View, String>)> {
        let views = join_all(numbers.iter().map(|number| self.view(*number))).await;
        let views: Vec<_> = numbers.iter().copied().zip(views).collect();
        for (number, view) in &views {
            if let Ok(view) = view {
                self.node_mut(*number).set_id(view.id);
            }
        }
        views
    }

    /// The leader of the highest term that any member knows, and that term.
    pub async fn leader(&mut self) -> Option<(usize, u64)> {
        let mut best: Option<(u64, u64)> = None;
        let members = self.active_members();
        for view in self
            .views(&members)
            .await
            .into_iter()
            .filter_map(|(_, view)| view.ok())
        {
            if let Some(leader) = view
                .leader
                .filter(|_| best.is_none_or(|(term, _)| view.term > term))
            {
                best = Some((view.term, leader));
            }
        }
        let (term, id) = best?;
        let found = self.nodes.iter().find(|(_, node)| node.id() == Some(id));
        found.map(|(number, _)| (*number, term))
    }

    /// Waits until these nodes report that they are healthy.
    pub async fn wait_healthy(&mut self, numbers: &[usize]) -> Result<()> {
        let deadline = Instant::now() + RECOVERY;
        let mut waiting = numbers.to_vec();
        loop {
            let healths = join_all(waiting.iter().map(|number| self.health(*number))).await;
            let mut ill = Vec::new();
            for (number, health) in waiting.into_iter().zip(healths) {
                match health {
                    Ok(()) => self.node_table.up(number),
                    Err(reason) => ill.push((number, reason)),
                }
            }
            self.check_exits();
            let lost =
                |(number, _): &&(usize, String)| Instant::now() > deadline || !self.node(*number).is_active();
            if let Some((number, reason)) = ill.iter().find(lost) {
                let log = self.node(*number).log_tail();
                bail!("node {number} is not healthy ({reason}): {log}");
            }
            if ill.is_empty() {
                return Ok(());
            }
            waiting = ill.into_iter().map(|(number, _)| number).collect();
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn health(&self, number: usize) -> Result<(), String> {
        let request = AdminRequest::new(Method::GET, "/troop/health");
        match send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await {
            Ok(reply) if reply.status == 200 => Ok(()),
            Ok(reply) => Err(reply.summary()),
            Err(no_response) => Err(no_response.to_string()),
        }
    }

    /// Waits until every node is healthy, all report the same leader, and there are `voters` voters.
    pub async fn wait_recovered(&mut self, voters: usize) -> Result<Duration, String> {
        let began = Instant::now();
        let numbers = self.numbers();
        self.wait_healthy(&numbers)
            .await
            .map_err(|error| format!("{error:#}"))?;
        loop {
            let views = self.views(&numbers).await;
            if view::all_agree(&views, voters, numbers.len()) {
                self.record_voters(&views);
                return Ok(began.elapsed());
            }
            if began.elapsed() > RECOVERY {
                return Err(format!(
                    "the cluster did not recover within {RECOVERY:?}: {views:?}"
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn record_voters(&self, views: &[(usize, Result<View, String>)]) {
        let votes = |view: &View| view.voters.contains(&view.id);
        let voters = views.iter().filter(|(_, view)| view.as_ref().is_ok_and(votes));
        let voters: Vec<usize> = voters.map(|(number, _)| *number).collect();
        self.conditions().recovered(&voters);
    }

    /// `kill -9`. Returns whether a process was running.
    pub fn kill(&mut self, number: usize) -> bool {
        self.check_exits();
        self.node_table.down(number);
        self.node_mut(number).kill()
    }

    /// Cuts the power of nodes: first the disk, so that unsynced data is lost, and after `kill_delay` the
    /// process. Returns how many were running.
    pub async fn cut_power(&mut self, numbers: &[usize], kill_delay: Duration) -> usize {
        self.check_exits();
        let mut off = Vec::new();
        for number in numbers {
            self.node_table.down(*number);
            self.node_table.power_failed(*number);
            let node = self.node_mut(*number);
            off.push(node.is_running() && node.cut_power());
        }
        sleep(kill_delay).await;
        for number in numbers {
            self.node_mut(*number).kill();
        }
        off.into_iter().filter(|off| *off).count()
    }

    /// Restores the disk and starts the node.
    pub fn restore_power(&mut self, number: usize) -> Result<()> {
        self.node_mut(number).restore_power()?;
        self.start(number)
    }

    /// Fills a node's disk until `left` bytes are free. Returns whether it worked.
    pub fn fill_disk(&mut self, number: usize, left: u64) -> bool {
        self.node_mut(number).fill_disk(left)
    }

    /// Frees the disk again. If the node does not recover, restarts it as a supervisor would.
    pub async fn empty_disk(&mut self, number: usize) -> Result<()> {
        self.node_mut(number).empty_disk();
        let request = AdminRequest::new(Method::GET, "/troop/health");
        let deadline = Instant::now() + DISK_RECOVERY_TIMEOUT;
        while Instant::now() < deadline {
            let result = send_once(self.node(number).admin(), request.clone(), STATUS_TIMEOUT).await;
            if result.is_ok_and(|reply| reply.status == 200) {
                self.conditions().end(number, Trouble::FailedWrite);
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        self.kill(number);
        self.start(number)
    }

    /// Fails unless the Admin API of a node responds, whether the node is healthy or not.
    pub async fn check_answers(&self, number: usize) -> Result<(), String> {
        let request = AdminRequest::new(Method::GET, "/troop/health");
        let result = send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await;
        result.map(drop).map_err(|error| format!("{error:?}"))
    }

    /// Whether a node reports that its store has stopped.
    pub async fn has_stopped(&self, number: usize) -> bool {
        let request = AdminRequest::new(Method::GET, "/troop/health");
        let result = send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await;
        result.is_ok_and(|reply| reply.status == 503 && reply.summary().contains("the store has stopped"))
    }

    /// Requests a leadership transfer through one node. Returns a proof that it happened.
    pub async fn transfer_leader(&self, via: usize, to: usize) -> Result<String, String> {
        let id = self.node(to).id().ok_or("the id of that node is unknown")?;
        let request = AdminRequest::new(Method::POST, "/troop/leader").json(json!({ "id": id }));
        let began = Instant::now();
        match send_once(self.node(via).admin(), request, REQUEST_TIMEOUT).await {
            Ok(reply) if reply.status == 200 && reply.json()["leader"] == id => Ok(format!(
                "node {to} leads after {} ms",
                began.elapsed().as_millis()
            )),
            Ok(reply) => Err(reply.summary()),
            Err(no_response) => Err(no_response.to_string()),
        }
    }

    /// Copies all data directories that would be deleted with their disks.
    pub fn keep_data(&self) {
        self.nodes.values().for_each(Node::keep_data);
    }

    /// Sends `SIGTERM` and waits. Returns whether the process ended by itself.
    pub async fn stop(&mut self, number: usize) -> bool {
        self.node_table.down(number);
        self.node_mut(number).terminate();
        let deadline = Instant::now() + RECOVERY / 2;
        while Instant::now() < deadline {
            if self.node_mut(number).has_exited() {
                self.conditions().begin(number, Trouble::Stopped);
                return true;
            }
            sleep(POLL_INTERVAL / 4).await;
        }
        self.node_mut(number).kill();
        false
    }

    /// Sends `SIGSTOP`. Returns whether the process is stopped.
    pub fn pause(&mut self, number: usize) -> bool {
        self.node_table.down(number);
        self.node_mut(number).pause()
    }

    /// Sends `SIGCONT`. The node counts as up only after it was waited for, like a started one.
    pub fn resume(&mut self, number: usize) {
        self.node_mut(number).resume();
    }

    /// Starts a node that was killed or stopped.
    pub fn start(&mut self, number: usize) -> Result<()> {
        self.node_mut(number).start()
    }

    /// Ends the process and removes the node from the node table.
    pub fn discard(&mut self, number: usize) {
        self.node_table.remove(number);
        self.conditions().remove(number);
        if let Some(mut node) = self.nodes.remove(&number) {
            node.kill();
            node.delete_data();
        }
    }

    /// Records processes that ended unexpectedly.
    pub fn check_exits(&mut self) {
        for (number, node) in &mut self.nodes {
            if let Some(status) = node.unexpected_exit() {
                self.node_table.down(*number);
                self.unexpected_exits.push(format!(
                    "node {number} exited unexpectedly ({status}): {}",
                    node.log_tail()
                ));
            }
        }
    }
}
