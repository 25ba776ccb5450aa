//! `prometheus`: counts requests and sessions for `/metrics`.

mod cleanup;
mod handler;
mod known_rows;
mod metric_store;
mod model_metrics;

use metric_store::MetricStore;
use model_metrics::ModelMetrics;
use std::sync::{Arc, OnceLock};
use troop_plugin_api::{Handler, Misconfigured, Node, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, TrafficEffect, typedef};
use troop_telemetry::Exposition;

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Telemetry, Effect::Observes)
    .on_traffic(TrafficEffect::None)
    .summary("Metrics of routes, services and consumers.");

/// The plugin with the metrics of all its instances.
#[derive(Default)]
pub struct Prometheus {
    metric_store: Arc<MetricStore>,
    model_metrics: Arc<ModelMetrics>,
    cleaner: OnceLock<()>,
    /// Each instance with `upstream_health_metrics` holds a clone, so the reference count shows whether any instance
    /// wants these metrics.
    target_health: Arc<()>,
}

impl Plugin for Prometheus {
    fn name(&self) -> &'static str {
        "prometheus"
    }

    fn priority(&self) -> i32 {
        13
    }

    fn only_observes(&self) -> bool {
        true
    }

    fn schema(&self) -> PluginSchema {
        schema().described(DESCRIPTOR).on_traffic(
            TrafficEffect::None,
            "per_consumer status_code_metrics ai_metrics latency_metrics bandwidth_metrics \
                 upstream_health_metrics",
        )
    }

    fn report(&self, _node: &Node, out: &mut Exposition) {
        self.metric_store.report(out);
        self.model_metrics.report(out);
    }

    fn reports_target_health(&self) -> bool {
        Arc::strong_count(&self.target_health) > 1
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let counter = handler::Counter::new(
            setup.read(self)?,
            Arc::clone(&self.metric_store),
            Arc::clone(&self.model_metrics),
            &self.target_health,
        );
        self.cleaner.get_or_init(|| {
            let metric_store = Arc::downgrade(&self.metric_store);
            let cleaning =
                cleanup::run_cleanup(metric_store, Arc::clone(setup.background_tasks), cleanup::PAUSE);
            setup
                .background_tasks
                .spawn("remove metrics of deleted entities", Box::pin(cleaning));
        });
        Ok(Arc::new(counter))
    }
}

/// The schema has the same fields and defaults as Kong's plugin.
fn schema() -> PluginSchema {
    let switch = |(name, text)| (name, Field::boolean().default(false).describe(text));
    PluginSchema::new(
        "prometheus",
        [
            (
                "per_consumer",
                "Whether requests and bytes are counted for each consumer separately.",
            ),
            ("status_code_metrics", "Whether requests are counted by status."),
            (
                "ai_metrics",
                "Whether requests to AI models are counted, with their tokens and costs.",
            ),
            ("latency_metrics", "Whether latencies are measured."),
            ("bandwidth_metrics", "Whether bandwidth metrics are collected."),
            (
                "upstream_health_metrics",
                "Whether the health of all targets is reported.",
            ),
        ]
        .map(switch)
        .to_vec(),
    )
    .protocols(typedef::PROTOCOLS)
}
