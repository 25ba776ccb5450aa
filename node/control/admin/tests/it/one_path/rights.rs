//! Whatever changes on behalf of a role, the role could have written directly at that moment.
//!
//! The oracle copies the cluster as it was just before each such revision, and lets the role write the same records
//! with plain requests, one by one.

use super::{
    changes::{ENTITIES, Edit, TEAMS, change, edit, id, new_role, pick, populated},
    cluster::{Cluster, Records},
    for_seeds,
};
use rand::{RngExt as _, rngs::StdRng};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

const CASES: u64 = 45;
const STEPS: usize = 30;

#[derive(Debug, Default)]
struct Seen {
    checked: u32,
    undone: u32,
    undos_refused: u32,
    lapses_refused: u32,
    rollouts_committed: u32,
    overtaken: u32,
}

#[tokio::test(start_paused = true)]
async fn whatever_changes_on_behalf_of_a_role_the_role_could_have_written_directly() {
    let mut seen = Seen::default();
    for_seeds(CASES, async |random| {
        let cluster = populated(random, u32::MAX).await;
        let mut pending = BTreeMap::new();
        for _ in 0..STEPS {
            let before = cluster.revision();
            step(&cluster, random, &mut pending, &mut seen).await;
            cluster.store.overtaking.lock().unwrap().clear();
            for (revision, records) in cluster.written_after(before) {
                check(&cluster, revision, &records, &mut seen).await;
            }
        }
    })
    .await;
    println!("{seen:?}");
    let rare = [
        seen.undos_refused,
        seen.lapses_refused,
        seen.rollouts_committed,
        seen.overtaken,
    ];
    assert!(
        seen.checked > 100 && seen.undone > 10 && rare.iter().all(|count| *count > 0),
        "{seen:?}"
    );
}

/// `pending` has the guards that were begun, with their teams.
async fn step(
    cluster: &Cluster,
    random: &mut StdRng,
    pending: &mut BTreeMap<u64, &'static str>,
    seen: &mut Seen,
) {
    let kind = random.random_range(0..20);
    if kind < 6 {
        let (request, body) = by_administrator(random);
        cluster.send("admin", &request, &body).await;
        return;
    }
    if random.random_ratio(1, 3) {
        // The administrator's write arrives between the checks of the next step and its commit.
        let (len, (request, body)) = (cluster.log_len(), by_administrator(random));
        let copy = cluster.copy(len);
        copy.send("admin", &request, &body).await;
        cluster
            .store
            .overtaking
            .lock()
            .unwrap()
            .push_back(copy.log_after(len));
    }
    let is_overtaken = || cluster.store.overtaking.lock().unwrap().is_empty();
    let may_be_overtaken = !is_overtaken();
    match (kind, pending.pop_last()) {
        (6..9, Some((guard, team))) => {
            let request = format!("POST /troop/guards/{guard}/undo");
            let reply = cluster.send(team, &request, &json!({})).await;
            seen.undos_refused +=
                u32::from(reply.status == 403 && reply.message().contains("cannot be undone"));
        }
        (9, Some((guard, team))) => {
            let request = format!("POST /troop/guards/{guard}/confirm");
            let reply = cluster
                .send(pick(random, &[team, "admin"]), &request, &json!({}))
                .await;
            seen.rollouts_committed += u32::from(reply.body["rollout"]["committed_revision"].is_u64());
        }
        (10 | 11, Some((guard, _))) => {
            for _ in 0..2 {
                cluster.admin.check_guards(false).await;
                tokio::time::advance(Duration::from_secs(3_600)).await;
            }
            cluster.admin.check_guards(true).await;
            let reply = cluster
                .send("admin", &format!("GET /troop/guards/{guard}"), &Value::Null)
                .await;
            let reason = reply.body["reason"].as_str().unwrap_or_default();
            seen.lapses_refused +=
                u32::from(reply.body["state"] == "undo_failed" && reason.contains("the role"));
        }
        (_, last) => {
            pending.extend(last);
            let query = pick(
                random,
                &[
                    "",
                    "confirm_within=1h",
                    "confirm_within=1h",
                    "confirm_within=1h",
                    "rollout=10s",
                ],
            );
            let team = pick(random, &["a", "a", "a", "b"]);
            let reply = change(cluster, random, team, query).await.send(cluster).await;
            pending.extend(reply.guard.map(|guard| (guard, team)));
        }
    }
    seen.overtaken += u32::from(may_be_overtaken && is_overtaken());
}

fn by_administrator(random: &mut StdRng) -> (String, Value) {
    let service = id("services", random.random_range(0..2));
    match random.random_range(0..6) {
        0 | 1 => new_role(random),
        2 => (
            format!("PATCH /services/{service}"),
            json!({"tags": [pick(random, &TEAMS)]}),
        ),
        3 => (
            format!("POST /services/{service}/plugins"),
            json!({"name": "key-auth"}),
        ),
        _ => edit(random, None).request(),
    }
}

async fn check(cluster: &Cluster, revision: u64, records: &Records, seen: &mut Seen) {
    let (mut actor, comment) = cluster.note(revision);
    if let Some((undone, _)) = comment
        .strip_prefix("undo revision ")
        .and_then(|rest| rest.split_once(':'))
    {
        seen.undone += 1;
        if actor == "troop" {
            actor = cluster.note(undone.parse().unwrap()).0;
        }
    }
    if !TEAMS.contains(&actor.as_str()) {
        return;
    }
    seen.checked += 1;
    let copy = cluster.copy(revision as usize - 1);
    let of = |entity: &'static str, is_deleted: bool| {
        let own = records
            .iter()
            .filter(move |((own, _), after)| own == entity && after.is_none() == is_deleted);
        own.map(move |((_, id), after)| Edit {
            entity,
            id: id.clone(),
            after: after.clone(),
        })
    };
    let written = ENTITIES.into_iter().flat_map(|entity| of(entity, false));
    let deleted = ENTITIES.into_iter().rev().flat_map(|entity| of(entity, true));
    let mut edits: Vec<Edit> = written.chain(deleted).collect();
    // An edit may need a name that another one gives up, so those that fail are tried again.
    for _ in 0..edits.len() {
        for edit in std::mem::take(&mut edits) {
            let (request, body) = edit.request();
            let reply = copy.send(&actor, &request, &body).await;
            assert_ne!(
                reply.status, 403,
                "revision {revision} ({comment}) was made for '{actor}', who gets {reply:?} for {request} {body}"
            );
            edits.extend((reply.status >= 400).then_some(edit));
        }
    }
}
