//! What is true of nodes and links, as the run knows it from what it did to them. No node is asked, except
//! for the voters after each recovery. The checks of the workload `health` compare what nodes say with this.

mod log;
mod state;

pub use log::{ConditionLog, Phase, Phases};
pub use state::{Conditions, NodeCondition, Role, Trouble};
