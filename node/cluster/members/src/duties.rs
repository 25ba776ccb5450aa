//! Cluster-wide maintenance: the feature level, certificates, history retention, backups, clocks and checks of
//! settings.

pub mod backup_duty;
pub(crate) mod base_level;
pub mod certificates;
pub mod clocks;
pub mod flavor_check;
pub mod memory_limits;
pub mod retention;
