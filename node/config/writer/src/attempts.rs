//! Writes that depend on what is stored. A write is prepared on the state of this node and proposed. If
//! others changed what it relied on, it is refused and prepared again on newer state. An error such as "no
//! such record" proposes nothing, so no guard protects it: it counts only if the state is current.

#![warn(missing_docs)]

use crate::{
    entry::{Outcome, Txn},
    revision::Revision,
    store::{ProposeError, ReadError, Store},
};
use std::time::{Duration, Instant};
use thiserror::Error;

/// What came of preparing a write on the local state.
#[derive(Debug)]
pub enum Prepared<T, E> {
    /// To be proposed. If it is applied, the write has this result.
    Write(Txn, T),
    /// There is nothing to write, or an error. It counts if the state is current.
    Nothing(Result<T, E>),
    /// A result that does not depend on the state.
    Done(Result<T, E>),
}

/// Why a write has no result. It was not applied, but for [`ProposeError::Unknown`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum WriteError {
    /// The state of this node could not be confirmed.
    #[error(transparent)]
    NotCurrent(ReadError),
    /// The transaction has no outcome.
    #[error(transparent)]
    Proposed(ProposeError),
    /// It was refused each time, or until the time was over.
    #[error("others changed the same records {attempts} times in a row")]
    Contended {
        /// How often it was prepared.
        attempts: u32,
    },
}

/// Prepares a write with `prepare` until it is applied, or there is nothing to write on current state.
/// Returns its result, and its revision if something was written.
///
/// # Errors
/// Those of `prepare`, and [`WriteError`].
pub async fn write<T, E, F>(
    store: &dyn Store,
    within: Duration,
    attempts_max: u32,
    mut prepare: impl FnMut() -> F,
) -> Result<(T, Option<Revision>), E>
where
    E: From<WriteError>,
    F: Future<Output = Prepared<T, E>>,
{
    let deadline = Instant::now() + within;
    let remaining = || deadline.saturating_duration_since(Instant::now());
    for attempt in 0..attempts_max {
        let is_current = attempt > 0;
        if is_current {
            if remaining().is_zero() {
                return Err(WriteError::Contended { attempts: attempt }.into());
            }
            let current = store.linearize(remaining()).await;
            current.map_err(WriteError::NotCurrent)?;
        }
        match prepare().await {
            Prepared::Write(txn, result) => {
                let outcome = store.propose(txn, remaining()).await;
                if let Outcome::Applied(revision) = outcome.map_err(WriteError::Proposed)? {
                    return Ok((result, Some(revision)));
                }
            }
            Prepared::Nothing(result) if is_current => return Ok((result?, None)),
            Prepared::Nothing(_) => {}
            Prepared::Done(result) => return Ok((result?, None)),
        }
    }
    Err(WriteError::Contended {
        attempts: attempts_max,
    }
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Guard, Key, MemoryStore, Op, RequestId, read};
    use std::future::ready;

    const WITHIN: Duration = Duration::from_secs(20);

    fn txn(sequence: u64, guards: Vec<Guard>) -> Txn {
        Txn {
            request: RequestId { client: 1, sequence },
            guards,
            ops: vec![Op::Put {
                key: Key::record("a", b"1"),
                value: b"x".to_vec().into(),
            }],
            ensures: Vec::new(),
            stamped_at_ms: 0,
            actor: String::new(),
        }
    }

    #[tokio::test]
    async fn a_refused_write_is_prepared_again() {
        let store = MemoryStore::new();
        let absent = || vec![Guard::Absent(Key::record("a", b"1"))];
        let mut attempts = 0;
        let written: Result<_, WriteError> = write(&store, WITHIN, 5, || {
            attempts += 1;
            if attempts == 1 {
                // Somebody else is faster.
                store.apply(&txn(1, absent())).expect("applied");
                return ready(Prepared::Write(txn(2, absent()), "new"));
            }
            let exists = read(&store, |view| {
                view.get(&Key::record("a", b"1")).expect("a row").is_some()
            });
            ready(Prepared::Nothing(Ok(if exists { "exists" } else { "gone" })))
        })
        .await;
        assert_eq!(written, Ok(("exists", None)));
        assert_eq!(attempts, 2);
    }

    #[tokio::test]
    async fn a_result_without_a_write_counts_on_current_state_only() {
        let store = MemoryStore::new();
        let mut attempts = 0;
        let written: Result<((), _), WriteError> = write(&store, WITHIN, 5, || {
            attempts += 1;
            ready(Prepared::Nothing(Err(WriteError::Contended { attempts: 99 })))
        })
        .await;
        assert_eq!(written, Err(WriteError::Contended { attempts: 99 }));
        assert_eq!(attempts, 2);
        let never = Guard::Present(Key::record("b", b"1"));
        let mut sequence = 10;
        let written: Result<_, WriteError> = write(&store, WITHIN, 3, || {
            sequence += 1;
            ready(Prepared::Write(txn(sequence, vec![never.clone()]), ()))
        })
        .await;
        assert_eq!(written, Err(WriteError::Contended { attempts: 3 }));
    }
}
