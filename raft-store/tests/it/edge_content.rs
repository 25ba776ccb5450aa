//! A source compares the state of an edge with its own. Two clusters stand for one before and after its disks were
//! restored: they give the same log ids to different entries.

use crate::{
    cluster::{Cluster, FIRST_EDGE, write},
    edges::catch_up,
    until::until,
};
use futures_util::StreamExt;
use troop_raft_store::{
    FeedError, RaftStore,
    failpoints::{Failpoint, Timing},
};
use troop_store::{EventsError, Store, Subscription};

async fn replace(edge: &RaftStore, source: &RaftStore, parts_max: usize) -> bool {
    let parts = source
        .current_parts(edge.node_id(), &edge.fetch_request(source.node_id()).await)
        .await
        .expect("a snapshot");
    edge.replace_state(parts.take(parts_max).map(Ok).boxed())
        .await
        .is_ok()
}

/// The first has the longer log and the later term.
async fn before_and_after() -> (Cluster, Cluster) {
    let (mut before, after) = (Cluster::of(1).await, Cluster::of(1).await);
    before.stop(1).await;
    before.start(1).await;
    before.leader().await;
    for sequence in 1..9 {
        write(before.store(1), sequence, "lost", "1").await;
    }
    write(after.store(1), 1, "kept", "1").await;
    (before, after)
}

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
    // Without a hash, only the positions are compared.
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

#[tokio::test(flavor = "multi_thread")]
async fn an_edge_and_its_subscribers_go_on_from_a_replaced_state() {
    let (before, after) = before_and_after().await;
    let edge = before.open_edge(FIRST_EDGE).await;
    catch_up(&edge, before.store(1)).await;
    let former = edge.summary().unwrap();
    let mut subscription = Subscription::new(edge.clone(), former.revision);
    assert!(!replace(&edge, after.store(1), 1).await, "the source vanishes");
    assert_eq!((edge.generation(), edge.summary().unwrap()), (0, former));

    // To an earlier revision, the same one, and a later one.
    for (sequence, source) in (20..).zip([after.store(1), after.store(1), before.store(1)]) {
        let (next, ()) = tokio::join!(subscription.next(), async {
            assert!(replace(&edge, source, usize::MAX).await);
        });
        assert!(matches!(next, Err(EventsError::Compacted { .. })));
        assert_eq!(edge.summary().unwrap(), source.summary().unwrap());
        assert_eq!(edge.content_marks().latest(), source.content_marks().latest());
        subscription.skip_to(*edge.applied().borrow());
        let revision = write(source, sequence, "later", "1").await;
        catch_up(&edge, source).await;
        assert_eq!(subscription.next().await.unwrap().unwrap().upto, revision);
        assert_eq!(edge.status().stopped, None);
    }
    edge.stop().await;
    until("the stop is reported", async || edge.status().stopped).await;
    before.end().await;
    after.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_interrupted_replacement_an_edge_starts_with_one_of_the_two_states() {
    let (before, after) = before_and_after().await;
    for (id, (timing, found)) in (FIRST_EDGE..).zip([(Timing::Before, &before), (Timing::After, &after)]) {
        let edge = before.open_edge(id).await;
        catch_up(&edge, before.store(1)).await;
        let failpoint = Failpoint::Rename.error_name(timing, &before.dir(id));
        fail::cfg(&*failpoint, "return").unwrap();
        assert!(!replace(&edge, after.store(1), usize::MAX).await);
        fail::remove(&*failpoint);
        until("the stop is reported", async || edge.status().stopped).await;
        assert_eq!(edge.summary().unwrap(), before.store(1).summary().unwrap());
        drop(edge);

        let (edge, source) = (before.open_edge(id).await, found.store(1));
        assert_eq!(edge.summary().unwrap(), source.summary().unwrap());
        write(source, id, "later", "1").await;
        catch_up(&edge, source).await;
        edge.stop().await;
    }
    before.end().await;
    after.end().await;
}
