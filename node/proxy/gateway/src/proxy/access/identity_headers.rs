//! Headers in which plugins tell the upstream about the client are never the client's own.
//!
//! Plugins only name them. The chain removes the client's values, so it does not matter whether a plugin authenticates
//! the client, lets it pass as anonymous, or does nothing. Most requests have none of them, which one test tells.

use http::HeaderName;
use troop_compiled::PluginEntry;
use troop_http::{
    HeaderTable,
    KnownHeader::{self, Alias, Identity, OtherSpelling},
};
use troop_plugin_api::{Edits, Request, is_same_field};

/// Those of one chain.
#[derive(Default)]
pub(crate) struct IdentityHeaders {
    /// Removed before any plugin reads them.
    unread: Vec<HeaderName>,
    /// Clients may send credentials in them. Removed when the plugin that may set them has run.
    credentials: Vec<HeaderName>,
    /// Whether there are names that the parser does not mark.
    has_configured: bool,
}

impl IdentityHeaders {
    /// `secrets` are those of the same plugins.
    pub fn of(entries: &[PluginEntry], secrets: &[String]) -> Self {
        let mut headers = IdentityHeaders::default();
        for name in entries.iter().flat_map(|entry| entry.handler.identity_headers()) {
            let bytes = name.as_str().as_bytes();
            headers.has_configured |= KnownHeader::of(bytes) != Identity;
            let list = if secrets.iter().any(|own| is_same_field(own.as_bytes(), bytes)) {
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

    /// Whether the client may have sent one of them, or any header in another spelling.
    #[inline]
    pub fn may_be_in(&self, received: &HeaderTable) -> bool {
        self.has_configured || received.has_seen(&[Identity, Alias, OtherSpelling])
    }

    pub fn remove_before(&self, request: &mut Request<'_>) {
        request.remove_received(&self.unread);
    }

    /// When the plugin of `entry` has run.
    pub fn remove_after(&self, entry: &PluginEntry, request: &mut Request<'_>) {
        if !self.credentials.is_empty() {
            request.remove_received(entry.handler.identity_headers());
        }
    }

    /// The headers that no trailer may be named as: these, and all that plugins changed.
    pub fn with_edited(&self, edits: &Edits) -> Edits {
        let mut all = edits.clone();
        self.unread
            .iter()
            .chain(&self.credentials)
            .for_each(|name| all.remove(name));
        all
    }
}

/// Removes the client's `X_User` if a plugin set or removed `X-User`. Scripts name no headers in advance, and a
/// service that cannot tell the two apart might read the client's.
///
/// No service gets an alias, but the router and plugins that call a function would.
pub(crate) fn remove_other_spellings(received: &HeaderTable, request: &mut Request<'_>) {
    let (edits, spellings) = (&request.edits().headers, [Alias, OtherSpelling]);
    if !received.has_seen(&spellings) || edits.is_empty() {
        return;
    }
    let is_replaced = |name: &[u8]| {
        let mut edited = edits.iter().map(|edit| edit.name());
        !edits.replaces(name) && edited.any(|own| is_same_field(own, name) && edits.replaces(own))
    };
    let others: Vec<_> = received
        .iter()
        .filter(|header| spellings.contains(&header.known) && is_replaced(header.name))
        .filter_map(|header| HeaderName::from_bytes(header.name).ok())
        .collect();
    request.remove_received(&others);
}
