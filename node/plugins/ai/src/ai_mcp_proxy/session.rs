//! Sessions of a server with several replicas. The id that the client gets begins with the pin of the replica that made
//! it, so every node finds that replica without any state. The server sees only its own id.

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

pub(super) fn pin_response(shared: &Shared, response: &mut Response<'_>, pins_new: bool) {
    let Some(id) = response.arrived().first(SESSION_ID) else {
        return;
    };
    let sent = response.request().first(SESSION_ID);
    // Servers repeat the id, and clients expect it to stay the same.
    let pin = match sent.and_then(split) {
        Some((pin, own)) if own.as_bytes() == id => Some(pin),
        _ if sent == Some(id) || !pins_new => None,
        _ => shared.value(keys::USED_BACKEND).copied(),
    };
    let pinned = pin.map(|pin| [format!("{PREFIX}{pin:08x}~").as_bytes(), id].concat());
    if let Some(value) = pinned.and_then(|bytes| HeaderValue::from_bytes(&bytes).ok()) {
        response.set_header(HeaderName::from_static(SESSION_ID), value);
    }
}

/// The pin, and the server's id.
fn split(id: &[u8]) -> Option<(u32, HeaderValue)> {
    let (pin, own) = str::from_utf8(id).ok()?.strip_prefix(PREFIX)?.split_once('~')?;
    Some((
        u32::from_str_radix(pin, 16).ok()?,
        HeaderValue::from_str(own).ok()?,
    ))
}
