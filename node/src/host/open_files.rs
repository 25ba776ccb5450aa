//! Divides the limit on open files. A proxied request needs one for the client and one for the upstream.
//!
//! Of a reserve, half is for what is always open and for the sockets of plugins. The proxy can never take the other
//! half, and only the store and the logs can take its last quarter ([`descriptors`]).

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::num::NonZeroUsize;
use troop_gateway::Limits;
use troop_stdx::descriptors;

/// Two stores of a few hundred files each, the peers of the cluster, Admin and status connections.
const RESERVE: u64 = 1_024;

/// Raises the limit on open files, and lowers the limits of the proxy to what it allows.
pub fn divide(limits: &mut Limits, workers: NonZeroUsize) {
    let files = raise();
    let reserve = reserve(files);
    descriptors::limit_process(files - reserve / 4);
    limits.descriptor_ceiling = files - reserve / 2;
    // Checks of targets that hang keep their sockets.
    let checks = usize::try_from(reserve / 4).unwrap_or(usize::MAX);
    limits.health_checks_max = limits.health_checks_max.min(checks.max(1));
    let allowed = connections_allowed(files, workers.get() as u64);
    limits.upstream_connections_per_worker_max = allowed;
    if allowed < limits.connections_per_worker_max {
        tracing::warn!(
            files,
            connections_per_worker = allowed,
            "lowering the limit on connections: the process may not open enough files (ulimit -n)"
        );
        limits.connections_per_worker_max = allowed;
    }
}

fn reserve(files: u64) -> u64 {
    RESERVE.min(files / 4)
}

/// Raises the soft limit to the hard limit and returns it.
fn raise() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!(%error, "cannot raise the limit on open files");
        }
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Connections per worker, at least one.
fn connections_allowed(files: u64, workers: u64) -> u64 {
    ((files - reserve(files)) / 2 / workers).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_take_two_files_each_and_leave_the_reserve() {
        for (files, workers, connections) in [
            (1_048_576, 4, 130_944),
            (65_536, 2, 16_128),
            (1_024, 1, 384),
            (16, 64, 1),
        ] {
            assert_eq!(
                connections_allowed(files, workers),
                connections,
                "{files} {workers}"
            );
        }
    }
}
