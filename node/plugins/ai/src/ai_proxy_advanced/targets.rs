//! The targets of an `ai-proxy-advanced` instance. Each target is configured and behaves like an instance of
//! `ai-proxy`.

use crate::{
    ai_proxy::{
        endpoints::{has_endpoint, proxy_shape},
        handler::ModelProxy,
        options::ProxyOptions,
    },
    options::ModelConfig,
};
use serde::Deserialize;
use serde_json::Value;
use troop_plugin_api::{Misconfigured, Setup};
use troop_plugins_shared::config::{read_part, wrong};
use troop_schema::{Field, Record};

/// The number of targets is limited because one request may have to be prepared for every target.
pub(super) const TARGETS_MAX: usize = 64;

/// Kong's default for `max_request_body_size`. Kong applies that limit only to bodies that are not held in memory.
pub(super) const KONG_BODY_MAX_BYTES: usize = 1 << 20;

/// The weight that marks a target which this node cannot call. A stored configuration never has this weight.
const UNUSABLE_WEIGHT: u32 = 0;

#[derive(Deserialize)]
struct Options {
    targets: Vec<ModelConfig>,
}

pub(super) struct Target {
    pub proxy: ModelProxy,
    pub alias: Option<String>,
    pub weight: u32,
    pub is_usable: bool,
    /// Identifies the target for consistent hashing. It is the same on all nodes, and does not change when other
    /// targets are added or removed.
    pub identity: String,
}

pub(super) fn field() -> Field {
    let fields = vec![
        (
            "weight",
            Field::integer().default(100).between(1, 65_535).describe(
                "Relative share of the requests that this target receives. With the algorithm `priority`, \
                 the available targets with the highest weight get all requests.",
            ),
        ),
        (
            "description",
            Field::string().describe("Free-text description of the target."),
        ),
    ];
    let alias = Field::string().describe(
        "Name that clients send in `model` to select this target. Targets without an alias receive the \
         requests that do not match any alias.",
    );
    let shape = proxy_shape(fields, Some(alias));
    let target = Field::record_of(shape.leaving_out("metadata", None)).custom(has_endpoint);
    Field::array(target)
        .required()
        .len_min(1)
        .describe("The models over which requests are balanced.")
}

pub(super) fn configure(setup: &Setup<'_>) -> Result<Vec<Target>, Misconfigured> {
    let config: Options = read_part(setup.config)?;
    if config.targets.is_empty() {
        return Err(wrong("targets", "missing"));
    }
    let mut targets: Vec<Target> = Vec::new();
    for target in config.targets {
        let mut options = ProxyOptions::configure(&target, setup)?;
        if matches!(options.max_bytes, 0 | KONG_BODY_MAX_BYTES) {
            options.max_bytes = usize::MAX;
        }
        let model = target.model;
        let place = [
            model.options.upstream_url,
            model.options.azure_instance,
            model.options.azure_deployment_id,
        ];
        let mut identity = serde_json::json!([model.provider, model.name, place]).to_string();
        // Targets may differ only in their API keys, so append a counter to make the identity unique.
        let same = targets
            .iter()
            .filter(|other| other.identity.starts_with(&identity))
            .count();
        identity += &same.to_string();
        targets.push(Target {
            proxy: ModelProxy::new(setup.id, options),
            alias: model.model_alias,
            weight: target.weight.unwrap_or(100).max(1),
            is_usable: target.weight != Some(UNUSABLE_WEIGHT),
            identity,
        });
    }
    Ok(targets)
}

/// Returns the configuration with the targets whose credentials are missing or invalid marked as unusable, or `None` if
/// no target is usable. These targets are not removed, because requests for their aliases would then go to other
/// targets that should not see them.
pub(super) fn usable_part(config: &Record, is_usable: &dyn Fn(Record) -> bool) -> Option<Record> {
    let mut config = config.clone();
    let (mut targets, mut has_usable) = (config.remove("targets")?, false);
    for target in targets.as_array_mut()? {
        let mut alone = config.clone();
        alone.insert("targets".to_owned(), Value::Array(vec![target.clone()]));
        if is_usable(alone) {
            has_usable = true;
        } else {
            let target = target.as_object_mut()?;
            target.insert("auth".to_owned(), Value::Null);
            target.insert("weight".to_owned(), UNUSABLE_WEIGHT.into());
        }
    }
    config.insert("targets".to_owned(), targets);
    has_usable.then_some(config)
}
