//! Sends a line per record over TCP.

use crate::log_queue::{SendError, Sink, connection::Destination, lines::Lines};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use troop_client::Egress;
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::Milliseconds;

pub(super) struct Receiver(Lines);

#[derive(Deserialize)]
struct Options {
    host: String,
    port: u16,
    tls: bool,
    tls_sni: Option<String>,
    ssl_verify: Option<bool>,
    timeout: Milliseconds,
    keepalive: Milliseconds,
}

impl Receiver {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let options: Options = setup.read(plugin)?;
        let name = options.tls_sni.unwrap_or_else(|| options.host.clone());
        let destination = Destination {
            host: options.host,
            port: options.port,
            tls: options.tls.then_some(name),
            ssl_verify: options.ssl_verify,
            egress: Egress::current(),
        };
        let (timeout, keepalive) = (options.timeout.0, options.keepalive.0);
        Ok(Receiver(Lines::new(destination, timeout, keepalive)))
    }
}

impl Sink for Receiver {
    fn name(&self) -> &'static str {
        "tcp-log"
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
    use std::time::Duration;
    use tokio::{
        io::{AsyncBufReadExt as _, BufReader},
        net::{TcpListener, TcpSocket},
        time::timeout,
    };

    async fn collector() -> (TcpListener, Receiver) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let config = json!({"host": "127.0.0.1", "port": port, "tls": false});
        let lines = read_with(crate::tcp_log::plugin, Receiver::configure, &config);
        (listener, lines.expect("lines"))
    }

    async fn deliver(lines: &mut Receiver, line: &'static str) {
        lines.deliver(&[Bytes::from(line)]).await.expect("sent");
    }

    #[tokio::test]
    async fn lines_arrive_in_order_over_one_connection() {
        let (listener, mut lines) = collector().await;
        deliver(&mut lines, "a").await;
        deliver(&mut lines, "b").await;
        let (stream, _) = listener.accept().await.expect("a connection");
        let mut received = BufReader::new(stream).lines();
        assert_eq!(received.next_line().await.expect("a line").as_deref(), Some("a"));
        assert_eq!(received.next_line().await.expect("a line").as_deref(), Some("b"));
        let address = listener.local_addr().expect("an address");
        drop((received, listener));
        // Bound but not listening, so that no other test gets the port.
        let reserved = TcpSocket::new_v4().expect("a socket");
        reserved.set_reuseaddr(true).expect("an option");
        reserved.bind(address).expect("the same port");
        let refused = lines.deliver(&[Bytes::from_static(b"c")]).await;
        assert!(refused.is_err(), "the collector has stopped listening");
    }

    #[tokio::test]
    async fn the_first_line_after_the_collector_closed_the_connection_arrives() {
        let (listener, mut lines) = collector().await;
        for line in ["a", "b", "c"] {
            deliver(&mut lines, line).await;
            let accepted = timeout(Duration::from_secs(60), listener.accept()).await;
            let (stream, _) = accepted.expect("a new connection").expect("a connection");
            let mut received = BufReader::new(stream).lines();
            assert_eq!(received.next_line().await.expect("a line").as_deref(), Some(line));
            // The connection is closed here, as a collector with an idle timeout would do.
        }
    }
}
