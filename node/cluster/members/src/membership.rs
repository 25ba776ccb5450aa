//! Who is a member or a connected edge, who votes and who leads.

pub mod edges;
mod leader_calls;
pub mod leadership;
pub mod members;
pub mod removal;
pub(crate) mod voter_steps;
pub mod voters;
