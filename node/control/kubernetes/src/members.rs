//! What members find out about each other's access to Kubernetes, and what a leader does about it.

use futures_util::future::join_all;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use troop_catalog::Conditions;
use troop_cluster::{cluster::Cluster, flavor_check::FLAVOR, leadership::Leadership, writer::WRITE_DEADLINE};
use troop_endpoints::Supply;
use troop_store::{Outcome, read};
use troop_topics::Topic;
use troop_writer::{ConfigStore, managed};

/// Subject: the node's [`Access`], as one byte.
pub const KUBERNETES_ACCESS: Topic = Topic::new("kubernetes_access");

pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Checks in a row. When the API server returns, members find it up to 5 s apart, which is no reason for an election.
const CHECKS_BEFORE_TRANSFER: u32 = 3;
/// Each attempt may stop writes for an election.
const TRANSFER_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// `kubernetes = off`
    Off = 0,
    Failing = 1,
    Watching = 2,
}

impl Access {
    /// Of a member with `kubernetes = on`. Its watch of endpoints tells, because all members have one.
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

/// The other members that respond and have the setting off.
pub async fn without_setting(cluster: &Cluster) -> Vec<u64> {
    let ask = |node| async move { is_off(cluster, node).await.then_some(node) };
    let found = join_all(cluster.others().into_iter().map(ask)).await;
    found.into_iter().flatten().collect()
}

async fn is_off(cluster: &Cluster, node: u64) -> bool {
    let ask = |topic: Topic| cluster.channel().ask(node, topic, ());
    match ask(KUBERNETES_ACCESS).await {
        Ok(reply) => Access::Off.is(Some(&reply[..])),
        // An older version knows only the other question. A node that has just finished its start knows both by now.
        Err(_) => ask(FLAVOR).await.is_ok() && ask(KUBERNETES_ACCESS).await.is_err(),
    }
}

/// The controller runs in the leader, so a leader that alone cannot watch the API server gives way to a member that can.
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
        // A learner is refused at once.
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

/// When all members have the setting off, what the controller has written stays, and becomes editable.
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
            managed::release().into(),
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
