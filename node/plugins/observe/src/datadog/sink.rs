//! One datagram per metric, with tags for service, status and consumer.

use crate::{
    log_queue::{SendError, Sink, datagrams::Datagrams},
    statsd_format::{MetricType, clean, measured, member, service_name},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde_json::{Map, Value};
use std::{env, time::Duration};
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
use troop_schema::Record;

/// Resolving the agent's name is all that can take time.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Agent {
    datagrams: Datagrams,
    prefix: String,
    service_tag: String,
    status_tag: String,
    consumer_tag: String,
    metrics: Vec<Metric>,
}

struct Metric {
    name: String,
    metric_type: MetricType,
    consumer_identifier: Option<String>,
    /// Each after a comma.
    tags: String,
}

impl Agent {
    /// Kong: the agent's address comes from the environment, if it is there.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        Agent::configure_with(config, |name| env::var(name).ok())
    }

    fn configure_with(
        config: &Record,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let text = |name, default: &str| config.text(name).unwrap_or(default).to_owned();
        let port = environment("KONG_DATADOG_AGENT_PORT").and_then(|port| port.parse().ok());
        let metrics = config.get("metrics").and_then(Value::as_array);
        let metrics = metrics.into_iter().flatten().filter_map(Value::as_object);
        Ok(Agent {
            datagrams: Datagrams {
                host: environment("KONG_DATADOG_AGENT_HOST").unwrap_or_else(|| text("host", "localhost")),
                port: port.map_or_else(|| config.integer("port"), Ok)?,
                timeout: TIMEOUT,
            },
            prefix: text("prefix", "kong"),
            service_tag: text("service_name_tag", "name"),
            status_tag: text("status_tag", "status"),
            consumer_tag: text("consumer_tag", "consumer"),
            metrics: metrics.map(Metric::configure).collect::<Result<_, _>>()?,
        })
    }

    fn line(&self, metric: &Metric, record: &Map<String, Value>, service: &str) -> Option<String> {
        let (name, value) = measured(record, &metric.name)?;
        let (prefix, metric_type) = (&self.prefix, metric.metric_type.as_str());
        let mut line = format!(
            "{prefix}.{name}:{value}|{metric_type}|#{}:{service}",
            self.service_tag
        );
        let status = member(record, "response", "status").map(Value::to_string);
        // Kong: TCP, TLS and UDP sessions have a dash.
        line += &format!(",{}:{}", self.status_tag, status.as_deref().unwrap_or("-"));
        if let Some(consumer) = metric.consumer(record) {
            line += &format!(",{}:{consumer}", self.consumer_tag);
        }
        Some(line + &metric.tags)
    }
}

impl Metric {
    fn configure(metric: &Map<String, Value>) -> Result<Self, Misconfigured> {
        let config = Config(metric);
        let name = config
            .text("name")
            .ok_or_else(|| wrong("metrics", "without a name"))?;
        let tags = config.optional_strings("tags")?.unwrap_or_default();
        Ok(Metric {
            name: name.to_owned(),
            metric_type: MetricType::configure(metric)?.for_dogstatsd(),
            consumer_identifier: config.text("consumer_identifier").map(str::to_owned),
            tags: tags.iter().map(|tag| format!(",{tag}")).collect(),
        })
    }

    /// Kong: ids with underscores.
    fn consumer(&self, record: &Map<String, Value>) -> Option<String> {
        let (field, replaced): (_, &[char]) = match self.consumer_identifier.as_deref()? {
            "consumer_id" => ("id", &['-']),
            field => (field, &[',']),
        };
        Some(clean(member(record, "consumer", field)?.as_str()?, replaced))
    }
}

impl Sink for Agent {
    fn name(&self) -> &'static str {
        "datadog"
    }

    /// Kong: the tag of requests without a service is empty.
    fn format(&self, record: Map<String, Value>) -> Option<Bytes> {
        let service = service_name(&record).unwrap_or_default();
        let lines = self
            .metrics
            .iter()
            .filter(|metric| metric.metric_type.samples())
            .filter_map(|metric| self.line(metric, &record, &service));
        let lines: Vec<String> = lines.collect();
        (!lines.is_empty()).then(|| lines.join("\n").into())
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        async move {
            let lines = batch.iter().flat_map(|record| {
                record
                    .split(|byte| *byte == b'\n')
                    .map(move |line| record.slice_ref(line))
            });
            let lines: Vec<Bytes> = lines.collect();
            self.datagrams.send(&lines).await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tokio::net::UdpSocket;

    fn agent(port: u16) -> Agent {
        let metric = |name, kind| json!({"name": name, "stat_type": kind, "sample_rate": 1, "tags": ["app:x"], "consumer_identifier": "consumer_id"});
        let config = json!({"host": "elsewhere.test", "port": port, "metrics": [metric("request_count", "counter"), metric("upstream_latency", "timer"), metric("latency", "distribution")]});
        let environment = |name: &str| (name == "KONG_DATADOG_AGENT_HOST").then(|| "127.0.0.1".to_owned());
        Agent::configure_with(config.as_object().expect("an object"), environment).expect("an agent")
    }

    #[tokio::test]
    async fn each_metric_is_a_datagram_with_tags() {
        let receiver = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let mut agent = agent(receiver.local_addr().expect("an address").port());
        let record = json!({
            "service": {"name": "a.b"}, "response": {"status": 200}, "consumer": {"id": "1-2"},
            "latencies": {"request": 7, "proxy": -1},
        });
        let lines = agent.format(record.as_object().cloned().expect("an object"));
        agent.deliver(&[lines.expect("metrics")]).await.expect("sent");
        let mut buffer = [0; 256];
        for expected in ["kong.request.count:1|c|#", "kong.latency:7|d|#"] {
            let bytes = receiver.recv(&mut buffer).await.expect("a datagram");
            let text = String::from_utf8_lossy(&buffer[..bytes]);
            assert_eq!(text, format!("{expected}name:a_b,status:200,consumer:1_2,app:x"));
        }
    }

    #[test]
    fn requests_without_a_service_are_counted_with_an_empty_tag() {
        let record = json!({"response": {"status": 404}});
        let lines = agent(1).format(record.as_object().cloned().expect("an object"));
        let expected = "kong.request.count:1|c|#name:,status:404,app:x";
        assert_eq!(lines.as_deref(), Some(expected.as_bytes()));
    }

    #[test]
    fn sessions_have_a_status_tag_without_a_status() {
        let record = json!({"session": {"status": 200}, "service": {"name": "a"}});
        let lines = agent(1).format(record.as_object().cloned().expect("an object"));
        let expected = "kong.request.count:1|c|#name:a,status:-,app:x";
        assert_eq!(lines.as_deref(), Some(expected.as_bytes()));
    }
}
