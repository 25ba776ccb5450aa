//! Divides the open file limit among the parts of a node. A proxied request needs one descriptor for the client and one
//! for the upstream. A reserve is set aside: half of it is for files that are always open and for plugin sockets. The
//! proxy can never use the other half, and only the store and the logs can use its last quarter ([`descriptors`]).

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::num::NonZeroUsize;
use troop_gateway::Limits;
use troop_stdx::descriptors;

/// The number of file descriptors reserved for everything except proxied requests: two stores with a few hundred files
/// each, cluster peers, and Admin API and Status API connections.
const RESERVE: u64 = 1_024;

/// Raises the open file limit, and lowers the proxy's connection limits to fit within it.
pub fn divide(limits: &mut Limits, workers: NonZeroUsize) {
    let files = raise();
    let reserve = reserve(files);
    descriptors::limit_process(files - reserve / 4);
    limits.descriptor_ceiling = files - reserve / 2;
    // Limit concurrent health checks, because each check of a hanging target holds a socket.
    let checks = usize::try_from(reserve / 4 + further_checks(files)).unwrap_or(usize::MAX);
    limits.health_checks_max = limits.health_checks_max.min(checks.max(1));
    let allowed = connections_allowed(files - further_checks(files), workers.get() as u64);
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

/// Returns how many health checks may run beyond those that the reserve has room for. If one in five of 50,000 targets hangs
/// until a timeout of one second, checks at an interval of ten seconds need a thousand sockets.
fn further_checks(files: u64) -> u64 {
    (files.saturating_sub(8 * RESERVE) / 16).min(4 * RESERVE)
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

/// Returns how many client connections each worker may have within the file limit. The result is at least 1.
fn connections_allowed(files: u64, workers: u64) -> u64 {
    ((files - reserve(files)) / 2 / workers).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_limit_gives_sockets_to_further_health_checks() {
        assert_eq!(
            [1_024, 8_192, 65_536, 1_048_576].map(further_checks),
            [0, 0, 3_584, 4_096]
        );
    }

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
