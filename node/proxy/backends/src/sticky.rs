//! Sticky sessions: a cookie identifies the client's backend by a hash of the backend's address.
//!
//! The client stays on that backend as long as it exists and is healthy, even with weight 0 or when other backends are
//! added. The hash is the same on all nodes, and is keyed with the upstream's id so that clients cannot derive the
//! address.

use http::HeaderValue;
use siphasher::sip::SipHasher13;
use std::net::IpAddr;
use troop_balancer::{Backend, BackendId, Backends, Cursor, PickInput};
use troop_entities::UpstreamRecord;
use troop_http::HeaderOverlay;
use troop_web::cookie;

/// The hash for a client without the cookie. No backend has this hash.
const NO_BACKEND: u32 = 0;

#[derive(Debug)]
pub struct StickySessions {
    name: String,
    path: String,
    hasher: SipHasher13,
}

impl StickySessions {
    /// Returns the sticky session settings, or `None` if the upstream uses another algorithm.
    pub fn of(record: &UpstreamRecord) -> Option<Self> {
        let name = record.sticky_sessions_cookie.clone();
        Some(StickySessions {
            name: name.filter(|_| record.algorithm == "sticky-sessions")?,
            path: record
                .sticky_sessions_cookie_path
                .clone()
                .unwrap_or_else(|| "/".to_owned()),
            hasher: SipHasher13::new_with_key(record.id.as_bytes()),
        })
    }

    /// Returns the backend hash from the request's cookie, or `NO_BACKEND` if there is none.
    #[inline(never)]
    pub fn wanted(&self, headers: HeaderOverlay<'_>) -> u32 {
        let mut pairs = headers.all("cookie").into_iter().flat_map(cookie::pairs);
        let value = pairs.find(|(name, _)| *name == self.name.as_bytes());
        let hash = value.and_then(|(_, value)| u32::from_str_radix(str::from_utf8(value).ok()?, 16).ok());
        hash.unwrap_or(NO_BACKEND)
    }

    /// Picks the backend whose hash is `input.hash`. If that backend cannot be used, picks the next one by round robin
    /// and sets `cookie` for it.
    #[inline(never)]
    pub fn pick(
        &self,
        backends: &Backends,
        cursor: &Cursor,
        input: PickInput<'_>,
        cookie: &mut Option<HeaderValue>,
    ) -> Option<BackendId> {
        if let Some(id) = backends.find(input.tried, |backend| self.hash(backend) == input.hash) {
            return Some(id);
        }
        let id = backends.pick(cursor, input)?;
        let (name, path, hash) = (&self.name, &self.path, self.hash(&backends.entry(id)?.backend));
        *cookie = troop_stdx::header_value(format!("{name}={hash:08x}; Path={path}; HttpOnly")).ok();
        Some(id)
    }

    fn hash(&self, backend: &Backend) -> u32 {
        let ip = match backend.address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let mut bytes = [0; 18];
        bytes[..16].copy_from_slice(&ip.octets());
        bytes[16..].copy_from_slice(&backend.address.port().to_be_bytes());
        (self.hasher.hash(&bytes) as u32).max(NO_BACKEND + 1)
    }
}
