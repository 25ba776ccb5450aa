//! Sends metrics over UDP, several in a datagram if that is configured, or as lines over TCP.

use super::metrics::{Identifiers, Metric, MetricOptions, TagStyle};
use crate::{
    log_queue::{SendError, Sink, connection::Destination, datagrams::Datagrams, lines::Lines},
    statsd_format::lines_of,
};
use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::{ops::RangeInclusive, time::Duration};
use troop_client::Egress;
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::Milliseconds;
use troop_runtime::hostname;

/// Kong: the timeout for connecting and for each write.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Kong: the keepalive timeout is nginx's default.
const KEEPALIVE: Duration = Duration::from_secs(60);

enum Transport {
    Tcp(Lines),
    /// `packet_bytes` is the size up to which metrics share a datagram.
    Udp {
        datagrams: Datagrams,
        packet_bytes: usize,
    },
}

pub(super) struct Server {
    transport: Transport,
    prefix: String,
    hostname: String,
    tag_style: Option<TagStyle>,
    metrics: Vec<Metric>,
    statuses: Option<Vec<RangeInclusive<u64>>>,
}

#[derive(Deserialize)]
struct Options {
    host: String,
    port: u16,
    use_tcp: bool,
    udp_packet_size: f64,
    prefix: String,
    hostname_in_prefix: bool,
    tag_style: Option<TagStyle>,
    metrics: Vec<MetricOptions>,
    allow_status_codes: Option<Vec<String>>,
}

impl Server {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let mut options: Options = setup.read(plugin)?;
        let defaults: Identifiers = setup.read(plugin)?;
        let hostname = hostname().replace('.', "_");
        if options.tag_style.is_none() && options.hostname_in_prefix {
            options.prefix += &format!(".node.{hostname}");
        }
        let transport = transport(&options);
        let metrics = options
            .metrics
            .into_iter()
            .map(|configured| Metric::new(configured, &defaults));
        let statuses = options.allow_status_codes;
        Ok(Server {
            transport,
            prefix: options.prefix,
            hostname,
            tag_style: options.tag_style,
            metrics: metrics.collect::<Result<_, _>>()?,
            statuses: statuses.map(|ranges| ranges.iter().filter_map(|text| range(text)).collect()),
        })
    }

    fn measures(&self, record: &Map<String, Value>) -> bool {
        let Some(ranges) = &self.statuses else {
            return true;
        };
        let response = record.get("response").or_else(|| record.get("session"));
        let status = response.and_then(|response| response.get("status"));
        let status = status.and_then(Value::as_u64);
        status.is_some_and(|status| ranges.iter().any(|range| range.contains(&status)))
    }
}

fn transport(options: &Options) -> Transport {
    let (host, port) = (options.host.clone(), options.port);
    if options.use_tcp {
        let destination = Destination {
            host,
            port,
            tls: None,
            ssl_verify: None,
            egress: Egress::current(),
        };
        return Transport::Tcp(Lines::new(destination, TIMEOUT, KEEPALIVE));
    }
    let timeout = Milliseconds(TIMEOUT);
    Transport::Udp {
        datagrams: Datagrams {
            host,
            port,
            timeout,
            egress: Egress::current(),
        },
        packet_bytes: options.udp_packet_size as usize,
    }
}

fn range(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Packs lines into datagrams of at most `packet_bytes`. A longer line is sent in a datagram by itself.
fn packed(lines: Vec<Bytes>, packet_bytes: usize) -> Vec<Bytes> {
    let (mut packets, mut packet) = (Vec::new(), BytesMut::new());
    for line in lines {
        if !packet.is_empty() && packet.len() + 1 + line.len() > packet_bytes {
            packets.push(packet.split().freeze());
        }
        if !packet.is_empty() {
            packet.extend_from_slice(b"\n");
        }
        packet.extend_from_slice(&line);
    }
    packets.extend((!packet.is_empty()).then(|| packet.freeze()));
    packets
}

impl Sink for Server {
    fn name(&self) -> &'static str {
        "statsd"
    }

    fn format(&self, record: Map<String, Value>) -> Option<Bytes> {
        if !self.measures(&record) {
            return None;
        }
        let line = |metric: &Metric| match self.tag_style {
            None => metric.line(&self.prefix, &record),
            Some(style) => metric.tagged_line(style, &self.prefix, &self.hostname, &record),
        };
        let sampled = self.metrics.iter().filter(|metric| metric.samples());
        let lines: Vec<String> = sampled.filter_map(line).collect();
        (!lines.is_empty()).then(|| lines.join("\n").into())
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        async move {
            match &mut self.transport {
                Transport::Tcp(lines) => lines.send(batch).await,
                Transport::Udp {
                    datagrams,
                    packet_bytes,
                } => datagrams.send(&packed(lines_of(batch), *packet_bytes)).await,
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_queue::read_with;
    use serde_json::json;
    use tokio::{
        io::{AsyncBufReadExt as _, BufReader},
        net::{TcpListener, UdpSocket},
    };

    fn server(port: u16, more: Value) -> Server {
        let metrics = ["request_count", "status_count"]
            .map(|name| json!({"name": name, "stat_type": "counter", "sample_rate": 1}));
        let mut config = json!({"host": "127.0.0.1", "port": port, "metrics": metrics});
        let object = config.as_object_mut().expect("an object");
        object.extend(more.as_object().cloned().expect("an object"));
        read_with(crate::statsd::plugin, Server::configure, &config).expect("a server")
    }

    fn record(status: u16) -> Map<String, Value> {
        let record = json!({"service": {"name": "s"}, "response": {"status": status}});
        record.as_object().cloned().expect("an object")
    }

    const LINES: [&str; 2] = [
        "kong.service.s.request.count:1|c",
        "kong.service.s.status.200:1|c",
    ];

    #[tokio::test]
    async fn metrics_share_a_datagram_up_to_the_packet_size() {
        for (packet_bytes, expected) in [(0, LINES.to_vec()), (512, vec![&*LINES.join("\n")])] {
            let receiver = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
            let port = receiver.local_addr().expect("an address").port();
            let mut server = server(port, json!({"udp_packet_size": packet_bytes}));
            let lines = server.format(record(200)).expect("metrics");
            server.deliver(&[lines]).await.expect("sent");
            let mut buffer = [0; 512];
            for datagram in expected {
                let bytes = receiver.recv(&mut buffer).await.expect("a datagram");
                assert_eq!(String::from_utf8_lossy(&buffer[..bytes]), datagram);
            }
        }
    }

    #[tokio::test]
    async fn metrics_are_lines_over_tcp() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let mut server = server(port, json!({"use_tcp": true}));
        let lines = server.format(record(200)).expect("metrics");
        server.deliver(&[lines]).await.expect("sent");
        let (stream, _) = listener.accept().await.expect("a connection");
        let mut received = BufReader::new(stream).lines();
        for line in LINES {
            assert_eq!(received.next_line().await.expect("a line").as_deref(), Some(line));
        }
    }

    #[test]
    fn only_allowed_statuses_are_measured() {
        let server = server(1, json!({"allow_status_codes": ["200-299", "404-404"]}));
        for (status, is_measured) in [(204, true), (404, true), (302, false), (500, false)] {
            assert_eq!(server.format(record(status)).is_some(), is_measured, "{status}");
        }
    }

    #[test]
    fn the_hostname_can_follow_the_prefix() {
        let server = server(1, json!({"hostname_in_prefix": true, "prefix": "p"}));
        let lines = server.format(record(200)).expect("metrics");
        let expected = format!("p.node.{}.service.s.", hostname().replace('.', "_"));
        assert!(String::from_utf8_lossy(&lines).starts_with(&expected));
    }
}
