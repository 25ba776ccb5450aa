//! The data keys change between the preparation of a write and its place in the log.

use crate::node::{NOW_MS, Node};
use futures_util::{FutureExt, future::BoxFuture};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::sync::watch;
use troop_encryption::{Change, EncryptedStore};
use troop_store::{
    EventBody, EventPage, EventsError, Guard, Key, MemoryStore, Op, Outcome, ProposeError, ReadError,
    ReadView, RequestId, Revision, Store, Txn, ViewError, WritableStore, read, state::StateSummary,
};

/// Applies another transaction before the first one that is proposed.
struct Overtaken {
    disk: Arc<MemoryStore>,
    first: Mutex<Option<Txn>>,
}

impl WritableStore for Overtaken {
    fn propose(&self, txn: Txn, deadline: Duration) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        if let Some(first) = self.first.lock().expect("not poisoned").take() {
            let outcome = self.disk.apply(&first).expect("an outcome");
            assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
        }
        self.disk.propose(txn, deadline)
    }
}

impl Store for Overtaken {
    fn read_dyn(&self, f: &mut dyn FnMut(&dyn ReadView)) {
        self.disk.read_dyn(f);
    }

    fn summary(&self) -> Result<StateSummary, ViewError> {
        self.disk.summary()
    }

    fn applied(&self) -> watch::Receiver<Revision> {
        self.disk.applied()
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<Revision, ReadError>> {
        self.disk.linearize(deadline)
    }

    fn events(&self, after: Revision, limit: usize) -> Result<EventPage, EventsError> {
        self.disk.events(after, limit)
    }
}

#[test]
fn a_write_is_never_stored_in_a_form_that_has_ended() {
    for guards in [Vec::new(), vec![Guard::Absent(Key::record("services", &[1; 16]))]] {
        let node = Node::new(&["overtaken"]);
        let step = read(&*node.disk, |view| node.keys.change(view, Change::On));
        let step = step.expect("a key").expect("a change");
        let first = Txn {
            guards: step.guards,
            ensures: step.ensures,
            ..node.txn(step.ops)
        };
        let overtaken = Arc::new(Overtaken {
            disk: Arc::clone(&node.disk),
            first: Mutex::new(Some(first)),
        });
        let store = EncryptedStore::new(overtaken, Arc::clone(&node.keys));
        let message = Op::Emit {
            channel: "event:x".into(),
            data: "message-secret".into(),
            not_before_ms: None,
        };
        let is_conditional = !guards.is_empty();
        let txn = Txn {
            request: RequestId {
                client: 9,
                sequence: 1,
            },
            guards,
            ops: vec![message],
            ensures: Vec::new(),
            stamped_at_ms: NOW_MS,
            actor: "test".into(),
        };
        let proposed = store.propose(txn, Duration::from_secs(1)).now_or_never();
        let outcome = proposed.expect("at once").expect("an outcome");
        assert!(!node.has_text("message-secret"));
        // Who sets conditions expects that it may be refused, and prepares it again. The others rely on it.
        assert_eq!(matches!(outcome, Outcome::Refused { .. }), is_conditional);
        let page = store.events(Revision::ZERO, 10).expect("events");
        let is_message =
            |body: &EventBody| matches!(body, EventBody::Broadcast { data, .. } if data == "message-secret");
        let messages = page.events.iter().filter(|event| is_message(&event.body)).count();
        assert_eq!(messages, usize::from(!is_conditional));
    }
}
