//! From what translations want to a change of the store. Only entities whose wanted form changed are compared with the
//! stored ones. An entity that the store would refuse is traced to its units, which then want less, until the rest
//! can be written: so one broken resource holds up no other.

mod claim_rows;
mod plan;
mod record;
#[cfg(test)]
mod tests;
mod wanted;

pub use claim_rows::restore_claims;
pub use plan::{Plan, stored_keys};
pub use wanted::{EntityKey, Wanted};
