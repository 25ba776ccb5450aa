//! TCP and unix socket listeners.
//! A socket is bound first and registered with an async runtime later: binding errors must stop the start
//! before anything else runs, and each worker registers the listener with its own runtime.

use crate::{
    port::{PortOptions, bind_port},
    socket::Socket,
    unix_socket::{SocketFile, UnixSocketError, bind_unix},
};
use socket2::Type;
use std::{io, net::SocketAddr, os::unix::net as unix, path::Path};
use tokio::net::{TcpListener, UnixListener};
use troop_stdx::descriptors;

/// A bound socket that does not accept connections yet.
#[derive(Debug)]
pub enum BoundListener {
    Tcp(std::net::TcpListener),
    Unix(unix::UnixListener),
}

impl BoundListener {
    /// Listens on a TCP port.
    ///
    /// # Errors
    /// As for [`bind_port`].
    pub fn tcp(address: SocketAddr, ipv6_only: bool, backlog: u32) -> io::Result<Self> {
        let options = PortOptions {
            ipv6_only,
            ..PortOptions::default()
        };
        let socket = bind_port(address, Type::STREAM, options)?;
        socket.set_nonblocking(true)?;
        socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
        Ok(BoundListener::Tcp(socket.into()))
    }

    /// Binds a unix socket with this file mode. The file is removed when the returned [`SocketFile`] is
    /// dropped.
    ///
    /// # Errors
    /// See [`UnixSocketError`].
    pub fn unix(path: &Path, mode: u32, backlog: u32) -> Result<(Self, SocketFile), UnixSocketError> {
        let (listener, file) = bind_unix(path, mode, backlog)?;
        Ok((BoundListener::Unix(listener), file))
    }

    /// Another handle on the same socket and its backlog.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn share(&self) -> io::Result<Self> {
        match self {
            BoundListener::Tcp(listener) => listener.try_clone().map(BoundListener::Tcp),
            BoundListener::Unix(listener) => listener.try_clone().map(BoundListener::Unix),
        }
    }

    /// Registers the socket with the current async runtime.
    ///
    /// # Errors
    /// The runtime refuses the socket.
    pub fn open(self) -> io::Result<Listener> {
        match self {
            BoundListener::Tcp(listener) => TcpListener::from_std(listener).map(Listener::Tcp),
            BoundListener::Unix(listener) => UnixListener::from_std(listener).map(Listener::Unix),
        }
    }
}

/// A socket that accepts connections.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Listener::Tcp(listener)
    }
}

impl Listener {
    /// The local address; `None` for a unix socket.
    pub fn local(&self) -> Option<SocketAddr> {
        match self {
            Listener::Tcp(listener) => listener.local_addr().ok(),
            Listener::Unix(_) => None,
        }
    }

    /// Accepts a connection and returns the client's address; `None` for a unix socket. Cancel safe: dropping
    /// the future loses no connection.
    ///
    /// # Errors
    /// The kernel cannot accept, usually because the process has no file descriptors left.
    pub async fn accept(&self) -> io::Result<(Socket, Option<SocketAddr>)> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, client) = listener.accept().await?;
                Ok((Socket::Tcp(descriptors::checked(stream)?), Some(client)))
            }
            Listener::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                Ok((Socket::Unix(descriptors::checked(stream)?), None))
            }
        }
    }
}
