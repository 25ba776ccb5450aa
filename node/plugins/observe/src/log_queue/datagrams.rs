//! Sends UDP datagrams. Lost datagrams are not detected.

use bytes::Bytes;
use serde::Deserialize;
use std::io;
use tokio::time::timeout;
use troop_client::{Egress, resolve, udp_socket};
use troop_export::SendError;
use troop_plugins_shared::config::Milliseconds;

#[derive(Deserialize)]
pub(crate) struct Datagrams {
    pub host: String,
    pub port: u16,
    pub timeout: Milliseconds,
    #[serde(skip, default = "Egress::current")]
    pub egress: Egress,
}

impl Datagrams {
    pub async fn send(&self, datagrams: &[Bytes]) -> Result<(), SendError> {
        let sent = timeout(self.timeout.0, self.send_all(datagrams)).await;
        Ok(sent.map_err(|_| SendError::Timeout)??)
    }

    /// The host name is resolved for every batch, because the collector's address may change.
    async fn send_all(&self, datagrams: &[Bytes]) -> io::Result<()> {
        let addresses = resolve(&self.host, self.port, self.egress).await?;
        let (socket, to) = udp_socket(&self.host, &addresses).await?;
        for datagram in datagrams {
            socket.send_to(datagram, to).await?;
        }
        Ok(())
    }
}
