//! Translates requests from OpenAI's format to each provider's format, and translates the responses back.
//!
//! Nothing is dropped silently. Each request field is translated, passed on, or rejected by name (see `members.rs`).
//! Response fields that OpenAI's format lacks are passed on (see `answer.rs`).

mod anthropic;
mod bedrock;
pub(crate) mod claude;
mod cohere;
mod gemini;
mod llama2;
mod ollama;
pub(crate) mod openai;
pub(crate) mod openai_servers;
pub(crate) mod schemas;

use super::{
    answer::{Answer, Blocks},
    block_order::BlockOrder,
    chat::settings::{NEWER_LIMIT, remove_defaults},
    json::Json,
    members::Members,
    options::{ModelOptions, RouteType, Sampling},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    OpenAi,
    Anthropic,
    /// Anthropic's legacy Text Completions API.
    AnthropicText,
    Cohere,
    Gemini,
    Bedrock,
    Ollama,
    /// Llama 2 on a server that applies no chat template.
    Llama2,
    /// Hugging Face's text generation format.
    Inputs,
}

impl Format {
    /// Returns the wire format of a provider, or `None` if the provider is unknown.
    pub fn of(provider: &str, route_type: RouteType, options: &ModelOptions) -> Option<Self> {
        let named_format = |name: Option<&str>| match name {
            Some("ollama") => Format::Ollama,
            Some("raw") => Format::Llama2,
            _ => Format::OpenAi,
        };
        let is_prompt = route_type == RouteType::Completions;
        let url = options
            .upstream_path
            .as_deref()
            .or(options.upstream_url.as_deref());
        let path = url.and_then(|url| url.split('?').next());
        Some(match provider {
            "openai" | "azure" | "cerebras" | "dashscope" | "deepseek" | "vllm" | "xai" => Format::OpenAi,
            "ollama" => Format::Ollama,
            // Anthropic itself serves only the Messages API, but another server may still implement Text Completions.
            "anthropic" if is_prompt && path.is_some_and(|path| !path.ends_with("/messages")) => {
                Format::AnthropicText
            }
            "anthropic" => Format::Anthropic,
            "cohere" => Format::Cohere,
            "gemini" => Format::Gemini,
            "bedrock" => Format::Bedrock,
            "mistral" => named_format(options.mistral_format.as_deref()),
            "llama2" => named_format(options.llama2_format.as_deref()),
            "huggingface" if is_prompt => Format::Inputs,
            "huggingface" => Format::OpenAi,
            _ => return None,
        })
    }

    /// Translates an OpenAI request into the body for the provider. `request` must contain the model name.
    ///
    /// # Errors
    /// Returns a message for the client that names what the provider does not support.
    pub fn request(
        self,
        mut request: Json,
        route_type: RouteType,
        options: &Sampling,
    ) -> Result<Json, String> {
        // A translation refuses the members that it does not know, or that contradict the configuration.
        let unchecked = match self {
            Format::OpenAi => Some(&mut request),
            _ => request.get_mut("additionalModelRequestFields"),
        };
        if let Some((members, limit)) = unchecked.zip(options.max_tokens) {
            crate::token_limits::replace(members, limit);
        }
        set_options(&mut request, options);
        if self == Format::OpenAi {
            let messages = request.get_mut("messages").into_iter().flat_map(Json::values_mut);
            messages.for_each(BlockOrder::remove_from_message);
            return Ok(request);
        }
        let model = request.take_text("model").unwrap_or_default();
        let streams = request.take("stream").is_true();
        let mut request = Members::of(request, String::new())?;
        remove_defaults(&mut request);
        // The gateway itself reports the usage, and never adds obfuscation padding to events.
        let mut stream_options = request.object("stream_options")?;
        stream_options.take("include_usage");
        stream_options.take_if("include_obfuscation", &false.into());
        stream_options.finish()?;
        let is_chat = route_type != RouteType::Completions;
        let members = &mut request;
        let mut translated = match self {
            Format::Anthropic => anthropic::request(members, &model),
            Format::AnthropicText => anthropic::text_request(members),
            Format::Cohere if is_chat => cohere::chat_request(members),
            Format::Cohere => cohere::generate_request(members),
            Format::Gemini => gemini::request(members, &model),
            Format::Bedrock => bedrock::request(members, &model),
            Format::Ollama => ollama::request(members, is_chat),
            _ if streams => Err("stream is not supported for this provider".to_owned()),
            _ => llama2::request(members, self == Format::Llama2),
        }?;
        request.finish()?;
        if matches!(
            self,
            Format::Anthropic | Format::AnthropicText | Format::Cohere | Format::Ollama
        ) {
            translated.put("model", Json::from(model).or_null());
            // Ollama streams unless it is told not to.
            translated.put("stream", (streams || self == Format::Ollama).then_some(streams));
        }
        Ok(translated)
    }

    /// Parses a provider's response. Returns `None` if it lacks the content that this format requires.
    pub fn answer(self, response: Json) -> Option<Answer> {
        match self {
            Format::OpenAi => openai::answer(&response),
            Format::Anthropic | Format::AnthropicText => anthropic::answer(response),
            Format::Cohere => cohere::answer(response),
            Format::Gemini => gemini::answer(response),
            Format::Bedrock => bedrock::answer(response),
            Format::Ollama => ollama::answer(response),
            Format::Llama2 | Format::Inputs => llama2::answer(response, self == Format::Llama2),
        }
    }

    /// Kong: returns the error message for a response in which `Self::answer` finds no content.
    pub fn missing(self, route: &str) -> String {
        match self {
            Format::OpenAi => format!("'choices' not in {route} response"),
            Format::Anthropic => format!("'content' not in anthropic://{route} response"),
            Format::Cohere => "'text' or 'generations' missing from cohere response body".to_owned(),
            _ => "the response has no answer".to_owned(),
        }
    }

    /// Parses one event of a streamed response. `kind` is the event type from Bedrock's frame header.
    pub fn event(self, kind: &str, event: Json, blocks: &mut Blocks) -> Answer {
        match self {
            Format::Anthropic | Format::AnthropicText => anthropic::event(event, blocks),
            Format::Cohere => cohere::event(event),
            Format::Bedrock => bedrock::event(kind, event, blocks),
            Format::Ollama => ollama::event(event),
            _ => self.answer(event).unwrap_or_default(),
        }
    }
}

/// Kong: options of the configuration take precedence over those of the request.
pub(crate) fn set_options(request: &mut Json, options: &Sampling) {
    // Set the limit under both names: some servers read only one of them, and clients must not evade the limit.
    if !request[NEWER_LIMIT].is_null() {
        request.put(NEWER_LIMIT, options.max_tokens);
    }
    request.put("max_tokens", options.max_tokens);
    request.put("temperature", options.temperature);
    request.put("top_p", options.top_p);
    request.put("top_k", options.top_k);
}

#[cfg(test)]
mod tests;
