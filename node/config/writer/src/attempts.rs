//! Retries a write that depends on stored state. The write is planned on this node's state, which may be stale. If
//! other writes have changed the data that it relied on, it is planned again on newer state. An error such as "no such
//! entity" proposes no transaction, so no precondition verifies it. Such an error is returned only if it was found on
//! up-to-date state.

use crate::{
    error::{ChangeError, no_change},
    plan::Plan,
};
use std::time::Duration;
use troop_store::{Deadline, Revision, Store};

/// The result of planning a write on the local state.
pub enum Prepared<T, E> {
    /// A plan to commit, and the result to return if the commit succeeds.
    Write(Plan, T),
    /// There is nothing to write, or planning failed. The result is final only if the local state was up to date.
    Nothing(Result<T, E>),
    /// A final result that is valid even if the local state is stale.
    Done(Result<T, E>),
}

/// Calls `prepare` and commits its plan, retrying until the commit succeeds or up-to-date state shows that there is
/// nothing to write. Returns the write's result, and the new revision if a plan was committed.
pub async fn write<T, E, F>(
    store: &dyn Store,
    within: Duration,
    attempts_max: u32,
    mut prepare: impl FnMut() -> F,
) -> Result<(T, Option<Revision>), E>
where
    E: From<ChangeError>,
    F: Future<Output = Prepared<T, E>>,
{
    let deadline = Deadline::after(within, store.large_commits());
    let remaining = || deadline.remaining();
    for attempt in 0..attempts_max {
        let is_current = attempt > 0;
        if is_current {
            if remaining().is_zero() {
                return Err(ChangeError::Contended { attempts: attempt }.into());
            }
            store.linearize(remaining()).await.map_err(no_change)?;
        }
        match prepare().await {
            Prepared::Write(plan, result) => match plan.within(remaining()).commit().await {
                Ok(Some(revision)) => return Ok((result, Some(revision))),
                Ok(None) => {}
                Err(error) if !is_current && error.is_refusal() => {}
                Err(error) => return Err(error.into()),
            },
            Prepared::Nothing(result) if is_current => return Ok((result?, None)),
            Prepared::Nothing(_) => {}
            Prepared::Done(result) => return Ok((result?, None)),
        }
    }
    Err(ChangeError::Contended {
        attempts: attempts_max,
    }
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Author, ConfigStore, Reads, Writer};
    use std::{future::ready, sync::Arc};
    use troop_catalog::Catalog;
    use troop_schema::Registry;
    use troop_store::{Guard, Key, MemoryStore};

    const WITHIN: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn a_result_without_a_write_counts_on_current_state_only() {
        let mut attempts = 0;
        let written: Result<((), _), ChangeError> = write(&MemoryStore::new(), WITHIN, 5, || {
            attempts += 1;
            ready(Prepared::Nothing(Err(ChangeError::KeyReused)))
        })
        .await;
        assert!(matches!(written, Err(ChangeError::KeyReused)));
        assert_eq!(attempts, 2);
    }

    #[tokio::test]
    async fn a_write_whose_guard_fails_is_planned_again_up_to_the_limit() {
        let catalog = Catalog::new(Arc::new(Registry::new(Vec::new()).unwrap()));
        let store = ConfigStore::alone(Arc::new(MemoryStore::new()));
        let (writer, mut attempts) = (Writer::with_all_rights(&store, Arc::new(catalog)), 0);
        let written: Result<_, ChangeError> = write(&*store, WITHIN, 3, || {
            attempts += 1;
            let mut plan = writer.plan(Author::troop("test"), Revision::ZERO, Reads::Guarded);
            plan.require([Guard::Present(Key::record("services", b"1"))]);
            ready(Prepared::Write(plan, ()))
        })
        .await;
        assert!(matches!(written, Err(ChangeError::Contended { attempts: 3 })));
        assert_eq!(attempts, 3);
    }
}
