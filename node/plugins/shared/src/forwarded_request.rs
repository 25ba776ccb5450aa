//! A request as the router and the service see it, for plugins that decide whether it may pass. A decision about
//! the client's own spelling could be about another request than the one that is served.

use percent_encoding::percent_encode;
use troop_plugin_api::Exchange;
use troop_schema::typedef;
use troop_web::target::NOT_IN_PATH;

/// The path by which the route was found: `/public/../admin` is `/admin`.
pub fn path(exchange: &Exchange<'_>) -> String {
    let normalized = typedef::normalize(exchange.request.raw_path());
    percent_encode(&normalized, NOT_IN_PATH).to_string()
}

/// Calls `visit` for each header, with the edits of earlier plugins. Those of the client that it lists in `Connection`
/// are left out, because no service gets them.
pub fn each_header(exchange: &Exchange<'_>, visit: &mut dyn FnMut(&str, &[u8])) {
    let (request, mut listed) = (&exchange.request, Vec::new());
    request.arrived().each_of("connection", &mut |names| {
        let names = names.split(|byte| *byte == b',');
        listed.extend(names.map(|name| name.trim_ascii().to_ascii_lowercase()));
    });
    // It is forwarded for a WebSocket, and policies ask for it.
    listed.retain(|name| name != b"upgrade" && !request.edits().headers.replaces(name));
    request.each(&mut |name, value| {
        if !listed.iter().any(|own| own == name.as_bytes()) {
            visit(name, value);
        }
    });
}
