//! Translates OpenAI's requests for each provider, and its responses back.

mod anthropic;
mod bedrock;
mod cohere;
mod gemini;
mod llama2;
mod ollama;
pub(crate) mod openai;
mod safety;

use super::{
    message::Answer,
    options::{RouteType, Sampling},
};
use crate::shared::config::Config;
use serde_json::Value;
use troop_schema::Record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    OpenAi,
    Anthropic,
    Cohere,
    Gemini,
    Bedrock,
    Ollama,
    /// A prompt as `inputs`: Llama 2 without a chat template, and completions of Hugging Face.
    Inputs,
}

impl Format {
    /// `None` if the provider or its format is unknown.
    pub fn of(provider: &str, route_type: RouteType, options: &Record) -> Option<Self> {
        let own = |field| match Config(options).text(field) {
            Some("ollama") => Format::Ollama,
            Some("raw") => Format::Inputs,
            _ => Format::OpenAi,
        };
        Some(match provider {
            "openai" | "azure" => Format::OpenAi,
            "anthropic" => Format::Anthropic,
            "cohere" => Format::Cohere,
            "gemini" => Format::Gemini,
            "bedrock" => Format::Bedrock,
            "mistral" => own("mistral_format"),
            "llama2" => own("llama2_format"),
            "huggingface" if route_type == RouteType::Completions => Format::Inputs,
            "huggingface" => Format::OpenAi,
            _ => return None,
        })
    }

    /// The body for the provider. `request` has the model's name.
    ///
    /// # Errors
    /// The provider does not support such requests.
    pub fn request(
        self,
        request: &Value,
        route_type: RouteType,
        options: &Sampling,
    ) -> Result<Value, String> {
        let mut request = with_options(request, options);
        if self != Format::OpenAi
            && let Some(limit) = newer_limit(&request).cloned()
        {
            request["max_tokens"] = limit;
        }
        let mut translated = match self {
            Format::OpenAi => return Ok(request),
            Format::Anthropic => Ok(anthropic::request(&request, route_type)),
            Format::Cohere | Format::Inputs if has_images(&request) => {
                Err("this provider does not support images".to_owned())
            }
            Format::Cohere => Ok(cohere::request(&request, route_type)),
            Format::Gemini if route_type == RouteType::Chat => gemini::request(&request),
            Format::Bedrock if route_type == RouteType::Chat => bedrock::request(&request),
            Format::Gemini | Format::Bedrock => {
                Err("this provider only supports llm/v1/chat requests".to_owned())
            }
            Format::Ollama => ollama::request(&request, route_type),
            Format::Inputs if request["stream"] == true => {
                Err("this provider does not support response streaming".to_owned())
            }
            Format::Inputs => Ok(llama2::request(&request, route_type)),
        }?;
        safety::forward(self.protections(route_type), &request, &mut translated)?;
        Ok(translated)
    }

    /// The protections that the provider knows: the name in a request, and the provider's.
    fn protections(self, route_type: RouteType) -> &'static [(&'static str, &'static str)] {
        match self {
            Format::Bedrock => &[("guardrailConfig", "guardrailConfig")],
            Format::Cohere if route_type == RouteType::Chat => &[("safety_mode", "safety_mode")],
            Format::Gemini => &[
                ("modelArmorConfig", "modelArmorConfig"),
                ("model_armor_config", "modelArmorConfig"),
                ("safetySettings", "safetySettings"),
                ("safety_settings", "safetySettings"),
            ],
            _ => &[],
        }
    }

    /// What a response says; `None` if it has no content in this format.
    pub fn answer(self, response: &Value) -> Option<Answer> {
        match self {
            Format::OpenAi => openai::answer(response),
            Format::Anthropic => anthropic::answer(response),
            Format::Cohere => cohere::answer(response),
            Format::Gemini => gemini::answer(response),
            Format::Bedrock => bedrock::answer(response),
            Format::Ollama => ollama::answer(response),
            Format::Inputs => llama2::answer(response),
        }
    }

    /// What an event of a streamed response adds.
    pub fn event(self, kind: &str, event: &Value) -> Answer {
        let answer = match self {
            Format::OpenAi => openai::event(event),
            Format::Anthropic => anthropic::event(event),
            Format::Cohere => cohere::event(event),
            Format::Bedrock => bedrock::event(kind, event),
            Format::Gemini | Format::Ollama | Format::Inputs => self.answer(event),
        };
        answer.unwrap_or_default()
    }
}

/// What OpenAI calls `max_tokens` now. Many other providers do not know it.
pub(crate) const NEWER_LIMIT: &str = "max_completion_tokens";

/// The limit under its newer name, if a request has it.
pub(crate) fn newer_limit(request: &Value) -> Option<&Value> {
    request.get(NEWER_LIMIT).filter(|limit| !limit.is_null())
}

/// Whether a model refuses `max_tokens`, as those of OpenAI do since `o1` and `gpt-5`.
pub(crate) fn needs_newer_limit(model: &str) -> bool {
    let generation = |family: &str| {
        let rest = model.strip_prefix(family)?;
        let number = rest.split(|character: char| !character.is_ascii_digit()).next()?;
        number.parse::<u32>().ok()
    };
    // Azure calls 3.5 `gpt-35`.
    generation("o").is_some() || generation("gpt-").is_some_and(|number| number >= 5 && number != 35)
}

fn has_images(request: &Value) -> bool {
    let messages = request["messages"].as_array().into_iter().flatten();
    let mut parts = messages
        .flat_map(|message| message["content"].as_array())
        .flatten();
    parts.any(|part| part["type"] == "image_url")
}

/// Kong: options of the configuration take precedence over those of the request.
fn with_options(request: &Value, options: &Sampling) -> Value {
    let mut request = request.clone();
    let max_tokens = options.max_tokens.map(Value::from);
    let has_newer_limit = newer_limit(&request).is_some();
    let own = [
        // Some servers read only one of the names, and clients must not get around the limit.
        (NEWER_LIMIT, max_tokens.clone().filter(|_| has_newer_limit)),
        ("max_tokens", max_tokens),
        ("temperature", options.temperature.map(Value::from)),
        ("top_p", options.top_p.map(Value::from)),
        ("top_k", options.top_k.map(Value::from)),
    ];
    for (name, value) in own {
        if let Some(value) = value {
            request[name] = value;
        }
    }
    request
}

#[cfg(test)]
mod tests;
