//! Session affinity for an MCP server with several replicas. The session id that the client receives is prefixed with a
//! pin, a number that identifies the replica that created the session. Any node can thus find that replica without
//! keeping state. The MCP server sees only its original id.

use http::{HeaderName, HeaderValue};
use troop_plugin_api::{Exchange, Response, Shared, keys};

const SESSION_ID: &str = "mcp-session-id";
const PREFIX: &str = "troop~";

pub(super) fn pin_request(exchange: &mut Exchange<'_>) {
    let mut wanted = 0_u32;
    if let Some((pin, id)) = exchange.request.first_header(SESSION_ID).and_then(split) {
        exchange
            .request
            .set_header(HeaderName::from_static(SESSION_ID), id);
        wanted = pin;
    }
    exchange.shared.set(keys::WANTED_BACKEND, wanted);
    exchange.request.edits_mut().upstream_mut();
}

pub(super) fn pin_response(shared: &Shared, response: &mut Response<'_>) {
    let Some(id) = response.arrived().first(SESSION_ID) else {
        return;
    };
    let sent = response.request().first(SESSION_ID);
    // Servers echo the session id, and clients expect it not to change, so keep the pin that the client sent.
    let pin = match sent.and_then(split) {
        Some((pin, server_id)) if server_id.as_bytes() == id => Some(pin),
        _ if sent == Some(id) => None,
        _ => shared.value(keys::USED_BACKEND).copied(),
    };
    let pinned = pin.map(|pin| [format!("{PREFIX}{pin:08x}~").as_bytes(), id].concat());
    if let Some(value) = pinned.and_then(|bytes| HeaderValue::from_bytes(&bytes).ok()) {
        response.set_header(HeaderName::from_static(SESSION_ID), value);
    }
}

/// Splits a client's session id into the pin that identifies the replica and the MCP server's original session id.
fn split(id: &[u8]) -> Option<(u32, HeaderValue)> {
    let (pin, server_id) = str::from_utf8(id).ok()?.strip_prefix(PREFIX)?.split_once('~')?;
    Some((
        u32::from_str_radix(pin, 16).ok()?,
        troop_stdx::header_value(server_id).ok()?,
    ))
}
