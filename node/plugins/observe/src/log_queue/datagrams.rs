//! Sends UDP datagrams. Lost datagrams are not detected.

use bytes::Bytes;
use std::{io, time::Duration};
use tokio::time::timeout;
use troop_client::{resolve, udp_socket};
use troop_export::SendError;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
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
        let (socket, to) = udp_socket(&resolve(&self.host, self.port).await?).await?;
        for datagram in datagrams {
            socket.send_to(datagram, to).await?;
        }
        Ok(())
    }
}
