//! Replaces the client's request with the request for the provider.

use super::credentials;
use crate::{call_limits::Demand, client_api::api::ResponseForm, model::Model, request::error};
use bytes::Bytes;
use http::{HeaderValue, Request, header};
use troop_plugin_api::{Destination, Exchange, PluginError, keys};
use troop_plugins_shared::stop::Stop;

/// A request for the provider.
pub(super) struct Prepared {
    pub request: Request<Bytes>,
    /// Whether the provider receives the client's original body instead of the body of `request`.
    pub keeps_body: bool,
    /// Whether the response must be translated. If not, the client receives the provider's response unchanged.
    pub is_translated: bool,
    /// The format into which the response is translated, if the client uses an API other than chat completions.
    pub form: Option<ResponseForm>,
    pub model_name: String,
    pub streams: bool,
    /// Whether the client should receive the token usage of a stream. For an untranslated request this is true, unless
    /// only the gateway asked for the usage.
    pub asks_for_usage: bool,
    /// The estimated size of the prompt, or `None` if the request has no prompt. Such a request may fetch an earlier
    /// response, whose tokens were already counted.
    pub estimated_prompt_tokens: Option<u64>,
    /// The usage to reserve for the call. It is computed only if a rate limit or budget applies to the request.
    pub demand: Demand,
}

/// Logs why the provider request could not be built, and returns a generic 500. The client does not see the reason,
/// because it may name the operator's servers.
pub(super) fn failure(exchange: &mut Exchange<'_>, reason: &str) -> Stop {
    exchange
        .shared
        .explain_failure(format!("the model cannot be called: {reason}"));
    tracing::error!(reason, plugin = "ai-proxy", "the model cannot be called");
    error(500, "LLM request failed before proxying").into()
}

/// Makes the gateway send this request instead of the client's.
pub(super) fn send_instead(
    exchange: &mut Exchange<'_>,
    sent: Request<Bytes>,
    keeps_body: bool,
    model: &Model,
) -> Result<(), PluginError> {
    let (head, body) = sent.into_parts();
    let invalid = || PluginError::new("ai-proxy: the model has no valid URL");
    let (host, authority) = head.uri.host().zip(head.uri.authority()).ok_or_else(invalid)?;
    let is_https = head.uri.scheme_str() == Some("https");
    let port = head.uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    credentials::remove_headers(exchange, model);
    let request = &mut exchange.request;
    for (name, value) in &head.headers {
        let is_clients =
            value.is_sensitive() && model.auth.keeps_clients_key && request.has_header(name.as_str());
        if *name != header::HOST && !is_clients {
            request.set_header(name.clone(), value.clone());
        }
        if value.is_sensitive() {
            exchange.shared.hide(name.as_str());
        }
    }
    // The plugin parses the response, so the response must not be compressed.
    request.set_header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    request.set_host(troop_stdx::header_value(authority.as_str()).map_err(|_| invalid())?);
    request.set_path(head.uri.path().to_owned());
    request.set_query(head.uri.query().unwrap_or_default().to_owned());
    request.set_method(head.method);
    if !keeps_body {
        request.body().replace(body);
    }
    let upstream = request.edits_mut().upstream_mut();
    upstream.destination = Some(Destination::Host(host.trim_matches(['[', ']']).to_owned(), port));
    upstream.tls = Some(is_https);
    // Always verify the certificate of a provider's default URL. For a custom URL, the service's `tls_verify` applies.
    if !model.has_custom_url() {
        upstream.tls_verify = Some(true);
    }
    exchange.shared.set(keys::CALLS_PROVIDER, ());
    Ok(())
}
