//! Who is a member, who votes and who leads.

pub(crate) mod dead_nodes;
pub mod leadership;
pub mod members;
pub(crate) mod voter_steps;
pub mod voters;
