//! The result of a tool, made of an HTTP response. A failure is a result too, so that the model can read it.

use super::tool::Output;
use base64::Engine as _;
use bytes::Bytes;
use http::{Response, header};
use serde_json::{Value, json};
use troop_plugins_shared::{base64_engines::BASE64, media_type};

pub(super) fn failure(text: &str) -> Value {
    json!({"content": [{"type": "text", "text": text}], "isError": true})
}

pub(super) fn of(response: &Response<Bytes>, output: Option<&Output>) -> Result<Value, String> {
    let (status, body) = (response.status(), response.body());
    let value_of = |name: header::HeaderName| response.headers().get(name).and_then(|own| own.to_str().ok());
    if value_of(header::CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
        return Err(format!("HTTP {status}: the response is compressed"));
    }
    if !status.is_success() {
        return Err(format!("HTTP {status}: {}", String::from_utf8_lossy(body)));
    }
    let essence = media_type::essence(value_of(header::CONTENT_TYPE).unwrap_or_default());
    let content = match (essence.split('/').next(), str::from_utf8(body)) {
        (Some(kind @ ("image" | "audio")), _) => {
            json!({"type": kind, "mimeType": essence, "data": BASE64.encode(body)})
        }
        (_, Ok(text)) => json!({"type": "text", "text": text}),
        (Some("text"), Err(_)) => json!({"type": "text", "text": String::from_utf8_lossy(body)}),
        (_, Err(_)) => {
            return Err(format!(
                "HTTP {status}: the response is neither text, image nor audio"
            ));
        }
    };
    let mut result = json!({"content": [content], "isError": false});
    if let Some(output) = output {
        let unfit =
            |reason: String| format!("HTTP {status}, but the response does not fit its schema: {reason}");
        let mut value: Value = serde_json::from_slice(body).map_err(|error| unfit(error.to_string()))?;
        if output.is_wrapped {
            value = json!({"result": value});
        }
        output.schema.validate(&value).map_err(unfit)?;
        result["structuredContent"] = value;
    }
    Ok(result)
}
