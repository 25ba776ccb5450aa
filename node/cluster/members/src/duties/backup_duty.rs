//! Chooses the node that makes the scheduled backups. That is the leader, unless it has no backup schedule or
//! destination; then it is the member with the lowest id that has both.

use crate::state::cluster::Cluster;
use troop_topics::{NodeReply, Topic};

/// The query topic that asks a node whether it is configured for scheduled backups. The reply is one byte.
pub const SCHEDULES_BACKUPS: Topic = Topic::new("schedules_backups");

/// Whether this node should make the backup that is due. Call it only on a node that is configured for scheduled
/// backups.
pub async fn is_responsible(cluster: &Cluster) -> bool {
    let me = cluster.node_id();
    match cluster.raft_status().leader {
        Some(leader) if leader == me => true,
        Some(leader) if !cluster.is_edge() => {
            substitute(&cluster.channel().ask_all(SCHEDULES_BACKUPS, ()).await, leader) == Some(me)
        }
        _ => false,
    }
}

/// Returns the node that makes the backups in place of the leader, if the leader replied that it is not configured for
/// them. A leader that does not reply gets no substitute, because it may make the backups itself.
fn substitute(replies: &[NodeReply], leader: u64) -> Option<u64> {
    let saying = |answer: bool| {
        let replies = replies
            .iter()
            .filter(move |reply| reply.payload.as_deref() == Some(&[u8::from(answer)][..]));
        replies.map(|reply| reply.node)
    };
    saying(false).find(|node| *node == leader).and(saying(true).min())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_member_steps_in_only_if_the_leader_says_that_it_makes_none() {
        for (answers, expected) in [
            ([Some(0), Some(1), Some(1)], Some(2)),
            ([Some(0), None, Some(1)], Some(3)),
            ([Some(1), Some(1), Some(1)], None),
            ([None, Some(1), Some(1)], None),
        ] {
            let reply = |(node, answer): (u64, Option<u8>)| NodeReply {
                is_refused: false,
                node,
                payload: answer.map(|answer| vec![answer].into()),
            };
            let replies: Vec<NodeReply> = (1..).zip(answers).map(reply).collect();
            assert_eq!(substitute(&replies, 1), expected, "{answers:?}");
        }
    }
}
