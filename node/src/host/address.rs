//! Binds the listening addresses before anything else starts, and determines the address that other nodes
//! connect to.

use anyhow::{Context, Result, bail};
use rustix::io::Errno;
use std::error::Error as StdError;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};
use troop_cluster::advertise::{known_elsewhere, outbound_ip};
use troop_raft_store::RaftStore;
use troop_runtime::{BoundListener as Socket, SocketFile, bind_udp, close_unused_sockets, inherited_tcp};
use troop_settings::{HostPort, Listen, Loaded, Settings, StreamListen};
use troop_stdx::ListenAddr;

/// The file mode of the Admin API's Unix socket. Only the node's own user may connect, because access to the socket
/// gives full control of the cluster.
const ADMIN_FILE_MODE: u32 = 0o600;
/// The file mode of the Unix sockets of the proxy and of the read-only Status API. Every local user may connect, as
/// with a loopback port.
const PUBLIC_FILE_MODE: u32 = 0o666;

/// Bound listeners of the peer port and the APIs.
pub struct BoundListeners {
    pub peer: TcpListener,
    pub apis: ApiListeners,
}

pub struct ApiListeners {
    pub admin: Vec<ApiListener>,
    pub status: Vec<ApiListener>,
    /// The console's listeners, each with its entry in `admin_gui_listen`.
    pub console: Vec<(Listen, ApiListener)>,
}

/// A bound listener of the Admin or status API.
pub struct ApiListener {
    pub address: ListenAddr,
    pub socket: Socket,
    /// The socket's file, if it is a unix socket.
    pub file: Option<SocketFile>,
    pub tls: bool,
    /// Whether HTTP/2 is allowed.
    pub http2: bool,
}

impl ApiListener {
    /// Returns the listener's address. If the setting has port 0, the result has the port that the kernel chose.
    pub fn bound_address(&self) -> ListenAddr {
        match &self.socket {
            Socket::Tcp(socket) => socket.local_addr().map_or(self.address.clone(), ListenAddr::Ip),
            Socket::Unix(_) => self.address.clone(),
        }
    }
}

/// Binds all listeners except the proxy's, and checks that the proxy's addresses are free. This runs first, so that a
/// process that cannot get all its ports fails before it joins a cluster.
pub fn bind(settings: &Settings) -> Result<BoundListeners> {
    let bound = bind_each(settings);
    // Report unused systemd sockets even after an error, because such a socket may be what occupies the port.
    for address in close_unused_sockets() {
        tracing::warn!(%address, "a socket from systemd is not used; a listener needs the same address");
    }
    bound
}

fn bind_each(settings: &Settings) -> Result<BoundListeners> {
    for listen in &settings.proxy_listen {
        // Test the port by binding without `SO_REUSEPORT`. The workers bind with that option, so they would silently
        // share the port with another process.
        drop(bind_listener("proxy_listen", listen, PUBLIC_FILE_MODE)?);
        if let (ListenAddr::Ip(address), true) = (&listen.address, listen.quic) {
            // This also claims a socket from systemd, which would otherwise be closed as unused.
            drop(with_hint(
                "proxy_listen",
                &format!("{address} (UDP)"),
                bind_udp(*address),
            )?);
        }
    }
    for listen in &settings.stream_listen {
        match listen {
            StreamListen::Tcp(listen) => drop(bind_listener("stream_listen", listen, PUBLIC_FILE_MODE)?),
            StreamListen::Udp(address) => drop(with_hint("stream_listen", address, bind_udp(*address))?),
        }
    }
    let peer = bind_peer(settings.peer_listen)?;
    let apis = ApiListeners {
        admin: bind_all("admin_listen", &settings.admin_listen, ADMIN_FILE_MODE)?,
        status: bind_all("status_listen", &settings.status_listen, PUBLIC_FILE_MODE)?,
        console: bind_console(settings),
    };
    let consoles = apis.console.iter().map(|(_, listener)| listener);
    let listeners = apis.admin.iter().chain(&apis.status).chain(consoles);
    announce(listeners.filter_map(|listener| listener.bound_address().ip()))
        .context("cannot announce the addresses of the APIs to the nodes of this machine")?;
    Ok(BoundListeners { peer, apis })
}

/// Announces the addresses of the APIs. A node that is exiting frees its ports before their announcements, so this waits
/// for those.
fn announce(addresses: impl Iterator<Item = SocketAddr>) -> io::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(10);
    // A node without any API must declare itself too.
    troop_client::announce_apis([])?;
    for address in addresses {
        while let Err(error) = troop_client::announce_apis([address]) {
            if error.kind() != io::ErrorKind::AddrInUse || Instant::now() > deadline {
                return Err(error);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
    Ok(())
}

/// Binds the console's listeners. A failure is only logged, because several nodes on one machine share the default
/// console address, and that must not keep a gateway from starting.
fn bind_console(settings: &Settings) -> Vec<(Listen, ApiListener)> {
    let listens = settings
        .admin_gui_listen
        .iter()
        .filter(|listen| settings.opens_console(listen));
    let bound =
        listens.filter_map(
            |listen| match bind_listener("admin_gui_listen", listen, ADMIN_FILE_MODE) {
                Ok(bound) => Some((listen.clone(), bound)),
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "no console at this address");
                    None
                }
            },
        );
    bound.collect()
}

fn bind_all(setting: &str, listens: &[Listen], file_mode: u32) -> Result<Vec<ApiListener>> {
    listens
        .iter()
        .map(|listen| bind_listener(setting, listen, file_mode))
        .collect()
}

fn bind_listener(setting: &str, listen: &Listen, file_mode: u32) -> Result<ApiListener> {
    let (socket, file) = match &listen.address {
        ListenAddr::Ip(address) => {
            let bound = Socket::tcp(*address, listen.ipv6_only, listen.backlog);
            (with_hint(setting, address, bound)?, None)
        }
        ListenAddr::Unix(path) => {
            let bound = Socket::unix(path, listen.mode.unwrap_or(file_mode), listen.backlog);
            let (socket, file) = with_hint(setting, &listen.address, bound)?;
            (socket, Some(file))
        }
    };
    Ok(ApiListener {
        address: listen.address.clone(),
        socket,
        file,
        tls: listen.ssl,
        http2: listen.http2,
    })
}

pub fn without_missing_ipv6(loaded: Loaded) -> Loaded {
    troop_settings::without_missing_ipv6(loaded, is_missing)
}

/// Returns whether `address` cannot be bound because the machine has no IPv6. Only wildcard and loopback addresses are
/// tested, because other addresses can be missing for other reasons.
fn is_missing(address: SocketAddr) -> bool {
    let ip = address.ip();
    let reasons = [Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL].map(|errno| Some(errno.raw_os_error()));
    let is_general = ip.is_unspecified() || ip.is_loopback();
    is_general && TcpListener::bind((ip, 0)).is_err_and(|error| reasons.contains(&error.raw_os_error()))
}

/// Binds the peer port. There is only one peer address, so `[::]` accepts IPv4 connections too.
fn bind_peer(address: SocketAddr) -> Result<TcpListener> {
    let bind = || {
        if let Some(socket) = inherited_tcp(address) {
            return socket.map(TcpListener::from);
        }
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok::<_, std::io::Error>(listener)
    };
    with_hint("peer_listen", &address, bind())
}

/// Adds a hint to a bind error, for an address that is in use, needs privileges, or does not belong to this machine.
fn with_hint<S, E>(setting: &str, address: &dyn Display, bound: Result<S, E>) -> Result<S>
where
    E: StdError + Send + Sync + 'static,
{
    let kind = bound.as_ref().err().and_then(|error| {
        let error: &(dyn StdError + 'static) = error;
        error.downcast_ref::<io::Error>().map(io::Error::kind)
    });
    bound.with_context(|| match kind {
        Some(io::ErrorKind::PermissionDenied) => format!(
            "{setting} {address} cannot be bound without permission: ports below 1024 need CAP_NET_BIND_SERVICE \
             (AmbientCapabilities=CAP_NET_BIND_SERVICE in a systemd unit, or setcap cap_net_bind_service=+ep on the program)"
        ),
        Some(io::ErrorKind::AddrNotAvailable) => format!(
            "{setting} {address} cannot be bound, because this machine does not have the address now: set {setting} to one \
             that it has, or to 0.0.0.0 for all"
        ),
        _ => format!("{setting} {address} cannot be bound: stop what uses it, or set {setting} to another address"),
    })
}

/// Returns the address that other nodes use to connect to this node. It is the `advertise` setting, or else this
/// machine's address on the route to `towards`, the nodes to join.
pub fn advertise(settings: &Settings, peer: &TcpListener, towards: &[HostPort]) -> Result<String> {
    if let Some(advertise) = &settings.advertise {
        let ip = advertise.host.parse::<IpAddr>();
        if ip.is_ok_and(|ip| ip.is_unspecified()) {
            bail!(
                "advertise {advertise} leads to no machine: set it to the address at which other nodes reach this one, or \
                 leave it out"
            );
        }
        return Ok(advertise.to_string());
    }
    let mut address = peer.local_addr().context("the peer listener has no address")?;
    if address.ip().is_unspecified() {
        address.set_ip(outbound_ip(towards, address.is_ipv6()));
    }
    Ok(address.to_string())
}

/// Returns the address to advertise, given the address `found` by [`advertise`]. A node that starts before its network
/// is up, as after a power failure, finds only a loopback address. In that case it keeps the address that the other
/// members already know.
pub fn prefer_known_address(settings: &Settings, found: String, store: &RaftStore) -> Result<String> {
    if settings.advertise.is_some() || !settings.peer_listen.ip().is_unspecified() {
        return Ok(found);
    }
    let members = store.stored_members()?;
    let Some(known) = known_elsewhere(&found, store.node_id(), &members) else {
        return Ok(found);
    };
    tracing::warn!(
        advertise = known,
        "this machine has no network yet; the other nodes go on with the address that they know"
    );
    Ok(known.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_error_says_what_to_do() {
        for (kind, advice) in [
            (io::ErrorKind::PermissionDenied, "CAP_NET_BIND_SERVICE"),
            (io::ErrorKind::AddrInUse, "stop what uses it"),
            (io::ErrorKind::AddrNotAvailable, "does not have the address"),
        ] {
            let bound: Result<(), io::Error> = Err(kind.into());
            let message = with_hint("proxy_listen", &"0.0.0.0:80", bound).expect_err("it is not bound");
            let message = message.to_string();
            assert!(message.starts_with("proxy_listen 0.0.0.0:80 "), "{message}");
            assert!(message.contains(advice), "{message}");
        }
    }
}
