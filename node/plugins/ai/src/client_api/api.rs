//! Which API a client uses.

use super::{chat_request::ChatRequest, client_tools::ClientTools, messages, responses};
use crate::{formats::Format, json::Json, members::Members, model::Model, request::is_anthropics};
use std::sync::Arc;
use troop_plugin_api::Exchange;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientApi {
    Messages,
    Responses,
}

/// How the client expects the response to its request.
pub(crate) struct ResponseForm {
    pub api: ClientApi,
    pub(super) tools: Arc<ClientTools>,
}

impl ClientApi {
    /// `None` for a chat or a prompt in OpenAI's format.
    pub fn of(exchange: &Exchange<'_>, request: &Json) -> Option<Self> {
        if is_anthropics(exchange) {
            return Some(ClientApi::Messages);
        }
        let path = exchange.request.raw_path().trim_end_matches("/input_tokens");
        (path.ends_with("/responses") && !request["input"].is_null()).then_some(ClientApi::Responses)
    }

    /// The request as a chat for this model.
    ///
    /// # Errors
    /// What cannot be translated, for the client.
    pub fn chat(self, request: Json, model: &Model) -> Result<(Json, ResponseForm), String> {
        let mut request = Members::of(request, String::new())?;
        let mut chat = ChatRequest::new(&mut request, model);
        let mut tools = ClientTools::default();
        match self {
            ClientApi::Messages => messages::read(&mut request, &mut chat, model)?,
            ClientApi::Responses => responses::read(&mut request, &mut chat, &mut tools)?,
        }
        request.finish()?;
        if !matches!(model.format, Format::OpenAi | Format::Anthropic) {
            tools.are_serial = chat.settings.take("parallel_tool_calls") == Json::Bool(false);
        }
        let tools = Arc::new(tools);
        Ok((chat.finish(), ResponseForm { api: self, tools }))
    }
}
