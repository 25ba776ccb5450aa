//! Binds listening sockets. Each worker has a separate socket on the same address (`SO_REUSEPORT`), and the kernel
//! distributes the connections. A Unix socket or a socket from systemd has a single queue that all workers share.
//!
//! Any process of the same user may share a port, so a second gateway would silently take half of the connections. To
//! detect that, the address is first bound once without `SO_REUSEPORT`.

use crate::options::ListenOptions;
use socket2::{Socket, TcpKeepalive, Type};
use std::{
    error::Error as StdError,
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::Path,
    time::Duration,
};
use thiserror::Error;
use troop_runtime::{BoundListener, PortOptions, SocketFile, bind_port, is_inherited_udp};
use troop_stdx::ListenAddr;

/// The value of `TCP_NOTSENT_LOWAT`, which limits the unsent response bytes in the kernel. By default the kernel
/// accepts 4 MB (`tcp_wmem`) for a client that reads nothing, which hides how slow that client is. Bytes in flight do
/// not count, so fast connections with a long round trip are not slowed down.
///
/// In paired measurements on loopback with 64 MiB responses at 900 MB/s, this limit had no visible cost (1.07 and 1.00
/// times the throughput without a limit), while a quarter of it cost 10 to 20 %. At 100 MB/s neither value had a cost.
pub(super) const UNSENT_MAX_BYTES: u32 = 512 * 1024;

/// The TCP keepalive settings for client connections. They detect clients that have vanished, such as phones with a
/// WebSocket. They also keep load balancers from dropping idle connections, which Azure's does after four minutes and
/// AWS's after six.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(180))
    .with_interval(Duration::from_secs(30))
    .with_retries(4);

#[derive(Debug, Error)]
#[error("cannot listen on {address}: {source}")]
pub struct ListenError {
    pub address: ListenAddr,
    #[source]
    pub source: Box<dyn StdError + Send + Sync>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundAddress {
    /// The bound address. If port 0 was configured, this holds the port that the kernel chose.
    pub address: ListenAddr,
    pub tls: bool,
}

/// Which processes may currently hold a port that is about to be bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortUse {
    /// Any process may hold the port, so it is first bound without `SO_REUSEPORT` to check that it is free.
    Unknown,
    /// Workers of this process hold the port and are about to close it.
    ThisProcess,
}

/// Binds a listener. Returns its address, one socket per worker, and the socket file if it is a Unix socket.
pub(crate) fn listen(
    options: &ListenOptions,
    workers: usize,
) -> Result<(BoundAddress, Vec<BoundListener>, Option<SocketFile>), ListenError> {
    let failed = |source| ListenError {
        address: options.address.clone(),
        source,
    };
    let (address, sockets, file) = match &options.address {
        ListenAddr::Ip(address) => {
            let (address, sockets) = listen_on_port(*address, options, workers, PortUse::Unknown)
                .map_err(|error| failed(error.into()))?;
            (address.into(), sockets, None)
        }
        ListenAddr::Unix(path) => {
            let (sockets, file) = listen_on_unix_socket(path, options, workers).map_err(failed)?;
            (options.address.clone(), sockets, Some(file))
        }
    };
    let bound = BoundAddress {
        address,
        tls: options.tls,
    };
    Ok((bound, sockets, file))
}

pub(crate) fn listen_on_port(
    address: SocketAddr,
    options: &ListenOptions,
    workers: usize,
    port_use: PortUse,
) -> io::Result<(SocketAddr, Vec<BoundListener>)> {
    let backlog = i32::try_from(options.backlog).unwrap_or(i32::MAX);
    let finish = |socket: Socket| {
        // Accepted connections inherit these options. Errors are ignored, because a kernel without the options only
        // costs memory or time.
        let _ = socket.set_tcp_nodelay(true);
        let _ = socket.set_tcp_notsent_lowat(UNSENT_MAX_BYTES);
        let _ = socket.set_tcp_keepalive(&KEEPALIVE);
        socket.listen(backlog)?;
        Ok(TcpListener::from(socket))
    };
    let sockets = bind_shared(
        address,
        Type::STREAM,
        options.ipv6_only,
        workers,
        port_use,
        finish,
    )?;
    let address = sockets.first().map_or(Ok(address), TcpListener::local_addr)?;
    Ok((address, sockets.into_iter().map(BoundListener::Tcp).collect()))
}

fn listen_on_unix_socket(
    path: &Path,
    options: &ListenOptions,
    workers: usize,
) -> Result<(Vec<BoundListener>, SocketFile), Box<dyn StdError + Send + Sync>> {
    let (socket, file) = BoundListener::unix(path, options.file_mode, options.backlog)?;
    let shared: io::Result<Vec<BoundListener>> = (0..workers).map(|_| socket.share()).collect();
    Ok((shared?, file))
}

/// Returns one UDP socket per worker. The kernel distributes clients: all datagrams of a client go to the
/// same socket.
pub(crate) fn bind_udp(
    address: SocketAddr,
    ipv6_only: bool,
    workers: usize,
) -> Result<(SocketAddr, Vec<UdpSocket>), ListenError> {
    let failed = |source: io::Error| ListenError {
        address: address.into(),
        source: source.into(),
    };
    // An inherited socket is served by one worker only. If several workers read from it, a client's datagrams would be
    // split among them.
    let workers = if is_inherited_udp(address) { 1 } else { workers };
    let sockets = bind_udp_port(address, ipv6_only, workers, PortUse::Unknown).map_err(failed)?;
    let bound = sockets.first().map_or(Ok(address), UdpSocket::local_addr);
    Ok((bound.map_err(failed)?, sockets))
}

pub(crate) fn bind_udp_port(
    address: SocketAddr,
    ipv6_only: bool,
    workers: usize,
    port_use: PortUse,
) -> io::Result<Vec<UdpSocket>> {
    bind_shared(address, Type::DGRAM, ipv6_only, workers, port_use, |socket| {
        Ok(UdpSocket::from(socket))
    })
}

/// Converts an IPv4-mapped IPv6 address to IPv4, and leaves other addresses unchanged.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    (address.ip().to_canonical(), address.port()).into()
}

fn bind_shared<S>(
    address: SocketAddr,
    kind: Type,
    ipv6_only: bool,
    workers: usize,
    port_use: PortUse,
    finish: impl Fn(Socket) -> io::Result<S>,
) -> io::Result<Vec<S>> {
    let options = |shared| PortOptions { ipv6_only, shared };
    if address.port() != 0 && port_use == PortUse::Unknown {
        drop(bind_port(address, kind, options(false))?);
    }
    let mut address = address;
    let mut sockets = Vec::with_capacity(workers);
    for _ in 0..workers {
        let socket = bind_port(address, kind, options(true))?;
        socket.set_nonblocking(true)?;
        address = socket.local_addr()?.as_socket().unwrap_or(address);
        sockets.push(finish(socket)?);
    }
    Ok(sockets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::SockRef;
    use std::{io::Write, net::TcpStream};

    fn any_port() -> ListenOptions {
        ListenOptions::plain(SocketAddr::from(([127, 0, 0, 1], 0)))
    }

    #[test]
    fn workers_share_one_port() {
        let (bound, sockets, _) = listen(&any_port(), 3).expect("sockets");
        assert_eq!(sockets.len(), 3);
        for socket in &sockets {
            let BoundListener::Tcp(socket) = socket else {
                panic!("{socket:?}");
            };
            assert_eq!(socket.local_addr().ok(), bound.address.ip());
        }
    }

    #[test]
    fn the_kernel_buffers_little_for_a_client_that_reads_nothing() {
        let (bound, mut sockets, _) = listen(&any_port(), 1).expect("a socket");
        let address = bound.address.ip().expect("no unix socket");
        let _client = TcpStream::connect(address).expect("a connection");
        let Some(BoundListener::Tcp(socket)) = sockets.pop() else {
            panic!("a socket for TCP");
        };
        socket.set_nonblocking(false).expect("a blocking socket");
        let (mut stream, _) = socket.accept().expect("a client");
        stream.set_nonblocking(true).expect("a non-blocking socket");
        let piece = [0; 16 * 1024];
        let mut taken = 0;
        while let Ok(count) = stream.write(&piece) {
            taken += count;
            assert!(taken < 2 << 20, "the kernel takes it all");
        }
        assert!(taken >= UNSENT_MAX_BYTES as usize, "{taken}");
    }

    #[test]
    fn connections_of_clients_are_kept_alive_and_send_without_delay() {
        let (bound, mut sockets, _) = listen(&any_port(), 1).expect("a socket");
        let _client = TcpStream::connect(bound.address.ip().expect("no unix socket")).expect("a connection");
        let Some(BoundListener::Tcp(socket)) = sockets.pop() else {
            panic!("a socket for TCP");
        };
        socket.set_nonblocking(false).expect("a blocking socket");
        let (stream, _) = socket.accept().expect("a client");
        assert!(SockRef::from(&stream).keepalive().expect("a socket"));
        assert!(stream.nodelay().expect("a socket"));
    }

    #[test]
    fn a_port_that_another_gateway_shares_is_in_use() {
        let (bound, _sockets, _) = listen(&any_port(), 1).expect("sockets");
        let error = listen(&ListenOptions::plain(bound.address.clone()), 1).expect_err("the port is taken");
        let source = error.source.downcast_ref().map(io::Error::kind);
        assert_eq!(source, Some(io::ErrorKind::AddrInUse));
        assert!(error.to_string().contains(&bound.address.to_string()));
    }
}
