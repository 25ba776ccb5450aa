//! Keeps the credential in an authorization header from the service, for the field `hide_credentials`.
//!
//! A plugin also hides a credential that it does not accept, because that may be a mistyped password or another
//! plugin's credential. So a hidden value stays readable for the authentication plugins that run later.

use http::{
    HeaderName,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use troop_plugin_api::{Exchange, keys};
use troop_plugins_shared::config::flag;
use troop_schema::{Access, Field};

/// The key of the shared value that holds the [`HiddenHeaders`].
const HIDDEN: &str = "hidden credentials";

/// The names and values of the headers that were removed from the request.
#[derive(Clone, Default)]
struct HiddenHeaders(Vec<(HeaderName, Vec<u8>)>);

/// The field `hide_credentials`.
pub(crate) fn field() -> Field {
    flag(true)
        .access(Access::Neutral)
        .describe("Whether the credential is removed from the request to the service.")
        .protects_when(true)
}

/// Returns the first value of a header that may hold a credential, even if another plugin has hidden it.
pub(crate) fn header(exchange: &Exchange<'_>, name: &str) -> Option<Vec<u8>> {
    exchange.request.header(name).or_else(|| {
        let hidden = exchange.shared.get::<HiddenHeaders>(HIDDEN)?;
        let found = hidden.0.iter().find(|(hidden, _)| hidden.as_str() == name);
        found.map(|(_, value)| value.clone())
    })
}

/// Removes a header from the request to the service, and with it any authorization header that has the same value.
pub(crate) fn hide_header(exchange: &mut Exchange<'_>, name: &HeaderName) {
    let Some(value) = exchange.request.header(name.as_str()) else {
        return;
    };
    let mut hidden: HiddenHeaders = exchange.shared.take(HIDDEN).unwrap_or_default();
    for name in [name.clone(), PROXY_AUTHORIZATION, AUTHORIZATION] {
        if exchange.request.first_header(name.as_str()) == Some(value.as_slice()) {
            exchange.request.remove_header(&name);
            hidden.0.push((name, value.clone()));
        }
    }
    exchange.shared.put(HIDDEN, hidden);
}

/// Hides `Proxy-Authorization` if `is_credential` accepts its value, and otherwise `Authorization` on the same
/// condition. A client that sends both means the second one for the service.
pub(crate) fn hide_authorization(exchange: &mut Exchange<'_>, is_credential: impl Fn(&[u8]) -> bool) {
    let holds_credential =
        |name: &HeaderName| header(exchange, name.as_str()).is_some_and(|value| is_credential(&value));
    let found = [PROXY_AUTHORIZATION, AUTHORIZATION]
        .into_iter()
        .find(holds_credential);
    if let Some(name) = found {
        hide_header(exchange, &name);
    }
}

/// Whether the plugin `jwt` has admitted the client. It leaves its token for the service, so a plugin that it makes
/// needless must not take that token for one of its own.
pub(crate) fn has_jwt(exchange: &Exchange<'_>) -> bool {
    exchange.shared.has(keys::AUTHENTICATED_JWT)
}

#[cfg(test)]
mod tests;
