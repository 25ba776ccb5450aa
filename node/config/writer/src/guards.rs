//! Guarded changes, which the cluster undoes automatically if errors rise or no confirmation arrives. A guard is a
//! system row written in the same transaction as its change. The transaction that ends a guard requires and deletes
//! that row, so a guard ends exactly once. A rollout is a guard whose change is only stored, and is applied by the
//! transaction that ends the guard. That transaction also starts an ordinary guard, which monitors the change on all
//! nodes.

mod pending_change;
mod request;
mod stored;
mod timers;

pub(crate) use pending_change::PENDING_MAX_BYTES;
pub use pending_change::PendingChange;
pub use request::{CONFIRM_TIMES, GuardRequest, WATCH_TIMES};
pub(crate) use stored::parts_prefix;
pub use stored::{CommittedRollout, GuardRow, RolloutRow, StoredGuard};
pub use timers::GuardTimers;
