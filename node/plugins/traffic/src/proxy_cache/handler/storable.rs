//! Decides whether a response may be cached, for which clients, and for how long.
//! The decision is based on the head after earlier response filters, so an operator's plugin can make a response
//! cacheable.

use super::{CacheHandler, CacheMiss, Revalidation};
use crate::proxy_cache::{
    cache::StoredResponse,
    cache_control::{Directives, Lifetime, age_s},
    media_type::MediaType,
    revalidation,
    stored_head::StoredHead,
    vary::Vary,
};
use troop_plugin_api::{Head, Response, Source};
use troop_stdx::clock::{MonotonicTime, now_s};

/// The TTL that is used if `cache_ttl` is null.
const TTL_DEFAULT_S: u64 = 300;

/// Without `storage_ttl`, a response with a validator is kept for this long after it goes stale, so that it can be
/// revalidated. nginx keeps unused entries for the same time.
const REVALIDATION_S: u64 = 600;

impl CacheHandler {
    /// Returns the cache entries for the unfiltered and the filtered head, both still without a body, or `None` if the
    /// response must not be cached. `sent` is the unfiltered head, and `vary` holds the `Vary` lists of the earlier
    /// stages.
    pub(super) fn storable(
        &self,
        response: &Response<'_>,
        miss: &CacheMiss,
        sent: StoredHead,
        mut vary: Vary,
    ) -> Option<[StoredResponse; 2]> {
        let (head, now) = (response.arrived(), MonotonicTime::now());
        if !self.is_of_stored_kind(response, sent.status) {
            return None;
        }
        let directives = Directives::of_response(head);
        let lifetime = self.lifetime(&directives, head);
        // If no plugin has verified the request's `Authorization`, the response must explicitly allow caching (RFC 9111
        // §3.5), unless the operator has overridden that.
        let is_overridden = !self.config.cache_control && self.rules.has_authorization();
        let has_unchecked = !miss.is_authenticated && response.request().first("authorization").is_some();
        if !directives.allow_storing()
            || lifetime.failing_s == 0
            || (has_unchecked && !is_overridden && !directives.allow_credentials())
            || Directives::of(&response.edited_request()).no_store
        {
            return None;
        }
        let audience = directives.audience();
        let mut key = if audience >= miss.keys.audience {
            miss.keys.shared
        } else {
            miss.keys.non_public()
        };
        vary.add_listed(head);
        let confirmed = miss.stale.as_ref();
        let confirmed = confirmed.filter(|_| miss.revalidation == Revalidation::Confirmed);
        if let Some(stale) = confirmed {
            // Keep the old variant and key whatever the 304 says, because the body is still the body that was made for
            // these headers and credentials.
            stale.varies_by.iter().for_each(|(name, _)| vary.add(name));
            if stale.key != key && stale.key == miss.keys.shared {
                return None;
            }
            key = stale.key;
        }
        let stored = StoredResponse {
            port: miss.forwarded.port,
            status: sent.status,
            varies_by: vary.with_values(&miss.forwarded, &response.edited_request())?,
            audience,
            is_edited_later: miss.is_edited_later,
            conceals_hit: confirmed.is_some_and(|stale| stale.conceals_hit),
            stored_at_s: now_s(),
            stored_at: now,
            initial_age_s: age_s(head),
            lifetime,
            versions: miss.versions.clone(),
            removed_at: now.plus_ms(self.storage_ttl_s(lifetime, head).saturating_mul(1_000)),
            must_revalidate: directives.must_revalidate,
            ..StoredResponse::under(key)
        };
        // Headers from plugins that run before a hit is served are not stored, because those plugins set them again.
        let repeated = match self.is_served_at_first_lookup(&stored) {
            true => &miss.first_edits,
            false => &miss.edits,
        };
        let with_head = |mut stored_head: StoredHead, is_filtered| StoredResponse {
            status: stored_head.status,
            content_type: stored_head.content_type.take(),
            headers: stored_head.into_headers(repeated, response.request().method() == "HEAD"),
            is_filtered,
            ..stored.clone()
        };
        Some([
            with_head(sent, false),
            with_head(StoredHead::of(response.status(), head), true),
        ])
    }

    /// Whether this is a complete response from the service, with a configured status and content type, and without
    /// `Set-Cookie`.
    fn is_of_stored_kind(&self, response: &Response<'_>, unfiltered_status: u16) -> bool {
        let head = response.arrived();
        let content_type = head.first("content-type");
        let content_type = content_type.and_then(|value| MediaType::read(std::str::from_utf8(value).ok()?));
        // Partial responses and responses to conditional requests cannot be served to other requests.
        let is_whole = |status| !matches!(status, 206 | 304 | 416);
        response.source() == Source::Upstream
            && is_whole(response.status())
            && is_whole(unfiltered_status)
            && self.config.response_code.contains(&response.status())
            && content_type.is_some_and(|sent| self.types.iter().any(|value| value.covers(&sent)))
            && head.first("set-cookie").is_none()
    }

    fn lifetime(&self, directives: &Directives, head: &dyn Head) -> Lifetime {
        if self.config.cache_control {
            directives.lifetime(head, now_s())
        } else {
            directives.lifetime_within(self.config.cache_ttl.unwrap_or(TTL_DEFAULT_S), head, now_s())
        }
    }

    /// Seconds until the response is removed.
    fn storage_ttl_s(&self, lifetime: Lifetime, head: &dyn Head) -> u64 {
        let configured = self.config.storage_ttl.and_then(|ttl| u64::try_from(ttl).ok());
        configured.unwrap_or(
            match self.config.cache_control && revalidation::has_validator(head) {
                true => lifetime.failing_s.max(lifetime.fresh_s + REVALIDATION_S),
                false => lifetime.failing_s,
            },
        )
    }
}
