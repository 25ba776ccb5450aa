//! Tests of the log entries that a change set proposes, including cases with concurrent writes and failed proposals.

mod cancellation;

use super::*;
use crate::{ConfigStore, request_ids::RequestIds};
use futures_util::future::BoxFuture;
use serde_json::json;
use std::sync::Mutex;
use tokio::sync::watch;
use troop_catalog::{BulkWrite, Catalog};
use troop_schema::Registry;
use troop_store::{
    EventPage, EventsError, Key, MemoryStore, ReadError, ViewError, WritableStore, entry::ENTRY_MAX_BYTES,
    stage, state::StateSummary,
};
use uuid::Uuid;

/// A test store that records every proposed transaction.
#[derive(Default)]
struct Recorder {
    store: MemoryStore,
    proposed: Mutex<Vec<Txn>>,
    /// The one-based number of the proposal that fails.
    fails_at: usize,
    /// The one-based number of the proposal whose outcome is reported as unknown.
    unknown_at: usize,
    /// The one-based number of the proposal that never completes.
    hangs_at: usize,
    /// A concurrent transaction that is applied just before the first proposal.
    overtaken_by: Mutex<Option<Txn>>,
}

impl WritableStore for Recorder {
    fn propose(&self, txn: Txn, within: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        if let Some(other) = self.overtaken_by.lock().unwrap().take() {
            self.store.apply(&other).unwrap();
        }
        let mut proposed = self.proposed.lock().unwrap();
        proposed.push(txn.clone());
        if proposed.len() == self.fails_at {
            return Box::pin(async { Err(ProposeError::Unavailable("no leader".into())) });
        }
        if proposed.len() == self.hangs_at {
            return Box::pin(std::future::pending());
        }
        if proposed.len() == self.unknown_at {
            let (request, reason) = (txn.request, "no reply".to_owned());
            return Box::pin(async move { Err(ProposeError::Unknown { request, reason }) });
        }
        self.store.propose(txn, within)
    }
}

impl Store for Recorder {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.store.read_dyn(f);
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.store.summary()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.store.applied()
    }

    fn linearize(&self, within: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.store.linearize(within)
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.store.events(after, limit)
    }
}

async fn commit(recorder: &Arc<Recorder>, ops: Vec<Op>) -> Result<Option<Revision>, ChangeError> {
    plan_of(recorder, ops, Revision::ZERO).commit().await
}

/// Builds a plan that depends on the whole configuration, as the plan of a declarative document does.
fn plan_of(recorder: &Arc<Recorder>, ops: Vec<Op>, since: Revision) -> Plan {
    let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).unwrap()));
    let writer = Writer::with_all_rights(&ConfigStore::alone(recorder.clone()), Arc::new(catalog));
    let mut plan = writer.plan(Author::troop("test"), since, Reads::Everything);
    read(&**recorder, |view| plan.add_valid(view, ops)).unwrap();
    plan
}

/// Commits a change set that is twice as large as one log entry.
async fn commit_to(recorder: &Arc<Recorder>) -> Result<Option<Revision>, ChangeError> {
    let put = |n: u8| Op::Put {
        key: Key::record("services", &[n]),
        value: vec![0; ENTRY_MAX_BYTES / 16].into(),
    };
    commit(recorder, (0..32).map(put).collect()).await
}

/// Returns a store in which a concurrent write to `entity` is applied just before the first proposal.
fn overtaken_by(entity: &str) -> Recorder {
    Recorder {
        overtaken_by: Mutex::new(Some(of_others(vec![put(entity)]))),
        ..Recorder::default()
    }
}

fn of_others(ops: Vec<Op>) -> Txn {
    let txn = Txn {
        request: RequestIds::random().next(),
        guards: Vec::new(),
        ops,
        ensures: Vec::new(),
        stamped_at_ms: 0,
        actor: "node".to_owned(),
    };
    txn.with_note(None)
}

fn put(entity: &str) -> Op {
    Op::Put {
        key: Key::record(entity, &[1; 16]),
        value: "{}".into(),
    }
}

#[tokio::test]
async fn new_tokens_refuse_only_a_change_set_that_they_concern() {
    let delete = |entity| Op::Delete {
        key: Key::record(entity, &[1; 16]),
    };
    for (op, meanwhile, expected) in [
        (put("services"), "oauth2_tokens", true),
        (delete("routes"), "sessions", true),
        (put("services"), "consumers", false),
        (put("oauth2_tokens"), "oauth2_tokens", false),
        (delete("oauth2_credentials"), "oauth2_tokens", false),
    ] {
        let applied = commit(&Arc::new(overtaken_by(meanwhile)), vec![op.clone()]).await;
        assert_eq!(applied.unwrap().is_some(), expected, "{op:?} {meanwhile}");
    }
}

#[tokio::test]
async fn the_kubernetes_controller_refuses_only_a_change_set_whose_name_it_takes() {
    let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).unwrap()));
    let consumer = |id: Uuid, name: &str| {
        let record = json!({"id": id, "username": name}).as_object().cloned();
        read(&MemoryStore::new(), |view| {
            let mut write = BulkWrite::new(1);
            write.add(&catalog, view, "consumers", id, record).unwrap();
            write.finish(&catalog, view).unwrap()
        })
    };
    let state = || {
        let (key, value) = (crate::managed::state_key(), vec![0].into());
        vec![Op::Put { key, value }]
    };
    let (own, managed) = (Uuid::from_u128(1), troop_schema::managed::id([0; 16]));
    let of_controller = |name| [consumer(managed, name), state()].concat();
    for (case, before, meanwhile, expected) in [
        ("another name", state(), of_controller("bob"), true),
        ("the same name", state(), of_controller("ann"), false),
        (
            "its first write",
            vec![put("routes")],
            of_controller("bob"),
            false,
        ),
        ("a person", state(), consumer(Uuid::from_u128(2), "bob"), false),
    ] {
        let recorder = Arc::new(Recorder {
            overtaken_by: Mutex::new(Some(of_others(meanwhile))),
            ..Recorder::default()
        });
        recorder.store.apply(&of_others(before)).unwrap();
        let since = read(&*recorder, |view| view.revision());
        let applied = plan_of(&recorder, consumer(own, "ann"), since).commit().await;
        assert_eq!(applied.unwrap().is_some(), expected, "{case}");
    }
}

#[tokio::test]
async fn an_unknown_outcome_has_the_id_that_is_in_the_history() {
    let recorder = Arc::new(Recorder {
        unknown_at: 2,
        ..overtaken_by("sessions")
    });
    let error = commit(&recorder, vec![put("services")]).await.unwrap_err();
    let noted = recorder.proposed.lock().unwrap()[0].request;
    assert!(
        matches!(error, ChangeError::Unknown { request, .. } if request == noted),
        "{error:?}"
    );
}

#[tokio::test]
async fn the_final_entry_of_a_staged_change_set_has_no_other_op() {
    let recorder = Arc::new(Recorder::default());
    assert!(commit_to(&recorder).await.unwrap().is_some());
    let proposed = recorder.proposed.lock().unwrap();
    let last = proposed.last().unwrap();
    // `Unstage` must be the only operation, or the state machine would not apply the entry chunk by chunk.
    assert!(matches!(last.ops[..], [Op::Unstage { .. }]), "{last:?}");
}

#[tokio::test]
async fn a_change_set_that_cannot_be_staged_leaves_no_chunks() {
    let recorder = Arc::new(Recorder {
        fails_at: 2,
        ..Recorder::default()
    });
    assert!(commit_to(&recorder).await.is_err());
    let left = read(&*recorder, |view| stage::stale(view, u64::MAX, 10)).unwrap();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn the_way_for_system_rows_refuses_entities_and_their_index_rows() {
    let store = ConfigStore::alone(Arc::new(MemoryStore::new()));
    for (key, expected) in [
        (Key::record("services", &[1; 16]), false),
        (Key::index("services", "unique:name", b"a"), false),
        (Key::system("guard", b"a"), true),
    ] {
        let ops = vec![Op::Delete { key }];
        let written = store.write_rows("test", Conditions::default(), ops, COMMIT_TIMEOUT);
        assert_eq!(written.await.is_ok(), expected);
    }
}

#[tokio::test]
async fn a_plan_validates_its_entities_and_commits_nothing_after_a_refusal() {
    let recorder = Arc::new(Recorder::default());
    let target = |number: u128, weight: i64| {
        let id = uuid::Uuid::from_u128(number);
        let record =
            serde_json::json!({"id": id, "upstream": {"id": id}, "target": "a.test:80", "weight": weight});
        vec![Op::Put {
            key: Key::record("targets", id.as_bytes()),
            value: record.to_string().into(),
        }]
    };
    let mut plan = plan_of(&recorder, Vec::new(), Revision::ZERO);
    read(&*recorder, |view| {
        plan.add(view, target(1, 5)).unwrap();
        let refusal = plan.add(view, target(2, -1)).unwrap_err().to_string();
        assert!(refusal.contains("weight: value should be between"), "{refusal}");
    });
    assert!(matches!(plan.commit().await, Err(ChangeError::Invalid(_))));
    assert_eq!(*recorder.applied().borrow(), Revision::ZERO);
}
