//! The deserialized configuration of a model: its route type, credentials, and the options that apply to all requests.

use crate::call_limits::Prices;
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteType {
    Chat,
    Completions,
    /// Requests and responses pass unchanged.
    Preserve,
}

impl RouteType {
    /// Returns OpenTelemetry's name for the operation, if the route type tells it.
    pub fn operation(self) -> Option<&'static str> {
        match self {
            RouteType::Chat => Some("chat"),
            RouteType::Completions => Some("text_completion"),
            RouteType::Preserve => None,
        }
    }

    pub fn named(name: Option<&str>) -> Self {
        match name {
            Some("llm/v1/completions") => RouteType::Completions,
            Some("preserve") => RouteType::Preserve,
            _ => RouteType::Chat,
        }
    }
}

/// Configured sampling options, which override the values in a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sampling {
    pub max_tokens: Option<i64>,
    pub temperature: Option<f64>,
    pub top_p: Option<f64>,
    pub top_k: Option<i64>,
}

/// A model's configuration, as `schema.rs` defines it. Only targets of `ai-proxy-advanced` have a weight and an alias.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ModelConfig {
    pub route_type: Option<String>,
    pub auth: AuthConfig,
    pub model: NamedModel,
    pub logging: Logging,
    pub weight: Option<u32>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AuthConfig {
    pub header_name: Option<String>,
    pub header_value: Option<String>,
    pub param_name: Option<String>,
    pub param_value: Option<String>,
    pub param_location: Option<String>,
    pub gcp_use_service_account: bool,
    pub gcp_service_account_json: Option<String>,
    pub aws_access_key_id: Option<String>,
    pub aws_secret_access_key: Option<String>,
    pub allow_override: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NamedModel {
    pub provider: String,
    pub name: Option<String>,
    pub model_alias: Option<String>,
    pub options: ModelOptions,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Logging {
    pub log_statistics: bool,
    pub log_payloads: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ModelOptions {
    max_tokens: Option<i64>,
    temperature: Option<f64>,
    top_p: Option<f64>,
    top_k: Option<i64>,
    input_cost: Option<f64>,
    output_cost: Option<f64>,
    cache_read_cost: Option<f64>,
    cache_write_cost: Option<f64>,
    pub anthropic_version: Option<String>,
    pub azure_api_version: Option<String>,
    pub azure_deployment_id: Option<String>,
    pub azure_instance: Option<String>,
    pub llama2_format: Option<String>,
    pub mistral_format: Option<String>,
    pub upstream_path: Option<String>,
    pub upstream_url: Option<String>,
    pub gemini: GeminiOptions,
    pub bedrock: BedrockOptions,
    pub huggingface: HuggingFaceOptions,
    pub dashscope: DashScopeOptions,
}

#[derive(Clone, Default, Deserialize)]
pub(crate) struct DashScopeOptions {
    pub international: Option<bool>,
}

#[derive(Clone, Default, Deserialize)]
pub(crate) struct GeminiOptions {
    pub api_endpoint: Option<String>,
    pub project_id: Option<String>,
    pub location_id: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
pub(crate) struct BedrockOptions {
    pub aws_region: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
pub(crate) struct HuggingFaceOptions {
    pub use_cache: Option<bool>,
    pub wait_for_model: Option<bool>,
}

impl ModelOptions {
    pub fn sampling(&self) -> Sampling {
        Sampling {
            max_tokens: self.max_tokens,
            temperature: self.temperature,
            top_p: self.top_p,
            top_k: self.top_k,
        }
    }

    pub fn costs(&self) -> Option<Prices> {
        let (input, output) = self.input_cost.zip(self.output_cost)?;
        Some(Prices {
            input,
            output,
            cache_read: self.cache_read_cost.unwrap_or(input),
            cache_write: self.cache_write_cost.unwrap_or(input),
        })
    }

    /// Returns the string options that may contain placeholders.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let texts = [
            &mut self.anthropic_version,
            &mut self.azure_api_version,
            &mut self.azure_deployment_id,
            &mut self.azure_instance,
            &mut self.upstream_path,
            &mut self.upstream_url,
        ];
        texts.into_iter().flatten()
    }
}
