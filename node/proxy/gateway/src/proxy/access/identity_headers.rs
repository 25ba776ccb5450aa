//! Keeps clients from forging the headers in which plugins tell the upstream who the client is.
//!
//! Only a trusted proxy may send `X-Consumer-*` and the rest of that family, on any route. Plugins also declare the headers
//! that they set, and the chain removes the received values of those, even from a trusted proxy. One cheap test skips
//! requests without such headers.

use http::HeaderName;
use troop_compiled::PluginEntry;
use troop_http::{
    HeaderTable,
    KnownHeader::{self, Alias, Identity, IdentityFamily, OtherSpelling},
};
use troop_plugin_api::{Edits, Request, is_same_field};

/// The identity headers that the plugins of one chain declare.
#[derive(Default)]
pub(crate) struct IdentityHeaders {
    /// The headers that are removed before the plugins run.
    unread: Vec<HeaderName>,
    /// The headers in which clients may also send credentials. Each is removed after the plugin that declares it has
    /// run.
    credentials: Vec<HeaderName>,
    /// Whether any of the names is one that the parser does not classify as an identity header.
    has_configured: bool,
}

impl IdentityHeaders {
    /// Collects the identity headers of `entries`. `secrets` lists the names in which the same plugins expect
    /// credentials.
    pub fn of(entries: &[PluginEntry], secrets: &[String]) -> Self {
        let mut headers = IdentityHeaders::default();
        for name in entries.iter().flat_map(|entry| entry.handler.identity_headers()) {
            let bytes = name.as_str().as_bytes();
            headers.has_configured |= KnownHeader::of(bytes) != Identity;
            let list = if secrets
                .iter()
                .any(|secret| is_same_field(secret.as_bytes(), bytes))
            {
                &mut headers.credentials
            } else {
                &mut headers.unread
            };
            if !list.contains(name) {
                list.push(name.clone());
            }
        }
        headers
    }

    /// Whether the client may have sent an identity header, or any header in an alternative spelling such as `X_User`.
    #[inline]
    pub fn may_be_in(&self, received: &HeaderTable) -> bool {
        self.has_configured || received.has_seen(&[Identity, Alias, OtherSpelling])
    }

    pub fn remove_before(&self, request: &mut Request<'_>) {
        request.remove_received(&self.unread);
    }

    /// Removes the client's values of the identity headers that `entry` declares. Call this after that plugin has run.
    pub fn remove_after(&self, entry: &PluginEntry, request: &mut Request<'_>) {
        if !self.credentials.is_empty() {
            request.remove_received(entry.handler.identity_headers());
        }
    }

    /// Returns the header names that the client must not use as trailers: the identity headers, and all headers that
    /// plugins have changed.
    pub fn with_edited(&self, edits: &Edits) -> Edits {
        let mut all = edits.clone();
        self.unread
            .iter()
            .chain(&self.credentials)
            .for_each(|name| all.remove(name));
        all
    }
}

/// Removes the headers in which bundled plugins identify the caller, before the router or any plugin can read them.
#[cold]
pub(crate) fn remove_forged(received: &mut HeaderTable) {
    received.remove_known(Identity);
}

/// Removes the rest of the family, except for the headers in `spared`. A plugin may read its credential from a header such as
/// `X-Consumer-Key`, so those are spared until the plugins have run. Values that plugins have set or added are kept.
#[cold]
pub(crate) fn withhold_family(received: &HeaderTable, spared: &[String], edits: &mut Edits) {
    let is_spared = |name: &[u8]| spared.iter().any(|secret| is_same_field(secret.as_bytes(), name));
    let mut removals = Edits::new();
    let forged = received
        .iter()
        .filter(|header| header.known == IdentityFamily && !is_spared(header.name));
    for name in forged.filter_map(|header| HeaderName::from_bytes(header.name).ok()) {
        removals.remove(name);
    }
    removals.append(std::mem::take(edits));
    *edits = removals;
}

/// Removes the client's `X_User` if a plugin set or removed `X-User`, because an upstream that treats both names alike
/// might read the client's value. This is needed because scripts do not declare their headers in advance.
///
/// Alternative spellings of the gateway's known headers (`Alias`) are never forwarded to a service, but the router and
/// plugins that call a serverless function would still see them.
pub(crate) fn remove_other_spellings(received: &HeaderTable, request: &mut Request<'_>) {
    let (edits, spellings) = (&request.edits().headers, [Alias, OtherSpelling]);
    if !received.has_seen(&spellings) || edits.is_empty() {
        return;
    }
    let is_replaced = |name: &[u8]| {
        let mut edited = edits.iter().map(|edit| edit.name());
        !edits.replaces(name)
            && edited.any(|edited_name| is_same_field(edited_name, name) && edits.replaces(edited_name))
    };
    let others: Vec<_> = received
        .iter()
        .filter(|header| spellings.contains(&header.known) && is_replaced(header.name))
        .filter_map(|header| HeaderName::from_bytes(header.name).ok())
        .collect();
    request.remove_received(&others);
}
