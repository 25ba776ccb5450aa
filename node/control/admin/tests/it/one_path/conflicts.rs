//! Changes that have no entity in common do not conflict. A document for the whole configuration has every entity in
//! common with any other change.
//!
//! The oracle is the same change on a copy of the cluster that nobody else writes to. On the cluster itself, a write of
//! others overtakes every proposal.

use super::{
    changes::{Change, Edit, Way, change, edit, id, pick, populated},
    cluster::{Cluster, Records},
    for_seeds,
};
use rand::{RngExt as _, rngs::StdRng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use troop_store::Txn;

const CASES: u64 = 25;
const STEPS: usize = 8;
/// More than any change is proposed before it gives up.
const OTHER_WRITES: usize = 600;

#[tokio::test(start_paused = true)]
async fn changes_that_have_no_entity_in_common_do_not_conflict() {
    let (mut seen, others) = (BTreeMap::<(Way, bool), u32>::new(), writes_of_others().await);
    for_seeds(CASES, async |random| {
        let cluster = populated(random, u32::MAX).await;
        let mut others = others.iter().cloned();
        for _ in 0..STEPS {
            let is_large = random.random_ratio(1, 16);
            let change = match is_large {
                true => large_change(&cluster, random).await,
                false => small_change(&cluster, random).await,
            };
            let (quiet, before) = (cluster.copy(cluster.log_len()), cluster.revision());
            let expected = change.send(&quiet).await;
            let left = others.len();
            *cluster.store.overtaking.lock().unwrap() = others.clone().map(|txn| vec![txn]).collect();
            let reply = change.send(&cluster).await;
            let used = left - std::mem::take(&mut *cluster.store.overtaking.lock().unwrap()).len();
            others.by_ref().take(used).for_each(drop);
            let case = format!("{:?} {} {}", change.way, change.role, change.request);
            assert_eq!(
                (reply.status, reply.message()),
                (expected.status, expected.message()),
                "{case}"
            );
            assert!(
                own_writes(&cluster, before) == own_writes(&quiet, before),
                "{case}"
            );
            *seen.entry((change.way, is_large)).or_default() += u32::from(reply.status < 300 && used > 0);
            if is_large {
                break;
            }
        }
    })
    .await;
    println!("{seen:?}");
    for way in [
        Way::Endpoint,
        Way::Batch,
        Way::Document,
        Way::ChangeSet,
        Way::Rollback,
    ] {
        assert!(seen[&(way, false)] >= 2, "{way:?}: {seen:?}");
    }
    assert!(
        seen.iter().any(|((_, is_large), made)| *is_large && *made > 0),
        "{seen:?}"
    );
}

/// New consumers, and services with a protected plugin, all of a third team. Their guards hold in any state.
async fn writes_of_others() -> Vec<Txn> {
    let cluster = Cluster::new(u32::MAX);
    for number in 0..OTHER_WRITES / 3 {
        let (name, tags) = (format!("other-{number}"), ["others"]);
        cluster
            .must(
                "admin",
                "POST /consumers",
                json!({"username": name, "tags": tags}),
            )
            .await;
        let service = json!({"name": name, "host": "other.test", "tags": tags});
        cluster.must("admin", "POST /services", service).await;
        let request = format!("POST /services/{name}/plugins");
        cluster
            .must("admin", &request, json!({"name": "key-auth", "tags": tags}))
            .await;
    }
    let mut log = cluster.log_after(0);
    // The revision of a service differs from one cluster to the next.
    log.iter_mut().for_each(|txn| txn.guards.clear());
    log
}

async fn small_change(cluster: &Cluster, random: &mut StdRng) -> Change {
    let role = pick(random, &["admin", "a", "a"]);
    let query = pick(random, &["", "", "", "confirm_within=1h"]);
    loop {
        let mut change = change(cluster, random, role, query).await;
        match (role, change.way) {
            ("admin", Way::Document) => continue,
            ("admin", Way::ChangeSet) => change.body["selection"] = selection(random),
            (_, Way::Rollback) => {
                let (request, body) = edit(random, None).request();
                change.body = json!({"to": cluster.revision()});
                cluster.send("admin", &request, &body).await;
            }
            _ => {}
        }
        return change;
    }
}

/// A change that needs several entries of the log.
async fn large_change(cluster: &Cluster, random: &mut StdRng) -> Change {
    let edit = |number: usize| Edit {
        entity: "plugins",
        id: id("plugins", 10 + number),
        after: Some(json!({
            "id": id("plugins", 10 + number),
            "name": "request-termination",
            "service": {"id": id("services", 10 + number)},
            "config": {"body": "x".repeat(400_000)},
        })),
    };
    for number in 0..3 {
        let request = format!("PUT /services/{}", id("services", 10 + number));
        cluster
            .must("admin", &request, json!({"host": "large.test", "tags": ["a"]}))
            .await;
    }
    let edits: Vec<Edit> = (0..3).map(edit).collect();
    let way = pick(random, &[Way::Batch, Way::ChangeSet, Way::Rollback]);
    let mut change = Change::of(cluster, "admin", way, &edits, "").await;
    if way == Way::ChangeSet {
        change.body["selection"] = selection(random);
    }
    if way == Way::Rollback {
        Change::of(cluster, "admin", Way::Batch, &edits, "")
            .await
            .send(cluster)
            .await;
        change.body = json!({"to": cluster.revision()});
        for edit in &edits {
            cluster
                .must("admin", &format!("DELETE /plugins/{}", edit.id), Value::Null)
                .await;
        }
    }
    change
}

fn selection(random: &mut StdRng) -> Value {
    match random.random_bool(0.5) {
        true => json!({"select_tags": ["a"]}),
        false => json!({"keep_others": true}),
    }
}

/// What the revisions have written, without the records of the third team and without times.
fn own_writes(cluster: &Cluster, since: u64) -> Records {
    let mut records: Records = cluster.written_after(since).into_values().flatten().collect();
    records.retain(|_, after| {
        after
            .as_ref()
            .is_none_or(|record| record["tags"] != json!(["others"]))
    });
    for record in records.values_mut().flatten() {
        (record["created_at"], record["updated_at"]) = (Value::Null, Value::Null);
    }
    records
}
