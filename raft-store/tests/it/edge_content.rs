//! A source compares the state of an edge with its own. Two clusters stand for one before and after its disks were
//! restored: they give the same log ids to different entries.

use crate::{
    cluster::{Cluster, FIRST_EDGE, write},
    edges::catch_up,
};
use troop_raft_store::FeedError;

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_with_a_lost_change_is_found_ahead_of_level_with_and_behind_its_source() {
    let (before, after) = (Cluster::of(1).await, Cluster::of(1).await);
    write(before.store(1), 1, "lost", "1").await;
    write(before.store(1), 2, "lost", "2").await;
    let edge = before.open_edge(FIRST_EDGE).await;
    catch_up(&edge, before.store(1)).await;
    edge.stop().await;
    drop(edge);
    let edge = before.open_edge(FIRST_EDGE).await;
    let mut start = edge.follow_start().unwrap();
    for sequence in 3..7 {
        let same = before.store(1).content_marks().matches(start.content.unwrap());
        assert_eq!(same, Some(true));
        assert!(before.store(1).supply(FIRST_EDGE, &start, true).is_ok());
        write(before.store(1), sequence, "other", "1").await;
        write(after.store(1), sequence, "other", "1").await;
        let supply = |is_current| after.store(1).supply(FIRST_EDGE, &start, is_current).map(drop);
        assert!(matches!(supply(true), Err(FeedError::Diverged(_))), "{sequence}");
        assert!(matches!(supply(false), Err(FeedError::Behind(_))), "{sequence}");
    }
    // An earlier release sends no hash.
    start.content = None;
    assert!(before.store(1).supply(FIRST_EDGE, &start, true).is_ok());
    // The members that a recovery has left out do not get its edges back.
    start.last.as_mut().unwrap().term += 1_000_000;
    let refused = before.store(1).supply(FIRST_EDGE, &start, true).map(drop);
    assert!(matches!(refused, Err(FeedError::Behind(_))));
    edge.stop().await;
    before.end().await;
    after.end().await;
}
