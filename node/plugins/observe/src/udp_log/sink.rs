//! Sends one datagram per record.

use crate::log_queue::{SendError, Sink, datagrams::Datagrams};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use troop_plugin_api::{Misconfigured, Plugin, Setup};

pub(super) struct Receiver(Datagrams);

impl Receiver {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        setup.read(plugin).map(Receiver)
    }
}

impl Sink for Receiver {
    fn name(&self) -> &'static str {
        "udp-log"
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        self.0.send(batch).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_queue::read_with;
    use serde_json::json;
    use tokio::net::UdpSocket;

    #[tokio::test]
    async fn an_external_only_instance_sends_nothing_to_the_node() {
        let receiver = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let port = receiver.local_addr().expect("an address").port();
        let config = json!({"host": "127.0.0.1", "port": port});
        let read = || read_with(crate::udp_log::plugin, Receiver::configure, &config);
        let mut sink = troop_client::Egress::ExternalOnly.scope(read).expect("a sink");
        let batch = [Bytes::from_static(b"a")];
        assert!(sink.deliver(&batch).await.is_err());
    }

    #[tokio::test]
    async fn each_record_is_a_datagram() {
        let receiver = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let port = receiver.local_addr().expect("an address").port();
        let config = json!({"host": "127.0.0.1", "port": port});
        let mut sink = read_with(crate::udp_log::plugin, Receiver::configure, &config).expect("a sink");
        let batch = [Bytes::from_static(b"a"), Bytes::from_static(b"bc")];
        sink.deliver(&batch).await.expect("sent");
        let mut buffer = [0; 16];
        for expected in ["a", "bc"] {
            let bytes = receiver.recv(&mut buffer).await.expect("a datagram");
            assert_eq!(&buffer[..bytes], expected.as_bytes());
        }
    }
}
