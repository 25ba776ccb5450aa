//! Which node makes the scheduled backups: the leader, or if it has no schedule or no place for them, the first member
//! that has both.

use crate::state::cluster::Cluster;
use troop_topics::{NodeReply, Topic};

/// Subject: whether the node is set up for scheduled backups, as one byte.
pub const SCHEDULES_BACKUPS: Topic = Topic::new("schedules_backups");

/// For a node that is set up for them, when one is due.
pub async fn is_own(cluster: &Cluster) -> bool {
    let me = cluster.node_id();
    match cluster.raft_status().leader {
        Some(leader) if leader == me => true,
        Some(leader) if !cluster.is_edge() => {
            substitute(&cluster.channel().ask_all(SCHEDULES_BACKUPS, ()).await, leader) == Some(me)
        }
        _ => false,
    }
}

/// A leader that does not reply, as one of an older version, may make them itself.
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
