//! The route types of `ai-proxy` and `ai-proxy-advanced`, and the provider paths that they map to.

use super::resource::Resource;
use crate::{
    client_api::api::ClientApi,
    options::ModelConfig,
    schema::{model_shape, newer_providers},
};
use http::Uri;
use serde_json::Value;
use troop_schema::{Field, FieldError, Kind, Shape};
use troop_web::query::encoded;

/// The route types that correspond to endpoints of OpenAI's API. Each name ends with the endpoint's path in that API.
pub(crate) const ENDPOINTS: &str = "llm/v1/batches llm/v1/files llm/v1/embeddings llm/v1/responses audio/v1/audio/speech \
    audio/v1/audio/transcriptions audio/v1/audio/translations image/v1/images/generations image/v1/images/edits";

/// The providers that serve the endpoints in `ENDPOINTS`. For other providers, requests to the Responses API are
/// translated.
const WITH_ENDPOINTS: [&str; 5] = ["openai", "azure", "mistral", "vllm", "xai"];

/// Returns the schema of a model that accepts all route types and providers. It includes the fields in `more`, and
/// `alias` as the field `model.model_alias` if it is given.
pub(crate) fn proxy_shape(more: Vec<(&'static str, Field)>, alias: Option<Field>) -> Shape {
    let shape = model_shape(more);
    let route_types = ["llm/v1/chat", "llm/v1/completions", "preserve"].into_iter();
    let route_type = Field::string()
        .required()
        .one_of(route_types.chain(ENDPOINTS.split(' ')))
        .describe(
            "Kind of API that the route serves. Only the chat, completions and responses APIs are translated \
             between providers' formats. `preserve` forwards requests without translation, to any path of \
             the provider's API.",
        );
    let model = shape.fields().find(|(name, _)| *name == "model");
    let Some(Kind::Record(model)) = model.map(|(_, field)| field.kind()) else {
        unreachable!("invariant: the shape has the record `model`");
    };
    let provider = Field::string().required().one_of(newer_providers());
    let mut model =
        Shape::clone(model).with_field("provider", provider.describe("Provider that serves the model."));
    if let Some(alias) = alias {
        model = model.and_field("model_alias", alias);
    }
    // `genai_category` is left out because it follows from `route_type`.
    shape
        .with_field("route_type", route_type)
        .with_field(
            "model",
            Field::record_of(model).describe("The model that requests are sent to."),
        )
        .leaving_out("genai_category", None)
}

/// Returns the API path of a route type, relative to `/v1/`.
pub(crate) fn endpoint(route_type: Option<&str>) -> Option<&'static str> {
    let found = ENDPOINTS.split(' ').find(|name| route_type == Some(*name))?;
    found.split_once("/v1/").map(|(_, path)| path)
}

pub(crate) fn has_endpoint(target: &Value) -> Result<(), FieldError> {
    let provider = target["model"]["provider"].as_str();
    if matches!(provider, Some("ollama" | "vllm")) && target["model"]["options"]["upstream_url"].is_null() {
        return Err("must set 'model.options.upstream_url' for self-hosted providers/models".into());
    }
    if endpoint(target["route_type"].as_str()).is_some_and(|path| path != "responses")
        && !provider.is_some_and(|provider| WITH_ENDPOINTS.contains(&provider))
    {
        return Err("this route_type needs the provider openai, azure, mistral, vllm or xai; use 'preserve' for the API of another".into());
    }
    Ok(())
}

/// If the provider natively serves the client's API, switches the target to the route type `preserve` but fixes the
/// upstream path, so that the client cannot choose it. Returns a `Resource` if the endpoint has sub-paths.
pub(super) fn fix_endpoint(target: &mut ModelConfig, api: Option<ClientApi>) -> Option<Resource> {
    let provider = target.model.provider.as_str();
    let endpoint = match api {
        Some(ClientApi::Messages) => (provider == "anthropic").then_some("messages"),
        _ => endpoint(target.route_type.as_deref()).filter(|_| WITH_ENDPOINTS.contains(&provider)),
    }?;
    let has_paths_below = matches!(endpoint, "batches" | "files" | "responses");
    let options = &mut target.model.options;
    let url = options
        .upstream_url
        .as_deref()
        .and_then(|url| url.parse::<Uri>().ok());
    let of_url = url.as_ref().map(Uri::path).filter(|path| *path != "/");
    let deployment = options.azure_deployment_id.as_deref().unwrap_or_default();
    // A value with a placeholder is not encoded, because the placeholder is filled in per request.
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
        // A path with a placeholder is expanded for each request.
        _ if path.contains("$(") => (Some(path), None),
        "messages" => (None, Some(Resource::Messages(path))),
        _ if has_paths_below => (None, Some(Resource::Collection(path))),
        _ => (Some(path), None),
    };
    options.upstream_path = fixed_path;
    resource
}
