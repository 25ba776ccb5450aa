//! Sends UDP datagrams. Lost datagrams are not detected.

use super::batch_sender::SendError;
use crate::shared::config::{Config, wrong};
use bytes::Bytes;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    net::{UdpSocket, lookup_host},
    time::timeout,
};
use troop_plugin_api::Misconfigured;
use troop_schema::Record;

pub(crate) struct Datagrams {
    pub host: String,
    pub port: u16,
    pub timeout: Duration,
}

impl Datagrams {
    /// Reads `host`, `port` and `timeout`.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config);
        Ok(Datagrams {
            host: config
                .text("host")
                .ok_or_else(|| wrong("host", "missing"))?
                .to_owned(),
            port: config.integer("port")?,
            timeout: config.milliseconds("timeout", 10_000.0)?,
        })
    }

    pub async fn send(&self, datagrams: &[Bytes]) -> Result<(), SendError> {
        let sent = timeout(self.timeout, self.send_all(datagrams)).await;
        Ok(sent.map_err(|_| SendError::Timeout)??)
    }

    /// The name is resolved each time, since the collector may move.
    async fn send_all(&self, datagrams: &[Bytes]) -> io::Result<()> {
        let found = lookup_host((self.host.as_str(), self.port)).await?;
        let to = preferred(found).ok_or(io::ErrorKind::NotFound)?;
        let from: SocketAddr = match to {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(from).await?;
        for datagram in datagrams {
            socket.send_to(datagram, to).await?;
        }
        Ok(())
    }
}

/// Kong: IPv4 first. Many agents listen on the IPv4 address of `localhost` only, and nobody tells of datagrams that
/// are sent to the other one.
fn preferred(found: impl Iterator<Item = SocketAddr>) -> Option<SocketAddr> {
    found.min_by_key(SocketAddr::is_ipv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_are_sent_to_the_first_ipv4_address_if_there_is_one() {
        let chosen = |found: &[&str]| {
            let found = found.iter().map(|text| text.parse().expect("an address"));
            preferred(found).map(|address| address.to_string())
        };
        let found = ["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"];
        assert_eq!(chosen(&found).as_deref(), Some("127.0.0.1:1"));
        assert_eq!(chosen(&found[..1]).as_deref(), Some("[::1]:1"));
    }
}
