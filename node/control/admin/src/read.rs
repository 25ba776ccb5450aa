//! Read consistency: before a read, waits until this node's state is as recent as the client requires. By default reads
//! are linearizable: the node gets the read index from the leader and waits until it has applied that index.
//! `?consistency=local` skips this step, and `?min_revision=N` waits for revision N.

use crate::{context::ApiContext, endpoint::ApiRequest, error::ApiError};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use troop_catalog::Catalog;
use troop_runtime::blocking;
use troop_stdx::clock::now_ms;
use troop_store::{ReadError, ReadView, Revision, read, store::wait_applied};
use troop_writer::joined;

impl ApiContext {
    pub(crate) async fn ready_to_read(&self, request: &ApiRequest) -> Result<(), ApiError> {
        if let Some(wanted) = request.options.min_revision {
            self.wait_for_revision(request, wanted).await?;
        }
        if !request.options.local {
            self.catch_up(request, self.options.read_timeout).await?;
        }
        Ok(())
    }

    /// Waits until this node has every acknowledged change. An urgent request stops waiting when a large change set is
    /// being applied, and sees the state before it.
    pub(crate) async fn catch_up(&self, request: &ApiRequest, within: Duration) -> Result<(), ReadError> {
        let mut commits = self.store.large_commits();
        let is_held_up = async { commits.wait_for(|commit| commit.is_running).await.is_ok() };
        tokio::select! {
            biased;
            true = is_held_up, if request.options.is_urgent => Ok(()),
            current = self.store.linearize(within) => current.map(drop),
        }
    }

    async fn wait_for_revision(&self, request: &ApiRequest, wanted: Revision) -> Result<(), ApiError> {
        let within = request.options.timeout.unwrap_or(self.options.read_timeout);
        match timeout(within, wait_applied(&*self.store, wanted)).await {
            Ok(reached) => Ok(reached?),
            Err(_) => {
                let applied = *self.store.applied().borrow();
                Err(ReadError::Behind { wanted, applied }.into())
            }
        }
    }

    /// Runs `f` on a blocking thread, with a view of the store that is not filtered by role.
    pub(crate) async fn read_whole<R: Send + 'static>(
        &self,
        f: impl FnOnce(&Catalog, &dyn ReadView) -> R + Send + 'static,
    ) -> R {
        let (store, catalog) = (Arc::clone(&self.whole_store), Arc::clone(&self.catalog));
        joined(blocking::spawn(move || read(&*store, |view| f(&catalog, view))).await)
    }

    /// Waits with [`ApiContext::ready_to_read`], then runs `f` on a view of the store. Returns the view's revision and
    /// the result of `f`.
    pub(crate) async fn reading<R>(
        &self,
        request: &ApiRequest,
        f: impl FnOnce(&dyn ReadView, u64) -> Result<R, ApiError> + Send,
    ) -> Result<(Revision, R), ApiError> {
        self.ready_to_read(request).await?;
        read(&*self.store, |view| Ok((view.revision(), f(view, now_ms())?)))
    }
}
