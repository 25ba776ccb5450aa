//! The key of a request for consistent hashing, as scripts see it. Kong: `ngx.ctx.balancer_data.hash_value`.

use std::cell::RefCell;

/// See [`Shared::hash_value`](crate::Shared::hash_value).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct HashValue {
    /// Set before the request leaves, it replaces the key that the upstream would take from the request.
    pub chosen: RefCell<Option<Vec<u8>>>,
    /// The key by which the gateway picked a backend; `None` if the upstream does not hash.
    pub used: RefCell<Option<Vec<u8>>>,
}
