//! Matches paths with their percent-encoding decoded, on routes from Ingresses that were written for ingress-nginx.
//! Such routes have the field `ingress_nginx`.

use crate::proxy::{RequestState, route::validate::RequestTarget};
use std::borrow::Cow;
use troop_compiled::{CompiledConfig, Route};
use troop_http::ClientRequest;
use troop_router::{Match, normalize_path};

/// The reserved characters that nginx percent-decodes before it matches a location, while Kong does not. `%`, `?` and
/// `#` are left out, because a path cannot contain them literally.
const RESERVED: &[u8] = b"!*'();:@&=+$,/[]";

impl RequestState<'_> {
    /// Replaces the path with its nginx-style decoded form if that selects a different route or reveals a `..` segment.
    /// The backend then gets exactly the path that was matched, whether or not it decodes paths itself. In all other
    /// cases escapes are forwarded, as in `/projects/a%2Fb`.
    #[inline]
    pub fn use_decoded_path(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &mut RequestTarget<'_>,
    ) {
        if matches!(target.path, Cow::Owned(_)) {
            self.compare_spellings(config, request, target);
        }
    }

    #[inline(never)]
    fn compare_spellings(
        &self,
        config: &CompiledConfig,
        request: &ClientRequest,
        target: &mut RequestTarget<'_>,
    ) {
        let Some(decoded) = decoded(target.raw_path) else {
            return;
        };
        let sent: &str = &target.path;
        let as_sent = self.find_route(config, request, target, sent, self.client.route_tls());
        let as_decoded = self.find_route(config, request, target, &decoded, self.client.route_tls());
        let is_nginx = |found: &Match<'_, Route>| found.payload.settings.is_ingress_nginx;
        let is_replaced = match (&as_sent, &as_decoded) {
            (Some(old), Some(new)) if old.route == new.route => {
                is_nginx(old) && sent.replace("%2F", "/").split('/').any(|segment| segment == "..")
            }
            // Require a longer match, so that an ingress-nginx catch-all does not take requests away from an ordinary
            // route.
            (Some(old), Some(new)) => {
                is_nginx(old) || (is_nginx(new) && new.path.length() > old.path.length())
            }
            (Some(only), None) | (None, Some(only)) => is_nginx(only),
            (None, None) => false,
        };
        if is_replaced {
            target.path = Cow::Owned(decoded);
        }
    }
}

/// Decodes the escapes of reserved characters and normalizes the path. Returns `None` if the path has no such escape.
fn decoded(raw: &str) -> Option<String> {
    let mut pieces = raw.split('%');
    let mut path = pieces.next()?.to_owned();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        let byte = u8::from_str_radix(digits, 16).ok()?;
        if RESERVED.contains(&byte) {
            path.push(byte.into());
            path.push_str(rest);
        } else {
            path.extend(["%", piece]);
        }
    }
    if path.len() == raw.len() {
        return None;
    }
    normalize_path(&path).ok().map(Cow::into_owned)
}
