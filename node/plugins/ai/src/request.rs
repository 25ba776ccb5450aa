//! Request bodies of AI plugins, and how they refuse requests.

use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use troop_plugin_api::{Exchange, Reason, Reply};
use troop_plugins_shared::{body, stop::Stop};
use troop_stdx::budget::Charge;
use troop_web::query::arguments;

/// Kong's default of `max_request_body_size`.
const KONG_BODY_MAX_BYTES: usize = 8_192;

/// `max_request_body_size`, in bytes.
///
/// Kong applies it only to bodies that do not fit into nginx's buffer. Here all are in memory, as with a large buffer, so
/// the default leaves only the node's limit. Any other value was chosen, and holds.
#[derive(Clone, Copy, Deserialize)]
#[serde(from = "Option<f64>")]
pub(crate) struct BodyLimit(pub usize);

impl From<Option<f64>> for BodyLimit {
    fn from(bytes: Option<f64>) -> Self {
        match bytes.map(|bytes| bytes as usize) {
            Some(KONG_BODY_MAX_BYTES) | None => BodyLimit(usize::MAX),
            Some(chosen) => BodyLimit(chosen),
        }
    }
}

/// The body as a JSON object, with the charge for its memory. `None` if it is something else.
///
/// # Errors
/// It cannot be read, or is larger than `max_bytes`.
pub(crate) async fn read_json<T: DeserializeOwned>(
    exchange: &mut Exchange<'_>,
    max_bytes: usize,
) -> Result<Option<(T, Option<Charge>)>, Stop> {
    let Some(text) = json_text(exchange, max_bytes).await? else {
        return Ok(None);
    };
    let charge = body::reserve_parsed(exchange, &text)?;
    Ok(serde_json::from_slice(&text)
        .ok()
        .map(|document| (document, charge)))
}

/// The decoded body, if its type and its start are those of a JSON object.
pub(crate) async fn json_text(exchange: &mut Exchange<'_>, max_bytes: usize) -> Result<Option<Bytes>, Stop> {
    let content_type = exchange.request.header("content-type");
    let is_json = content_type.is_none_or(|value| {
        let value = value.to_ascii_lowercase();
        value.starts_with(b"application/json")
    });
    if !is_json {
        return Ok(None);
    }
    let body = body::decoded(exchange).await?;
    if body.len() > max_bytes {
        return Err(too_large());
    }
    let is_object = body.trim_ascii_start().starts_with(b"{");
    Ok(is_object.then_some(body))
}

/// Whether path and header are those that Anthropic's libraries send with messages.
pub(crate) fn is_anthropics(exchange: &Exchange<'_>) -> bool {
    let path = exchange.request.raw_path().trim_end_matches("/count_tokens");
    path.ends_with("/v1/messages") && exchange.request.has_header("anthropic-version")
}

/// A value of the request, such as that of a header. `None` if it is missing or empty.
pub(crate) fn named_value(exchange: &Exchange<'_>, source: &str, name: &str) -> Option<String> {
    let request = &exchange.request;
    let value = match source {
        "headers" => {
            let name = name.replace('_', "-").to_ascii_lowercase();
            String::from_utf8(request.header(&name)?).ok()
        }
        "query_params" => {
            let mut arguments = arguments(request.query());
            arguments.find(|argument| argument.name == name)?.value
        }
        "uri_captures" => {
            let mut captures = (exchange.info.captures)().into_iter();
            let capture = captures.find(|capture| capture.name.as_deref() == Some(name));
            capture.map(|capture| capture.value)
        }
        _ => None,
    };
    value.filter(|value| !value.is_empty())
}

/// Kong: errors have the form that clients of OpenAI know.
pub(crate) fn error(status: u16, message: &str) -> Reply {
    Reply::json(status, &json!({"error": {"message": message}}))
}

pub(crate) fn refusal(message: &str) -> Stop {
    error(400, message).into()
}

/// Refuses a body that is larger than the configuration allows.
pub(crate) fn too_large() -> Stop {
    refusal("request body is larger than max_request_body_size").because(Reason::TooLarge)
}
