//! Proposes transactions on the cluster's membership rows, each with a request id and a timestamp. Entities are
//! refused, because only a plan may change them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::timeout;
use troop_catalog::level_marks;
use troop_stdx::clock::now_ms;
use troop_store::{
    Ensure, Guard, Op, Outcome, ProposeError, ReadError, RequestId, Revision, Store, Txn, WritableStore,
    store::wait_applied,
};

/// The deadline of a write to the membership rows. It is the same as for a write through the Admin API.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(5);

pub struct Writer {
    store: Arc<dyn WritableStore>,
    client: u128,
    sequence: AtomicU64,
    actor: String,
}

impl Writer {
    /// `actor` is the author that the history shows for these writes.
    pub fn new(store: Arc<dyn WritableStore>, actor: String) -> Self {
        Writer {
            store,
            client: rand::random(),
            sequence: AtomicU64::new(0),
            actor,
        }
    }

    pub async fn write(&self, guards: Vec<Guard>, ops: Vec<Op>) -> Result<Outcome, ProposeError> {
        self.write_ensuring(guards, ops, Vec::new()).await
    }

    pub async fn write_ensuring(
        &self,
        guards: Vec<Guard>,
        ops: Vec<Op>,
        ensures: Vec<Ensure>,
    ) -> Result<Outcome, ProposeError> {
        let changes_entity = |op: &Op| match op {
            Op::Put { key, .. } | Op::Delete { key } => !key.is_system() && !level_marks::is_mark(key),
            Op::Unstage { .. } => true,
            // A rewrite only encrypts or decrypts what a row holds.
            Op::Rewrite { .. } | Op::Emit { .. } | Op::CompactEvents { .. } => false,
        };
        if ops.iter().any(changes_entity) {
            let actor = &self.actor;
            return Err(ProposeError::Refused(format!(
                "{actor} has changed an entity without a plan"
            )));
        }
        let request = RequestId {
            client: self.client,
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
        };
        let txn = Txn {
            request,
            guards,
            ops,
            ensures,
            stamped_at_ms: now_ms(),
            actor: self.actor.clone(),
        };
        self.store.propose(txn, WRITE_DEADLINE).await
    }
}

/// Waits until this node has applied a change that the cluster has committed.
///
/// # Errors
/// Fails if this node lags behind or has stopped. The message says that the change itself was made.
pub(crate) async fn wait_until_applied(
    store: &dyn Store,
    revision: Revision,
    within: Duration,
) -> Result<(), String> {
    let applied = match timeout(within, wait_applied(store, revision)).await {
        Ok(applied) => applied,
        Err(_) => Err(ReadError::Behind {
            wanted: revision,
            applied: *store.applied().borrow(),
        }),
    };
    applied.map_err(|error| format!("the change was made, but {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_store::{Key, MemoryStore};

    #[tokio::test]
    async fn an_entity_is_refused_and_a_system_row_is_written() {
        let writer = Writer::new(Arc::new(MemoryStore::new()), "test".to_owned());
        let put = |key: Key| {
            writer.write(
                Vec::new(),
                vec![Op::Put {
                    key,
                    value: "a".into(),
                }],
            )
        };
        assert!(matches!(
            put(Key::record("services", b"a")).await,
            Err(ProposeError::Refused(_))
        ));
        assert!(matches!(
            put(Key::system("test", b"a")).await,
            Ok(Outcome::Applied(_))
        ));
    }

    #[tokio::test]
    async fn a_node_that_is_behind_says_that_the_change_was_made() {
        let store = MemoryStore::new();
        let applied = wait_until_applied(&store, Revision::new(7), Duration::ZERO).await;
        let text = "the change was made, but revision 7 is not applied here yet; this node is at 0";
        assert_eq!(applied, Err(text.to_owned()));
    }
}
