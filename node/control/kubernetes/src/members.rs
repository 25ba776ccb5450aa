//! Lets members query each other's access to the Kubernetes API server. Based on the replies, the leader delays the
//! controller's start, transfers leadership, or releases the managed entities.

use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use troop_catalog::Conditions;
use troop_cluster::{cluster::Cluster, leadership::Leadership, writer::WRITE_DEADLINE};
use troop_endpoints::Supply;
use troop_store::{Outcome, read};
use troop_topics::Topic;
use troop_writer::{ConfigStore, managed};

/// The query topic that asks a node for its [`Access`]. The reply is one byte.
pub const KUBERNETES_ACCESS: Topic = Topic::new("kubernetes_access");

pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How many consecutive checks must find a better member before leadership is transferred. After an API server outage,
/// members reconnect up to 5 s apart, and that should not cause an election.
const CHECKS_BEFORE_TRANSFER: u32 = 3;
/// The pause after an attempt to transfer leadership. Each attempt may block writes for the duration of an election.
const TRANSFER_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The node has the setting `kubernetes = off`.
    Off = 0,
    Failing = 1,
    Watching = 2,
}

impl Access {
    /// Returns the access of this node, which must have `kubernetes = on`. It is derived from the state of the endpoint
    /// watch, because every member runs that watch.
    pub fn of(cluster: &Cluster) -> Self {
        match cluster.endpoints().state().supply {
            Supply::Watch => Access::Watching,
            Supply::Relay(_) | Supply::None => Access::Failing,
        }
    }

    fn is(self, reply: Option<&[u8]>) -> bool {
        reply == Some(&[self as u8][..])
    }
}

/// Returns the ids of the other members that respond and have `kubernetes = off`.
pub async fn without_setting(cluster: &Cluster) -> Vec<u64> {
    let ask = |node| async move { is_off(cluster, node).await.then_some(node) };
    let found = join_all(cluster.others().into_iter().map(ask)).await;
    found.into_iter().flatten().collect()
}

async fn is_off(cluster: &Cluster, node: u64) -> bool {
    let reply = cluster.channel().ask(node, KUBERNETES_ACCESS, ()).await;
    Access::Off.is(reply.as_deref().ok())
}

/// Transfers leadership if this node is the leader and cannot watch the API server while another member can. The
/// controller runs only on the leader, so it would otherwise be stuck.
pub async fn follow_access(cluster: Arc<Cluster>) {
    let mut checks = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut watching = Vec::new();
        if is_leader(&cluster) && Access::of(&cluster) == Access::Failing {
            let replies = cluster.channel().ask_all(KUBERNETES_ACCESS, ()).await.into_iter();
            let replies = replies.filter(|reply| Access::Watching.is(reply.payload.as_deref()));
            watching.extend(replies.map(|reply| reply.node));
        }
        checks = if watching.is_empty() { 0 } else { checks + 1 };
        if checks < CHECKS_BEFORE_TRANSFER {
            continue;
        }
        // Learners need not be filtered out, because a transfer to a learner fails immediately.
        for node in watching {
            if is_leader(&cluster) && Leadership(&cluster).transfer(Some(node)).await.is_ok() {
                tracing::warn!(
                    node,
                    "leadership transferred: this node cannot watch the Kubernetes API server"
                );
            }
        }
        checks = 0;
        sleep(TRANSFER_PAUSE).await;
    }
}

/// Releases the controller's entities once all members have `kubernetes = off`. They stay in the store and become
/// editable through the Admin API.
pub async fn release_entities(cluster: Arc<Cluster>, store: Arc<ConfigStore>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if !is_leader(&cluster) || !read(&*store, managed::has_controller).unwrap_or_default() {
            continue;
        }
        let replies = cluster.channel().ask_all(KUBERNETES_ACCESS, ()).await;
        if !replies
            .iter()
            .all(|reply| Access::Off.is(reply.payload.as_deref()))
        {
            continue;
        }
        let releasing = store.write_rows(
            "troop",
            Conditions::default(),
            vec![managed::release()],
            WRITE_DEADLINE,
        );
        if let Ok(Outcome::Applied(_)) = releasing.await {
            tracing::warn!(
                "no member has kubernetes = on; the entities of the controller are ordinary ones now"
            );
        }
    }
}

fn is_leader(cluster: &Cluster) -> bool {
    cluster.raft_status().leader == Some(cluster.node_id())
}
