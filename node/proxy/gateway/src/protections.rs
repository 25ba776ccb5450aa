//! What keeps one client, service or plugin from using up a worker at the cost of the others.

pub(crate) mod admission;
pub(crate) mod overload;
pub(crate) mod watchdog;
pub(crate) mod worker_time;
