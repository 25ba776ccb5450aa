//! In the same state, a dry run gives the refusal, the difference and the warnings that the write gives. A retry with the
//! same `Idempotency-Key` gets the first response, whatever has happened since, and whoever else has used that key.

use super::{
    changes::{Change, Way, change, new_role, pick, populated},
    cluster::{Cluster, Reply},
    for_seeds,
};
use rand::RngExt as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CASES: u64 = 40;
const STEPS: usize = 25;

#[tokio::test(start_paused = true)]
async fn a_dry_run_gives_what_the_write_gives_and_a_retry_gets_the_first_response() {
    let mut seen = BTreeMap::<String, u32>::new();
    for_seeds(CASES, async |random| {
        let level = pick(random, &[9, 9, u32::MAX, u32::MAX]);
        let cluster = populated(random, level).await;
        let mut keyed: Vec<(Change, String, Reply)> = Vec::new();
        for _ in 0..STEPS {
            if random.random_ratio(1, 12) {
                let (request, mut role) = new_role(random);
                // A role that loses one of these rights gets no second response either.
                (role["write"], role["secrets"]) = (json!(true), json!(true));
                cluster.send("admin", &request, &role).await;
            }
            let role = pick(random, &["admin", "admin", "a", "a", "b"]);
            let query = pick(random, &["", "", "", "", "confirm_within=1h", "rollout=10s"]);
            let change = change(&cluster, random, role, query).await;
            // Each role counts its keys alone, so all roles use the same ones.
            let key = format!(
                "deploy-{}",
                keyed.iter().filter(|(own, ..)| own.role == role).count()
            );
            let takes_key = !matches!(change.way, Way::Document | Way::ChangeSet);
            let key = (takes_key && random.random_bool(0.3)).then_some(key);
            let reply = compare(&cluster, &change, key.as_deref()).await;
            assert_ne!(reply.status, 422, "{change:?}");
            let kind = match (reply.status, reply.warnings.is_empty()) {
                (400.., _) if reply.message().contains("feature level") => "level",
                (400.., _) => "refused",
                (_, false) => "warned",
                _ => "made",
            };
            *seen.entry(format!("{:?} {kind}", change.way)).or_default() += 1;
            if let Some(key) = key.filter(|_| reply.status < 300) {
                keyed.push((change, key, reply));
            }
        }
        for (change, key, first) in keyed {
            let len = cluster.log_len();
            assert_eq!(
                change.send_as(&cluster, false, Some(&key)).await,
                first,
                "{change:?}"
            );
            assert_eq!(cluster.log_len(), len, "the retry has written: {change:?}");
            *seen.entry("retry".to_owned()).or_default() += 1;
        }
    })
    .await;
    println!("{seen:?}");
    for way in ["Endpoint", "Batch", "Document", "ChangeSet", "Rollback"] {
        for kind in ["refused", "warned", "made"] {
            assert!(
                seen.contains_key(&format!("{way} {kind}")),
                "{way} {kind}: {seen:?}"
            );
        }
    }
    assert!(
        seen["retry"] > 20 && seen.contains_key("Endpoint level"),
        "{seen:?}"
    );
}

/// Sends the change as a dry run and then for real. Returns the second response.
async fn compare(cluster: &Cluster, change: &Change, key: Option<&str>) -> Reply {
    let (len, before) = (cluster.log_len(), cluster.revision());
    let dry = change.send_as(cluster, true, key).await;
    assert_eq!(cluster.log_len(), len, "the dry run has written: {change:?}");
    let real = change.send_as(cluster, false, key).await;
    let case = format!("{change:?}\n{dry:?}\n{real:?}");
    if dry.status >= 400 || real.status >= 400 {
        assert!(dry == real, "{case}");
        assert!(cluster.written_after(before).is_empty(), "{case}");
        return real;
    }
    assert_eq!(dry.warnings, real.warnings, "{case}");
    match change.way {
        Way::Endpoint | Way::Batch | Way::ChangeSet => {
            assert_eq!(without_clocks(&dry.body), without_clocks(&real.body), "{case}");
        }
        // A roll-out writes no entity yet.
        Way::Document | Way::Rollback if real.status == 202 => {}
        Way::Document | Way::Rollback => {
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            let listed = dry.body["changes"].as_array().unwrap().iter();
            let listed: BTreeSet<_> = listed
                .map(|one| (text(&one["id"]), one["operation"] == "delete"))
                .collect();
            let written = cluster.written_after(before).into_values().flatten();
            let written = written.map(|((_, id), after)| (id, after.is_none()));
            assert_eq!(listed, written.collect(), "{case}");
        }
    }
    real
}

fn without_clocks(value: &Value) -> Value {
    let is_kept = |name: &String| !matches!(name.as_str(), "created_at" | "updated_at" | "revision");
    match value {
        Value::Object(members) => {
            let kept = members.iter().filter(|(name, _)| is_kept(name));
            kept.map(|(name, value)| (name.clone(), without_clocks(value)))
                .collect()
        }
        Value::Array(list) => list.iter().map(without_clocks).collect(),
        other => other.clone(),
    }
}
