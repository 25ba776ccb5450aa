//! Records requests and sessions in the metrics that the instance has enabled.

use super::{
    metric_store::{Entities, MetricStore, Span},
    model_metrics::ModelMetrics,
};
use crate::{ai::usage, shared::config::Config};
use std::{borrow::Cow, sync::Arc};
use troop_plugin_api::{Handler, Head, LogRecord, Matched, Misconfigured, Phases, SessionRecord, Source};
use troop_schema::Record;

pub(super) struct Counter {
    metric_store: Arc<MetricStore>,
    /// `None` if they are not counted.
    model_metrics: Option<Arc<ModelMetrics>>,
    per_consumer: bool,
    statuses: bool,
    latencies: bool,
    bandwidth: bool,
    /// While an instance holds this, the node reports the health of all targets.
    _target_health: Option<Arc<()>>,
}

impl Counter {
    pub fn configure(
        config: &Record,
        metric_store: Arc<MetricStore>,
        model_metrics: Arc<ModelMetrics>,
        target_health: &Arc<()>,
    ) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let switch = |name| config.flag(name).unwrap_or(false);
        Ok(Counter {
            metric_store,
            model_metrics: Some(model_metrics).filter(|_| switch("ai_metrics")),
            per_consumer: switch("per_consumer"),
            statuses: switch("status_code_metrics"),
            latencies: switch("latency_metrics"),
            bandwidth: switch("bandwidth_metrics"),
            _target_health: switch("upstream_health_metrics").then(|| Arc::clone(target_health)),
        })
    }
}

/// Kong: the host of a service stands for a missing name.
fn label<'a>(entity: &Matched<'a>) -> Cow<'a, str> {
    match entity.name.or(entity.host) {
        Some(name) => name.into(),
        None => entity.id.to_string().into(),
    }
}

fn head_bytes(head: &dyn Head) -> u64 {
    let mut bytes = 0;
    // A header line also has a colon, a space and a line end.
    head.each(&mut |name, value| bytes += name.len() + value.len() + 4);
    bytes as u64
}

impl Handler for Counter {
    fn phases(&self) -> Phases {
        Phases::LOG | Phases::SESSION_LOG
    }

    fn log(&self, record: &LogRecord<'_>) {
        if let Some(model_metrics) = &self.model_metrics {
            usage::calls(record.shared)
                .iter()
                .for_each(|call| model_metrics.count(call));
        }
        // Kong: requests without a route are not counted.
        let Some(route) = record.route.as_ref().map(label) else {
            return;
        };
        let service = record.service.as_ref().map(label).unwrap_or_default();
        let username = record
            .identity
            .and_then(|identity| identity.consumer.username.as_ref());
        let consumer = username
            .filter(|_| self.per_consumer)
            .and_then(|name| str::from_utf8(name.as_bytes()).ok());
        let entities = Entities {
            service: record.service.map(|service| service.id),
            route: record.route.map(|route| route.id),
            consumer: record
                .identity
                .filter(|_| consumer.is_some())
                .map(|identity| identity.consumer.id),
        };
        let consumer = consumer.unwrap_or_default();
        let metric_store = &self.metric_store;
        if self.statuses {
            let source = match record.source {
                Source::Upstream => "service",
                Source::Gateway => "kong",
            };
            let code = record.status.to_string();
            metric_store.count_request(entities, [&service, &route, &code, source, consumer]);
        }
        if self.bandwidth {
            let ingress = record.request_body_bytes + head_bytes(record.request);
            let egress = record.response_body_bytes + head_bytes(record.response);
            metric_store.count_bytes(entities, [&service, &route, "ingress", consumer], ingress);
            metric_store.count_bytes(entities, [&service, &route, "egress", consumer], egress);
        }
        if self.latencies {
            let timing = record.timing;
            metric_store.count_latency(
                Span::Gateway,
                entities,
                [&service, &route],
                timing.gateway_ms.into(),
            );
            metric_store.count_latency(
                Span::Request,
                entities,
                [&service, &route],
                timing.request_ms.into(),
            );
            if let Some(ms) = timing.upstream_ms {
                metric_store.count_latency(Span::Upstream, entities, [&service, &route], ms.into());
            }
        }
    }

    fn session_log(&self, record: &SessionRecord<'_>) {
        let route = label(&record.route);
        let service = record.service.as_ref().map(label).unwrap_or_default();
        let entities = Entities {
            service: record.service.map(|service| service.id),
            route: Some(record.route.id),
            consumer: None,
        };
        let metric_store = &self.metric_store;
        if self.statuses {
            let source = if record.reached_upstream() {
                "service"
            } else {
                "kong"
            };
            let code = record.status.to_string();
            metric_store.count_session(entities, [&service, &route, &code, source]);
        }
        if self.bandwidth {
            metric_store.count_session_bytes(entities, [&service, &route, "ingress"], record.received_bytes);
            metric_store.count_session_bytes(entities, [&service, &route, "egress"], record.sent_bytes);
        }
        if self.latencies {
            let labels = [&*service, &*route];
            metric_store.count_latency(Span::Gateway, entities, labels, record.gateway_ms.into());
            metric_store.count_latency(Span::Session, entities, labels, record.session_ms.into());
        }
    }
}

#[cfg(test)]
mod tests;
