//! Lets the node's APIs recognize connections that the node itself has opened, for a route, a plugin or a script. They come
//! from loopback, but whoever configures or calls those is no user of the machine.
//!
//! The connecting side announces its source address before it connects, and the accepting side takes the announcement. Only
//! connections to the port of an API take a lock.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// A bit for each port on which an API listens.
static PORTS: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; 1024];

/// The source addresses of the announced connections. The number of ephemeral ports limits its size.
static SOURCES: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());

/// Declares that an API listens on `port`. Call this before anything can connect to it.
pub fn watch_port(port: u16) {
    PORTS[usize::from(port / 64)].fetch_or(1 << (port % 64), Ordering::Release);
}

pub fn is_watched(port: u16) -> bool {
    PORTS[usize::from(port / 64)].load(Ordering::Acquire) & 1 << (port % 64) != 0
}

/// The announcement of a connection that is being opened. Dropping it withdraws it.
#[must_use]
pub struct Announcement(SocketAddr);

impl Announcement {
    pub fn new(source: SocketAddr) -> Self {
        sources().insert(canonical(source));
        Announcement(source)
    }

    /// Leaves the announcement to the listener, because the connection is open and may not have been accepted yet.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        take(self.0);
    }
}

/// Returns whether the connection from `source` was announced. Call this once for each accepted connection.
pub fn take(source: SocketAddr) -> bool {
    sources().remove(&canonical(source))
}

fn sources() -> MutexGuard<'static, BTreeSet<SocketAddr>> {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A dual-stack listener reports an IPv4 address as a mapped IPv6 address.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kept_announcement_is_found_and_only_once() {
        let source = "127.0.0.1:1".parse().unwrap();
        drop(Announcement::new(source));
        assert!(!take(source));
        Announcement::new(source).keep();
        assert!(take("[::ffff:127.0.0.1]:1".parse().unwrap()));
        assert!(!take(source));
    }
}
