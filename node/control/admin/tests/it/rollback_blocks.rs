//! A consumer that a rollback brings back is blocked exactly if it was blocked when it was deleted, and a rollback changes
//! the block of no other consumer. The cases are random sequences of writes and rollbacks.

use crate::{
    history::{revision, roll_back, test_admin, write},
    test_admin::TestAdmin,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const CASES: u64 = 40;
const STEPS: usize = 40;
/// The ids are fixed, so that a consumer can also be deleted and created again.
const CONSUMERS: [&str; 2] = [
    "00000000-0000-4000-8000-00000000000a",
    "00000000-0000-4000-8000-00000000000b",
];

/// The consumers that exist, each with the id of its block if it has one.
type Consumers = BTreeMap<String, Option<String>>;

async fn consumers(test_admin: &TestAdmin) -> Consumers {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let listed = test_admin.get("/consumers").await.body;
    let listed = listed["data"].as_array().unwrap().iter();
    let mut consumers = Consumers::from_iter(listed.map(|consumer| (text(&consumer["id"]), None)));
    for block in test_admin.get("/caller-blocks").await.body["data"]
        .as_array()
        .unwrap()
    {
        let consumer = consumers.get_mut(&text(&block["consumer"]["id"]));
        *consumer.expect("the blocked consumer") = Some(text(&block["id"]));
    }
    consumers
}

/// Creates, changes, deletes, blocks or unblocks one consumer.
async fn write_one(test_admin: &TestAdmin, now: &Consumers, random: &mut StdRng) {
    let id = *CONSUMERS.choose(random).unwrap();
    let own = format!("/consumers/{id}");
    let (method, path, body) = match (now.get(id), random.random_range(0..5)) {
        (None, _) => ("PUT", own, json!({"username": format!("user-{id}")})),
        (Some(_), 0) => (
            "PATCH",
            own,
            json!({"custom_id": random.random::<u32>().to_string()}),
        ),
        (Some(_), 1) | (Some(Some(_)), 2 | 3) => ("DELETE", own, Value::Null),
        (Some(Some(block)), _) => ("DELETE", format!("/caller-blocks/{block}"), Value::Null),
        (Some(None), _) => (
            "POST",
            "/caller-blocks".to_owned(),
            json!({"consumer": {"id": id}}),
        ),
    };
    write(test_admin, method, &path, body).await;
}

#[tokio::test]
async fn a_consumer_returns_with_the_block_that_it_had_when_it_was_deleted() {
    // The numbers of consumers that have returned without a block and with one.
    let mut returned = [0, 0];
    for seed in 0..CASES {
        let mut random = StdRng::seed_from_u64(seed);
        let (test_admin, store) = test_admin();
        // The block that a consumer had at each revision that deleted the consumer.
        let mut deletions: BTreeMap<(String, u64), Option<String>> = BTreeMap::new();
        let mut before = Consumers::new();
        for step in 0..STEPS {
            let mut rollback = Value::Null;
            if step > 2 && random.random_ratio(1, 3) {
                let last = revision(&store);
                let point = random.random_range(last.saturating_sub(5).max(1)..=last);
                rollback = json!({*["to", "only"].choose(&mut random).unwrap(): point});
                if random.random_ratio(1, 4) {
                    rollback["entities"] = json!(["consumers"]);
                }
                let made = roll_back(&test_admin, rollback.clone()).await;
                // A revision may have only a block, or conflict with a later change.
                let may_be_refused = rollback["only"].is_u64() && [404, 409].contains(&made.status);
                assert!(
                    made.status == 200 || may_be_refused,
                    "seed {seed}: {rollback}: {made:?}"
                );
            } else {
                write_one(&test_admin, &before, &mut random).await;
            }
            let after = consumers(&test_admin).await;
            for (id, block) in after.iter().filter(|_| !rollback.is_null()) {
                let expected = before.get(id).unwrap_or_else(|| {
                    returned[usize::from(block.is_some())] += 1;
                    let undone = rollback["only"].as_u64().unwrap_or(u64::MAX);
                    let mut deleted = deletions.range((id.clone(), 0)..=(id.clone(), undone));
                    deleted.next_back().expect("a deletion").1
                });
                assert_eq!(block, expected, "seed {seed}, step {step}: {id} after {rollback}");
            }
            let newest = test_admin.get("/troop/history?size=1").await.body["data"][0]["revision"].as_u64();
            let deleted = before.into_iter().filter(|(id, _)| !after.contains_key(id));
            deletions.extend(deleted.map(|(id, block)| ((id, newest.unwrap()), block)));
            before = after;
        }
    }
    assert!(returned.iter().all(|count| *count >= 20), "{returned:?}");
}
