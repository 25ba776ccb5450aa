//! What every write needs: the store, the schemas of one moment, and the role that the write is checked against.

use crate::{
    author::Author,
    error::ChangeError,
    request_ids::RequestIds,
    roles::{Requester, Role},
    staging::{ENVELOPE_BYTES, Staging},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use troop_catalog::{Catalog, Conditions, PreparedWrite};
use troop_stdx::clock::now_ms;
use troop_store::{Op, Outcome, ReadView, Revision, Store, Txn, codec, entry::ENTRY_MAX_BYTES, read};

#[derive(Clone)]
pub struct Writer {
    /// The whole state, whatever the role sees of it.
    pub store: Arc<dyn Store>,
    pub catalog: Arc<Catalog>,
    pub role: Arc<Role>,
    pub request_ids: Arc<RequestIds>,
    /// How long to wait for the leader to confirm that this node's state is current.
    pub read_timeout: Duration,
    /// See [`Requester::snapshot`].
    pub snapshot: Option<troop_model::Snapshot>,
}

impl Writer {
    pub fn requester(&self) -> Requester<'_> {
        Requester {
            role: &self.role,
            catalog: &self.catalog,
            store: &*self.store,
            snapshot: self.snapshot.as_ref(),
        }
    }

    /// An empty change set.
    pub fn staging(&self, author: Author) -> Staging {
        let (store, request_ids) = (Arc::clone(&self.store), Arc::clone(&self.request_ids));
        Staging::new(store, request_ids, author, Arc::clone(self.catalog.registry())).of_role(&self.role)
    }

    /// The transaction of one attempt.
    pub fn txn(&self, prepared: PreparedWrite, author: &Author) -> Txn {
        let comment = author.comment.as_deref();
        prepared.into_commented_txn(self.request_ids.next(), now_ms(), author.actor.as_str(), comment)
    }

    /// Makes the write a guarded change, if its author asks for that.
    pub fn add_guard(
        &self,
        prepared: &mut PreparedWrite,
        author: &Author,
        view: &dyn ReadView,
    ) -> Result<(), ChangeError> {
        let entities = prepared.ops.iter().filter_map(|op| match op {
            Op::Put { key, .. } | Op::Delete { key } => key.as_record().map(|(entity, _)| entity),
            _ => None,
        });
        let entities: BTreeSet<String> = entities.map(str::to_owned).collect();
        let condition = author.begin_guard(view, self.catalog.registry(), &entities, &mut prepared.ops)?;
        if let Some(condition) = condition {
            prepared.guards.push(condition);
            // They are about the state after the ops. The pending change has its own.
            prepared.ensures.clear();
        }
        Ok(())
    }

    /// Applies a write that was prepared on the state of `since`, in chunks if it does not fit one log entry. `None` if
    /// others changed what it relied on.
    pub async fn commit(
        &self,
        mut prepared: PreparedWrite,
        author: Author,
        since: Revision,
        within: Duration,
    ) -> Result<Option<Revision>, ChangeError> {
        if author.rolls_out() {
            let PreparedWrite {
                guards, ops, ensures, ..
            } = prepared;
            let mut staging = self.staging(author);
            staging.add(ops).await?;
            return staging
                .commit_guarded(since, Conditions { guards, ensures })
                .await;
        }
        read(&*self.store, |view| self.add_guard(&mut prepared, &author, view))?;
        let txn = self.txn(prepared, &author);
        let parts = txn.guards.len() + txn.ops.len() + txn.ensures.len();
        let bytes = self.store.log_len(codec::packed_len(&txn), parts);
        if bytes + ENVELOPE_BYTES > ENTRY_MAX_BYTES {
            let staging = self.staging(author);
            return staging.commit_ops(txn.without_note().ops, since).await;
        }
        Ok(match self.store.propose(txn, within).await? {
            Outcome::Applied(revision) => Some(revision),
            Outcome::Refused { .. } => None,
        })
    }
}
