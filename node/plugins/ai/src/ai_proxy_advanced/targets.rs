//! The targets of an instance. Each is what an instance of `ai-proxy` would be.

use crate::{
    ai_proxy::{handler::ModelProxy, options::ProxyOptions, resource::Resource},
    options::ModelConfig,
    schema::{model_shape, newer_providers},
};
use http::Uri;
use serde::Deserialize;
use serde_json::Value;
use troop_plugin_api::{Misconfigured, Setup};
use troop_plugins_shared::config::{read_part, wrong};
use troop_schema::{Field, FieldError, Kind, Shape};
use troop_web::query::encoded;

/// A request may be prepared for each of them.
pub(super) const TARGETS_MAX: usize = 64;

/// Kong's default of `max_request_body_size`, which it applies only to bodies that are not in memory.
pub(super) const KONG_BODY_MAX_BYTES: usize = 1 << 20;

/// Route types that are a part of OpenAI's API. Their requests are not translated.
const ENDPOINTS: [(&str, &str); 9] = [
    ("llm/v1/batches", "batches"),
    ("llm/v1/files", "files"),
    ("llm/v1/embeddings", "embeddings"),
    ("llm/v1/responses", "responses"),
    ("audio/v1/audio/speech", "audio/speech"),
    ("audio/v1/audio/transcriptions", "audio/transcriptions"),
    ("audio/v1/audio/translations", "audio/translations"),
    ("image/v1/images/generations", "images/generations"),
    ("image/v1/images/edits", "images/edits"),
];

#[derive(Deserialize)]
struct Options {
    targets: Vec<ModelConfig>,
    llm_format: Option<String>,
}

pub(super) struct Target {
    pub proxy: ModelProxy,
    pub alias: Option<String>,
    pub weight: u32,
    /// The same on all nodes, and when other targets come and go.
    pub identity: String,
}

pub(super) fn field() -> Field {
    let shape = model_shape(vec![
        (
            "weight",
            Field::integer()
                .default(100)
                .between(1, 65_535)
                .describe("Share of the requests. With the algorithm `priority`, the rank."),
        ),
        ("description", Field::string().describe("A note for people.")),
    ]);
    let route_types = ["llm/v1/chat", "llm/v1/completions", "preserve"].into_iter();
    let route_type = Field::string()
        .required()
        .one_of(route_types.chain(ENDPOINTS.map(|(name, _)| name)))
        .describe("What requests contain. Only chats and completions are translated; `preserve` passes any path of the provider's API.");
    let model = model_field(&shape);
    let shape = shape
        .with_field("route_type", route_type)
        .with_field("model", model);
    let target = Field::record_of(shape.leaving_out("metadata", None)).custom(has_endpoint);
    Field::array(target).required().len_min(1).describe("The models.")
}

/// The field `model` of a target.
fn model_field(target: &Shape) -> Field {
    let model = target.fields().find(|(name, _)| *name == "model");
    let Some(Kind::Record(model)) = model.map(|(_, field)| field.kind()) else {
        unreachable!("invariant: a target has the record `model`");
    };
    let alias = Field::string().describe(
        "What clients send as `model` to get this target; null for a target that takes all other requests.",
    );
    let provider = Field::string().required().one_of(newer_providers());
    let model = Shape::clone(model).with_field("provider", provider.describe("Who serves the model."));
    Field::record_of(model.and_field("model_alias", alias)).describe("The model.")
}

fn endpoint(route_type: Option<&str>) -> Option<&'static str> {
    let found = ENDPOINTS.iter().find(|(name, _)| route_type == Some(*name));
    found.map(|(_, path)| *path)
}

fn has_endpoint(target: &Value) -> Result<(), FieldError> {
    let provider = target["model"]["provider"].as_str();
    if matches!(provider, Some("ollama" | "vllm")) && target["model"]["options"]["upstream_url"].is_null() {
        return Err("must set 'model.options.upstream_url' for self-hosted providers/models".into());
    }
    if endpoint(target["route_type"].as_str()).is_some()
        && !matches!(provider, Some("openai" | "azure" | "mistral" | "vllm" | "xai"))
    {
        return Err("this route_type needs the provider openai, azure, mistral, vllm or xai; use 'preserve' for the API of another".into());
    }
    Ok(())
}

pub(super) fn configure(setup: &Setup<'_>) -> Result<Vec<Target>, Misconfigured> {
    let config: Options = read_part(setup.config)?;
    if config.targets.is_empty() {
        return Err(wrong("targets", "missing"));
    }
    let mut targets: Vec<Target> = Vec::new();
    for mut target in config.targets {
        let resource = fix_endpoint(&mut target, config.llm_format.as_deref() == Some("anthropic"));
        let mut options = ProxyOptions::configure(&target, setup)?;
        options.resource = resource;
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
        // They may differ only in their keys.
        let same = targets
            .iter()
            .filter(|other| other.identity.starts_with(&identity))
            .count();
        identity += &same.to_string();
        targets.push(Target {
            proxy: ModelProxy::new(setup.id, options),
            alias: model.model_alias,
            weight: target.weight.unwrap_or(100).max(1),
            identity,
        });
    }
    Ok(targets)
}

/// An endpoint, and a chat in Anthropic's format, is a preserved request whose path is not the client's to choose.
fn fix_endpoint(target: &mut ModelConfig, is_anthropics: bool) -> Option<Resource> {
    let endpoint = endpoint(target.route_type.as_deref()).or(is_anthropics.then_some("messages"))?;
    let has_paths_below = matches!(endpoint, "batches" | "files" | "responses");
    let options = &mut target.model.options;
    let url = options
        .upstream_url
        .as_deref()
        .and_then(|url| url.parse::<Uri>().ok());
    let of_url = url.as_ref().map(Uri::path).filter(|path| *path != "/");
    let deployment = options.azure_deployment_id.as_deref().unwrap_or_default();
    // A placeholder is filled in later.
    let deployment = if deployment.contains("$(") {
        deployment.to_owned()
    } else {
        encoded(deployment)
    };
    let path = match options.upstream_path.as_deref().or(of_url) {
        Some(path) => path.to_owned(),
        None if target.model.provider != "azure" => format!("/v1/{endpoint}"),
        None if has_paths_below => format!("/openai/{endpoint}"),
        None => format!("/openai/deployments/{deployment}/{endpoint}"),
    };
    target.route_type = Some("preserve".to_owned());
    let (fixed_path, resource) = match endpoint {
        // A path with a placeholder is made for each request.
        _ if path.contains("$(") => (Some(path), None),
        "messages" => (None, Some(Resource::Messages(path))),
        _ if has_paths_below => (None, Some(Resource::Collection(path))),
        _ => (Some(path), None),
    };
    options.upstream_path = fixed_path;
    resource
}
