//! The input of a lookup. It borrows everything and reads headers through a trait, so that the crate is
//! independent of the HTTP library.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a, H: ?Sized> {
    /// As the client sent it.
    pub method: &'a str,
    pub host: &'a str,
    /// The port of the listener; used when `host` has none.
    pub port: u16,
    /// As returned by [`normalize_path`](crate::normalize_path).
    pub path: &'a str,
    /// Without the question mark, not decoded; empty when there is none.
    pub query: &'a str,
    pub headers: &'a H,
    pub tls: Tls<'a>,
    /// The client's address, or the one that a trusted proxy sent, with the port of the connection.
    pub source: SocketAddr,
    /// The address the client connected to.
    pub destination: SocketAddr,
}

/// The unspecified address, for requests that are only explained.
pub const UNSPECIFIED_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tls<'a> {
    /// Plain text. Kong: a route's `snis` are then not looked at.
    Plain,
    Https {
        /// Server name from the ClientHello.
        sni: Option<&'a str>,
    },
}

pub trait Headers {
    /// Whether `test` accepts any value of the header `name`; stops at the first accepted one.
    ///
    /// `name` is in lower case with `-` between words. Kong: `x_case` on the wire is the same header as
    /// `x-case`, so an implementation that lets underscores in treats them as `-`.
    fn any(&self, name: &str, test: &mut dyn FnMut(&[u8]) -> bool) -> bool;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct NoHeaders;

impl Headers for NoHeaders {
    fn any(&self, _name: &str, _test: &mut dyn FnMut(&[u8]) -> bool) -> bool {
        false
    }
}

/// Name and value pairs, names in lower case.
impl Headers for [(&str, &str)] {
    fn any(&self, name: &str, test: &mut dyn FnMut(&[u8]) -> bool) -> bool {
        self.iter()
            .any(|(key, value)| *key == name && test(value.as_bytes()))
    }
}
