//! Recognizes the requests that troop has sent to one of its APIs, for a route, a plugin or a script. Their address says
//! nothing about who is behind them, so they need a token even where local clients need none.

use http::{HeaderMap, header};
use std::net::SocketAddr;
use troop_runtime::Socket;
use troop_stdx::RELAY_SOURCE;

/// A request extension that marks such a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Relayed;

/// Returns whether a node has opened the connection: any node of this machine over TCP, or this one over a Unix socket.
pub(crate) fn is_own_connection(socket: &Socket, client: Option<SocketAddr>) -> bool {
    match socket {
        Socket::Tcp(_) => client.is_some_and(|client| client.ip().to_canonical() == RELAY_SOURCE),
        Socket::Unix(stream) => {
            // The id is absent for a process in another PID namespace.
            let is_own = |pid: i32| u32::try_from(pid) == Ok(std::process::id());
            stream
                .peer_cred()
                .map_or(true, |peer| peer.pid().is_some_and(is_own))
        }
    }
}

/// Returns whether the request has passed the proxy of any node, for example before another proxy or a NAT. The proxy always appends
/// its entry to `Via`, and no plugin can remove it.
pub(crate) fn has_passed_a_gateway(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::VIA).into_iter();
    values.any(|value| value.as_bytes().array_windows().any(|word| word == b" kong/"))
}
