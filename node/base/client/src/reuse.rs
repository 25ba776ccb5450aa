//! Tells the pools of all protocols when open connections should no longer be used: their server's name has moved, or
//! the server has gone silent without closing them.

use crate::{names::connector, retransmissions};
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep},
};

/// If a reused connection has had no answer for this long, and no other connection has had one either, the idle
/// connections to that server are closed. Each of them could otherwise fail one more request. A slow server only gets a
/// few more handshakes.
pub const POOL_SILENCE_MAX: Duration = Duration::from_secs(2);

/// The kernel doubles its wait for each retransmission, from 200 ms on, so this many take about three seconds.
const RETRANSMISSIONS_MAX: u8 = 4;

/// How often [`Peer::moved`] looks at the resolver's cache.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The server at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    host: Box<str>,
    local: SocketAddr,
    remote: SocketAddr,
}

impl Peer {
    pub fn of(host: &str, stream: &TcpStream) -> io::Result<Self> {
        Ok(Peer {
            host: host.into(),
            local: stream.local_addr()?,
            remote: stream.peer_addr()?,
        })
    }

    /// Whether the server's name now has only other addresses. The call counts as a use of the name.
    pub fn has_moved(&self) -> bool {
        has_moved(&self.host, || Some(self.remote))
    }

    /// Waits until the server's name has only other addresses.
    pub async fn moved(&self) {
        while !self.has_moved() {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the server's machine has not acknowledged what was sent seconds ago. This is for protocols without
    /// responses. A server that merely reads slowly does not count.
    pub fn is_unreachable(&self) -> bool {
        retransmissions::count(self.local, self.remote).is_some_and(|count| count >= RETRANSMISSIONS_MAX)
    }
}

/// Like [`Peer::has_moved`], for a caller that keeps only the socket. `remote` is called only if `host` is a DNS name.
pub fn has_moved(host: &str, remote: impl FnOnce() -> Option<SocketAddr>) -> bool {
    let Some(resolver) = connector().map(|connector| connector.resolver()) else {
        return false;
    };
    let cached = resolver.cached(host);
    if cached.is_none() && resolver.last(host).is_some() {
        drop(resolver.refresh(host));
    }
    cached.is_some_and(|found| {
        found.addresses().is_ok() && remote().is_some_and(|remote| !found.contains(remote))
    })
}

/// Measures for how long the connections that were taken from a pool have had no answer.
#[derive(Debug, Default)]
pub struct PoolSilence {
    since: Option<Instant>,
}

impl PoolSilence {
    pub fn reused(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    pub fn answered(&mut self) {
        self.since = None;
    }

    /// Whether the pool should close its idle connections.
    pub fn is_lasting(&self) -> bool {
        self.since
            .is_some_and(|since| since.elapsed() >= POOL_SILENCE_MAX)
    }
}
