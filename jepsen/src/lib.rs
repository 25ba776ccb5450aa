//! Fault tests for troop: starts a cluster of real processes, injects faults by a schedule drawn from a seed,
//! records what clients see, and checks the recorded histories afterwards. Only the command line, the Admin
//! API and the proxy are used.
//!
//! Each fault must leave a proof that it happened. A run in which a requested fault did not happen is
//! *invalid*, not clean. The [`endurance`] test uses the same cluster without faults, and looks for leaks.

pub mod args;
pub mod check;
pub mod cluster;
pub mod conditions;
pub mod connection;
pub mod endurance;
pub mod fault;
pub mod history;
pub mod host;
pub mod model;
pub mod mutations;
pub mod network;
pub mod report;
pub mod run;
pub mod shim;
pub mod stalls;
pub mod workload;
