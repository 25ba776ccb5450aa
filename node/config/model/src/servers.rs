//! The servers that services, targets and plugins lead to. Two spellings of one address are one server. Names are not looked
//! up in the DNS, so a name and its address are two servers.

use std::{
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

/// Kong: a target without a port has this one.
const TARGET_PORT: u16 = 8000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Server {
    /// The name in lower case and without a final dot, or the canonical text of the address.
    host: String,
    port: u16,
}

impl Server {
    pub fn new(host: &str, port: u16) -> Server {
        let name = host
            .trim_matches(['[', ']'])
            .trim_end_matches('.')
            .to_ascii_lowercase();
        let host = match name.parse::<IpAddr>().map(|address| address.to_canonical()) {
            Ok(address) if address.is_unspecified() => Ipv4Addr::LOCALHOST.to_string(),
            Ok(address) => address.to_string(),
            Err(_) if name == "localhost" => Ipv4Addr::LOCALHOST.to_string(),
            Err(_) => name,
        };
        Server { host, port }
    }

    /// Reads the field `target` of a target.
    pub fn of_target(text: &str) -> Server {
        let split = text
            .rsplit_once(':')
            .filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
        match split.and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some((host, port)) => Server::new(host, port),
            None => Server::new(text, TARGET_PORT),
        }
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Returns the socket address, unless the server has a name.
    pub fn address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse().ok()?, self.port))
    }

    /// Returns a short key for an index, which other servers may share.
    pub(crate) fn key(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address() {
            Some(address) => address.fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_address_are_one_server() {
        for (target, host, port) in [
            ("API.test.:80", "api.test", 80),
            ("localhost:81", "127.0.0.1", 81),
            ("0.0.0.0:81", "127.0.0.1", 81),
            ("[0000:0000:0000:0000:0000:0000:0000:0001]:82", "::1", 82),
            ("[::ffff:10.0.0.1]:83", "10.0.0.1", 83),
            ("a.test", "a.test", 8000),
        ] {
            assert_eq!(Server::of_target(target), Server::new(host, port), "{target}");
        }
        assert_ne!(Server::new("a.test", 80), Server::new("a.test", 81));
    }
}
