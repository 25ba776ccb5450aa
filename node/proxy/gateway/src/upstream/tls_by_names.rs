//! Each worker's cache of TLS settings that accept a list of names. rustls resumes a session only with the verifier that
//! has accepted it, so settings that were built anew for each connection would make every handshake a full one.

use rustc_hash::FxHashMap;
use std::{
    cell::RefCell,
    sync::{Arc, Weak},
};
use troop_backends::UpstreamTls;

/// A full cache is emptied, which costs each backend one full handshake.
const CACHED_MAX: usize = 256;

/// The address of the original settings, and the accepted names.
type Key = (*const UpstreamTls, Box<[String]>);

struct Cached {
    /// Keeps the address in the key from being reused.
    _original: Weak<UpstreamTls>,
    tls: Arc<UpstreamTls>,
}

thread_local!(static CACHE: RefCell<FxHashMap<Key, Cached>> = RefCell::default());

/// Returns [`UpstreamTls::expecting`] of `original`.
pub(super) fn expecting(original: &Arc<UpstreamTls>, names: &[String]) -> Arc<UpstreamTls> {
    CACHE.with_borrow_mut(|cache| {
        let key: Key = (Arc::as_ptr(original), names.into());
        if cache.len() >= CACHED_MAX && !cache.contains_key(&key) {
            cache.clear();
        }
        let cached = cache.entry(key).or_insert_with(|| Cached {
            _original: Arc::downgrade(original),
            tls: Arc::new(original.expecting(names)),
        });
        Arc::clone(&cached.tls)
    })
}
