//! The result of a policy: a boolean, or an object with `allow`, `status`, `headers` and `message`. Anything else is
//! an error.

use crate::authorizer_headers::is_transferable;
use http::{HeaderName, HeaderValue, header::CONTENT_TYPE};
use serde_json::{Value, json};
use troop_plugin_api::Reply;

type Headers = Vec<(HeaderName, HeaderValue)>;

pub(super) enum Decision {
    /// The request is allowed, and these headers are added to the request to the service.
    Allow(Headers),
    Deny(Reply),
}

/// Parses OPA's response. Error messages never quote the response, because it may contain secrets.
pub(super) fn read(body: &[u8]) -> Result<Decision, &'static str> {
    let document: Value = serde_json::from_slice(body).map_err(|_| "the response is not JSON")?;
    let result = document
        .get("result")
        .ok_or("the decision is undefined; check `opa_path`, and give the rule a default")?;
    let is_allowed = result.get("allow").unwrap_or(result).as_bool();
    let is_allowed =
        is_allowed.ok_or("the result is neither a boolean nor an object with a boolean `allow`")?;
    let mut headers = headers(&result["headers"]).ok_or("`headers` of the result are not valid")?;
    if is_allowed {
        return Ok(Decision::Allow(headers));
    }
    let status = match &result["status"] {
        Value::Null => Some(403),
        status => status.as_u64().and_then(|status| u16::try_from(status).ok()),
    };
    let status = status.filter(|status| (200..600).contains(status));
    let message = result
        .get("message")
        .cloned()
        .unwrap_or_else(|| "unauthorized".into());
    let reply = Reply::json(
        status.ok_or("`status` of the result is not valid")?,
        &json!({"message": message}),
    );
    headers.retain(|(name, _)| *name != CONTENT_TYPE);
    Ok(Decision::Deny(Reply { headers, ..reply }))
}

fn headers(given: &Value) -> Option<Headers> {
    let mut headers = Vec::new();
    if given.is_null() {
        return Some(headers);
    }
    for (name, values) in given.as_object()? {
        let name = HeaderName::try_from(name).ok().filter(is_transferable)?;
        for value in values
            .as_array()
            .map_or(std::slice::from_ref(values), Vec::as_slice)
        {
            let text = match value {
                Value::String(text) => text.clone(),
                Value::Number(_) | Value::Bool(_) => value.to_string(),
                _ => return None,
            };
            headers.push((name.clone(), troop_stdx::header_value(text).ok()?));
        }
    }
    Some(headers)
}
