//! Addresses of clients and listeners: an IP address or a unix socket.
//!
//! A client on a unix socket has no IP address. It has a separate variant, so that it is never mistaken for an IP
//! address, least of all for a trusted one.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientAddr {
    Ip(IpAddr),
    /// A client on this machine that connected through a unix socket.
    Unix,
}

impl ClientAddr {
    pub fn ip(self) -> Option<IpAddr> {
        match self {
            ClientAddr::Ip(address) => Some(address),
            ClientAddr::Unix => None,
        }
    }
}

impl From<IpAddr> for ClientAddr {
    fn from(address: IpAddr) -> Self {
        ClientAddr::Ip(address)
    }
}

impl From<SocketAddr> for ClientAddr {
    /// An IPv4-mapped IPv6 address, as a dual-stack socket reports it, becomes an IPv4 address.
    fn from(address: SocketAddr) -> Self {
        ClientAddr::Ip(address.ip().to_canonical())
    }
}

impl From<Option<SocketAddr>> for ClientAddr {
    fn from(address: Option<SocketAddr>) -> Self {
        address.map_or(ClientAddr::Unix, ClientAddr::from)
    }
}

impl fmt::Display for ClientAddr {
    /// Formats the address as nginx does: the IP address, or `unix:` for a Unix socket.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddr::Ip(address) => address.fmt(f),
            ClientAddr::Unix => f.write_str(UNIX),
        }
    }
}

/// The source address from which a node connects to an API of any node on its machine, for a route, a plugin or a script.
/// Other programs have no reason to use this loopback address.
pub const RELAY_SOURCE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 116, 114, 112));

const UNIX: &str = "unix:";

/// An address to listen on or to connect to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ListenAddr {
    /// An IP address and port. Port 0 means any free port.
    Ip(SocketAddr),
    /// The path of the socket file.
    Unix(PathBuf),
}

/// Linux limits a Unix socket path to 108 bytes, including the terminating zero.
const UNIX_PATH_MAX_BYTES: usize = 107;

impl ListenAddr {
    /// Parses `unix:PATH` and returns the path, or `None` if the text does not start with `unix:`.
    ///
    /// # Errors
    /// Returns a phrase that says what is wrong with the path.
    pub fn unix_path(text: &str) -> Option<Result<PathBuf, String>> {
        let path = text.strip_prefix(UNIX)?;
        Some(if !Path::new(path).is_absolute() {
            Err(format!(
                "has '{text}' in it: the path of a unix socket begins with /"
            ))
        } else if path.len() > UNIX_PATH_MAX_BYTES {
            Err(format!(
                "has '{text}' in it: the path of a unix socket may have {UNIX_PATH_MAX_BYTES} bytes"
            ))
        } else {
            Ok(PathBuf::from(path))
        })
    }

    pub fn ip(&self) -> Option<SocketAddr> {
        match self {
            ListenAddr::Ip(address) => Some(*address),
            ListenAddr::Unix(_) => None,
        }
    }

    /// Returns whether this address is reachable only from this machine.
    pub fn is_local(&self) -> bool {
        self.ip().is_none_or(|address| address.ip().is_loopback())
    }
}

impl From<SocketAddr> for ListenAddr {
    fn from(address: SocketAddr) -> Self {
        ListenAddr::Ip(address)
    }
}

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddr::Ip(address) => address.fmt(f),
            ListenAddr::Unix(path) => write!(f, "{UNIX}{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_written_as_nginx_writes_it() {
        let check = |address: &str, written: &str| {
            let addr = ClientAddr::from(address.parse::<SocketAddr>().expect("an address"));
            assert_eq!(addr.to_string(), written);
        };
        check("9.9.9.9:80", "9.9.9.9");
        check("[::ffff:9.9.9.9]:80", "9.9.9.9");
        check("[2001:db8::1]:80", "2001:db8::1");
        assert_eq!(ClientAddr::from(None).to_string(), "unix:");
        assert_eq!(ClientAddr::Unix.ip(), None);
    }

    #[test]
    fn a_unix_socket_has_an_absolute_path_that_the_kernel_can_hold() {
        let check = |text: &str, expected: Option<Result<&str, &str>>| {
            let parsed = ListenAddr::unix_path(text).map(|path| path.map(ListenAddr::Unix));
            match (parsed, expected) {
                (None, None) => {}
                (Some(Ok(parsed)), Some(Ok(state))) => assert_eq!(parsed.to_string(), state),
                (Some(Err(reason)), Some(Err(part))) => assert!(reason.contains(part), "{reason}"),
                (parsed, expected) => panic!("{text}: {parsed:?}, expected {expected:?}"),
            }
        };
        check("unix:/run/t.sock", Some(Ok("unix:/run/t.sock")));
        check("unix:t.sock", Some(Err("begins with /")));
        check("unix:", Some(Err("begins with /")));
        check("127.0.0.1:80", None);
        let long = |bytes: usize| format!("unix:/{}", "a".repeat(bytes - 1));
        check(&long(107), Some(Ok(&long(107))));
        check(&long(108), Some(Err("107 bytes")));
    }
}
