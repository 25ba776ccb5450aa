//! Clusters of real processes for tests.
//!
//! A test gets a cluster for the length of a closure. When the closure returns, stopped nodes are restarted
//! and all nodes must have the same revision, state digest and history digest. So every cluster test also
//! checks for diverged state.

use crate::{
    deadline::{DEADLINE, eventually},
    link::Link,
    node::Node,
    permits::ProcessPermits,
    wire::Request,
};
use serde_json::{Value, json};
use std::{path::PathBuf, thread, time::Duration};

/// Exit code of a node that was removed from its cluster.
const REMOVED: i32 = 4;

/// Nodes are numbered from 1 in the order in which they joined. The number is not the member id.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// Which nodes still belong to the cluster.
    is_member: Vec<bool>,
    settings: Vec<(String, String)>,
    /// Another version of the program, for new nodes.
    program: Option<PathBuf>,
    _places: ProcessPermits,
}

/// Number of voters in a cluster of `nodes` nodes. It is always odd: one more voter would not tolerate one
/// more failure.
pub fn voters_of(nodes: usize) -> usize {
    nodes - usize::from(nodes.is_multiple_of(2))
}

/// Runs a test with a cluster of `size` nodes that are all healthy.
#[track_caller]
pub fn with_cluster(size: usize, test: impl FnOnce(&mut Cluster)) {
    with_cluster_and(size, &[], test);
}

/// Like [`with_cluster`], with settings for every node. `{n}` in a value is the number of the node.
#[track_caller]
pub fn with_cluster_and(size: usize, settings: &[(&str, &str)], test: impl FnOnce(&mut Cluster)) {
    run(Cluster::create(size, settings, None), test);
}

/// Like [`with_cluster`], with nodes of another version of the program.
#[track_caller]
pub fn with_cluster_of(program: PathBuf, size: usize, test: impl FnOnce(&mut Cluster)) {
    run(Cluster::create(size, &[], Some(program)), test);
}

#[track_caller]
fn run(mut cluster: Cluster, test: impl FnOnce(&mut Cluster)) {
    test(&mut cluster);
    cluster.start_stopped();
    cluster.wait_same_state();
}

impl Cluster {
    fn create(size: usize, settings: &[(&str, &str)], program: Option<PathBuf>) -> Self {
        let permits = ProcessPermits::take(size);
        let settings: Vec<_> = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let mut first = numbered_node(1, &settings);
        first.set_program(program.clone());
        first.start();
        first.wait_healthy();
        let mut cluster = Cluster {
            nodes: vec![first],
            is_member: vec![true],
            settings,
            program,
            _places: permits,
        };
        for _ in 1..size {
            cluster.join("voter");
        }
        for n in 1..=size {
            cluster.nodes[n - 1].wait_healthy();
            cluster.wait_voters(n, voters_of(size));
        }
        cluster
    }

    /// Waits until node `n` no longer lists the member `id`.
    #[track_caller]
    pub fn wait_removed(&self, n: usize, id: u64) {
        eventually(DEADLINE, &format!("node {n} knows no member {id}"), || {
            let status = self.node(n).admin().status()?;
            let members = status["members"].as_array().expect("a list of members");
            let is_gone = members.iter().all(|member| member["id"] != id);
            is_gone.then_some(()).ok_or(status.to_string())
        });
    }

    /// Lets a node that lost its data directory join again with the same addresses and name.
    #[track_caller]
    pub fn rejoin(&mut self, n: usize) {
        let (address, token) = {
            let host = self.running().next().expect("a node is running");
            (host.addresses().peer.to_string(), token(host, &json!({})))
        };
        let node = self.node_mut(n);
        node.set_join(&address, &token);
        node.start();
        node.wait_answering();
    }

    /// Adds a node with a token from the first running node. Returns its number. The node starts as a
    /// learner.
    #[track_caller]
    pub fn join(&mut self, role: &str) -> usize {
        self.join_prepared(role, |_| ()).0
    }

    /// Like [`Cluster::join`], for a node that the others reach through a link with this round trip.
    #[track_caller]
    pub fn join_behind_link(&mut self, role: &str, round_trip_ms: u32) -> (usize, Link) {
        self.join_prepared(role, |node| {
            let link = Link::to(node.addresses().peer);
            link.delay(round_trip_ms);
            node.set("advertise", &link.address().to_string());
            link
        })
    }

    #[track_caller]
    fn join_prepared<T>(&mut self, role: &str, prepare: impl FnOnce(&mut Node) -> T) -> (usize, T) {
        let n = self.nodes.len() + 1;
        let (address, token) = {
            let host = self.running().next().expect("a node is running");
            (
                host.addresses().peer.to_string(),
                token(host, &json!({"role": role})),
            )
        };
        let mut node = numbered_node(n, &self.settings);
        node.set_program(self.program.clone());
        node.set_join(&address, &token);
        let prepared = prepare(&mut node);
        node.start();
        node.wait_answering();
        self.nodes.push(node);
        self.is_member.push(true);
        (n, prepared)
    }

    /// Restarts member `n` so that the others reach it through a link.
    #[track_caller]
    pub fn put_behind_link(&mut self, n: usize) -> Link {
        let node = self.node_mut(n);
        let (id, link) = (node.id(), Link::to(node.addresses().peer));
        let address = link.address().to_string();
        node.stop();
        node.set("advertise", &address);
        node.start();
        node.wait_healthy();
        for here in self.numbers() {
            eventually(DEADLINE, "the address of the link is known", || {
                let member = self.node(here).member(id)?;
                if member["address"] == address {
                    Ok(())
                } else {
                    Err(member.to_string())
                }
            });
        }
        link
    }

    pub fn node(&self, n: usize) -> &Node {
        &self.nodes[n - 1]
    }

    pub fn node_mut(&mut self, n: usize) -> &mut Node {
        &mut self.nodes[n - 1]
    }

    /// Numbers of the nodes that belong to the cluster.
    pub fn numbers(&self) -> Vec<usize> {
        (1..=self.nodes.len()).filter(|n| self.is_member[n - 1]).collect()
    }

    /// Numbers of the nodes that belong to the cluster, except `than`.
    pub fn others(&self, than: usize) -> Vec<usize> {
        self.numbers().into_iter().filter(|n| *n != than).collect()
    }

    fn running(&mut self) -> impl Iterator<Item = &Node> {
        let is_member = &self.is_member;
        let nodes = self.nodes.iter_mut().enumerate();
        nodes.filter_map(|(at, node)| (is_member[at] && node.is_running()).then_some(&*node))
    }

    /// Waits until all running nodes report the same one of them as the leader, and returns its number.
    #[track_caller]
    pub fn leader(&mut self) -> usize {
        eventually(DEADLINE, "all nodes report the same running leader", || {
            let mut seen = Vec::new();
            for n in self.numbers() {
                if self.node_mut(n).is_running() {
                    let status = self.node(n).admin().status()?;
                    seen.push((n, status["id"].clone(), status["leader"].clone()));
                }
            }
            let leads = |id: &Value| seen.iter().all(|(_, _, leader)| leader == id);
            let leader = seen.iter().find(|(_, id, _)| leads(id));
            leader.map(|(n, ..)| *n).ok_or(format!("{seen:?}"))
        })
    }

    /// Makes node `n` the leader.
    #[track_caller]
    pub fn make_leader(&mut self, n: usize) {
        let leader = json!({"id": self.node(n).id()});
        eventually(DEADLINE, &format!("node {n} leads"), || {
            let response = self.node(n).admin().post("/troop/leader", &leader);
            (response.status == 200 && self.leader() == n)
                .then_some(())
                .ok_or(response.text())
        });
    }

    /// Waits until node `n` names a leader that is not the member `id`.
    #[track_caller]
    pub fn wait_other_leader(&self, n: usize, id: u64) {
        eventually(
            DEADLINE,
            &format!("node {n} knows another leader than {id}"),
            || {
                let status = self.node(n).admin().status()?;
                let is_other = status["leader"].as_u64().is_some_and(|leader| leader != id);
                is_other.then_some(()).ok_or(status.to_string())
            },
        );
    }

    /// Writes nothing for longer than a leader's lease, so that only heartbeats can keep it. Writes would renew it.
    pub fn stay_idle(&self) {
        thread::sleep(Duration::from_secs(3));
    }

    /// Repeats a write through node `n` until it is accepted.
    #[track_caller]
    pub fn wait_writable(&self, n: usize, name: &str) {
        let service = Request::new("PUT", &format!("/services/{name}")).json(&json!({"host": "a.test"}));
        eventually(DEADLINE, &format!("node {n} accepts a write"), || {
            let response = self
                .node(n)
                .admin()
                .try_send(&service)
                .map_err(|error| error.to_string())?;
            (response.status == 200).then_some(()).ok_or(response.text())
        });
    }

    /// Waits until node `n` reports exactly `count` voters and a leader.
    #[track_caller]
    pub fn wait_voters(&self, n: usize, count: usize) {
        eventually(DEADLINE, &format!("node {n} sees {count} voters"), || {
            let status = self.node(n).admin().status()?;
            let members = status["members"].as_array().cloned().unwrap_or_default();
            let voters = members.iter().filter(|member| member["role"] == "voter").count();
            if voters == count && members.len() >= count && status["leader"].is_u64() {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    }

    /// Excludes node `n` from the checks at the end of the test.
    pub fn exclude(&mut self, n: usize) {
        self.is_member[n - 1] = false;
    }

    /// Waits until node `n`, which was removed, has ended for good. It is excluded from the checks at the end of the
    /// test.
    #[track_caller]
    pub fn wait_left(&mut self, n: usize) {
        self.exclude(n);
        let code = self.node_mut(n).wait_exit();
        assert_eq!(code, Some(REMOVED), "{}", self.node(n).log());
    }

    /// `kill -9` of all nodes at once, as in a power failure.
    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
    }

    /// Starts the members that are not running and waits until all are healthy.
    #[track_caller]
    pub fn start_stopped(&mut self) {
        for n in self.numbers() {
            let node = self.node_mut(n);
            if !node.is_running() {
                // Reaps a process that ended by itself.
                node.kill();
                node.start();
            }
        }
        for n in self.numbers() {
            self.node_mut(n).wait_healthy();
        }
    }

    /// Waits until all members have the same revision and digests. A member may not serve that revision yet, so a test
    /// that sends traffic next has to write with `wait=all`.
    #[track_caller]
    pub fn wait_same_state(&self) -> Value {
        eventually(DEADLINE, "all nodes hold the same state", || {
            let digests = self.numbers().into_iter().map(|n| self.node(n).admin().digest());
            let digests: Vec<Value> = digests.collect::<Result<_, _>>()?;
            let first = digests.first().cloned().unwrap_or_default();
            let complete = ["revision", "digest", "chain"]
                .iter()
                .all(|field| !first[field].is_null());
            if complete && digests.iter().all(|digest| *digest == first) {
                Ok(first)
            } else {
                Err(format!("{digests:?}"))
            }
        })
    }
}

fn numbered_node(n: usize, settings: &[(String, String)]) -> Node {
    let mut node = Node::new(&format!("node-{n}"), &[]);
    for (name, value) in settings {
        node.set(name, &value.replace("{n}", &n.to_string()));
    }
    node
}

/// Creates a join token through the Admin API. Options: `role`, `ttl_seconds`, `uses`.
#[track_caller]
pub fn token(host: &Node, options: &Value) -> String {
    // A token whose outcome is unknown does no harm: nobody has its secret.
    let response = eventually(DEADLINE, "a token is created", || {
        match host.admin().post("/troop/tokens", options) {
            response if matches!(response.status, 503 | 504) => Err(response.text()),
            response => Ok(response),
        }
    });
    let document = response.expecting(201).json();
    document["token"]
        .as_str()
        .expect("a token is a string")
        .to_owned()
}
