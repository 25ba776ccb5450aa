//! The observations from which `troop_health` draws the verdict.

pub(crate) mod freshness;
pub(crate) mod observe;
pub(crate) mod own_state;
pub(crate) mod state_log;
pub(crate) mod watch;
