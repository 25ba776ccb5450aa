//! Identifies the client of a new connection: reads the PROXY header and applies the connection limit per address.
//!
//! Connections from trusted proxies are not limited, because many clients share one proxy.

use crate::{
    downstream::proxy_protocol::{self, ProxyHeaderError},
    protections::admission::connections::ConnectionSlot,
    proxy::{
        client::{ClientSource, DRAIN_GRACE},
        worker::Worker,
    },
};
use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
};
use tokio::time::{sleep, timeout};
use troop_runtime::Socket;
use troop_settings::RealIpHeader;
use troop_stdx::ClientAddr;

/// Reads the PROXY header, if one is expected, and applies the connection limit per address. Returns `None` if the
/// connection must be closed without a response. `is_raw` is true for connections that are proxied as TCP streams.
pub(crate) async fn identify_client(
    worker: &Worker,
    slot: Rc<ConnectionSlot>,
    stream: &Socket,
    address: Option<SocketAddr>,
    expects_proxy_header: bool,
    is_raw: bool,
) -> Option<ClientSource> {
    let forwarded_address = if expects_proxy_header {
        // The future that reads the header is boxed. Otherwise its memory would stay part of the connection's task
        // until the connection closes.
        match Box::pin(async {
            if !wait_for_first_byte(worker, stream).await {
                return Err(ProxyHeaderError::Late);
            }
            proxy_protocol::read_proxy_header(stream, worker.options.limits.head_timeout).await
        })
        .await
        {
            Ok(forwarded_address) => {
                forwarded_address.map(|address| (address.ip().to_canonical(), address.port()).into())
            }
            Err(error) => {
                tracing::debug!(client = %ClientAddr::from(address), %error, "missing or invalid PROXY header");
                return None;
            }
        }
    } else {
        None
    };
    let source = ClientSource {
        address,
        forwarded_address,
        permit: None,
        slot,
    };
    count_client(worker, source, is_raw)
}

/// Counts the connection against the limit per client address. Returns `None` if the address already has too many
/// connections.
pub(crate) fn count_client(worker: &Worker, mut source: ClientSource, is_raw: bool) -> Option<ClientSource> {
    if let Some(max) = worker.options.limits.connections_per_ip_max
        && let Some(counted) = counted_address(worker, &source, is_raw)
    {
        source.permit = worker.connection_limiter.acquire(counted, max);
        if source.permit.is_none() {
            worker.metrics.rejected.increment();
            tracing::debug!(client = %counted, "per-address connection limit reached");
            return None;
        }
    }
    Some(source)
}

/// Waits for the first byte of a connection. Returns false if the wait times out, or if the worker starts draining,
/// because a silent connection must not delay the shutdown.
pub(crate) async fn wait_for_first_byte(worker: &Worker, stream: &Socket) -> bool {
    let mut first = [0];
    let first = timeout(worker.options.limits.head_timeout, stream.peek(&mut first));
    unless_drained(worker, first)
        .await
        .is_some_and(|seen| seen.is_ok())
}

/// Awaits `first_bytes`. Returns `None` if the worker is draining and the future does not complete within
/// [`DRAIN_GRACE`].
pub(crate) async fn unless_drained<T>(worker: &Worker, first_bytes: impl Future<Output = T>) -> Option<T> {
    let drained = async {
        worker.until_draining().await;
        sleep(DRAIN_GRACE).await;
    };
    tokio::select! {
        biased;
        seen = first_bytes => Some(seen),
        () = drained => None,
    }
}

/// Returns the address that the connection limit applies to: the socket's remote address, or the address that a trusted
/// proxy reports in the PROXY header. Returns `None` if the connection is not limited, for example on a Unix socket.
fn counted_address(worker: &Worker, source: &ClientSource, is_raw: bool) -> Option<IpAddr> {
    let options = &worker.options;
    let socket_address = ClientAddr::from(source.address);
    if !options.is_trusted(socket_address) {
        return socket_address.ip();
    }
    let forwarded = source.forwarded_address.map(|address| address.ip());
    match options.real_ip.source {
        _ if is_raw => forwarded,
        RealIpHeader::ProxyProtocol => forwarded,
        RealIpHeader::Auto => forwarded.filter(|address| !options.is_trusted(ClientAddr::Ip(*address))),
        RealIpHeader::Field(_) => None,
    }
}
