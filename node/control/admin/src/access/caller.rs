//! Who sends a request: an extension of the request. It is found out before the request reaches the endpoints.

use std::sync::Arc;
use troop_writer::roles::{ADMIN, Rights, Role};

/// The name of whoever sends the token from the data directory of the node.
pub(crate) const LOCAL: &str = "local";

#[derive(Clone, Debug)]
pub struct Caller {
    /// The name of the token, or `admin` where none is needed.
    pub name: String,
    pub role: Arc<Role>,
    /// The id of the token.
    pub token: Option<String>,
}

impl Caller {
    /// A part of the digest of a request with an `Idempotency-Key`. Earlier releases compute the same digest.
    pub(crate) fn id(&self) -> &str {
        match &self.token {
            Some(id) => id,
            None if matches!(self.role.rights, Rights::Admin) => "",
            None => &self.name,
        }
    }

    /// Who owns the `Idempotency-Key` of a request: the token, or the person. A retry that goes to another node may use
    /// that node's local token, or none, so all of these count as one sender.
    pub(crate) fn sender(&self) -> &str {
        match (&self.token, self.name.as_str()) {
            (Some(id), _) => id,
            (None, LOCAL) if self.id().is_empty() => ADMIN,
            (None, name) => name,
        }
    }

    /// Somebody who needs no token: who may connect may do everything.
    pub fn admin() -> Self {
        Caller {
            name: "admin".to_owned(),
            role: Role::admin(),
            token: None,
        }
    }

    /// Somebody without a token where one is needed. A few requests need none.
    pub(crate) fn unknown() -> Self {
        Caller {
            name: "unknown".to_owned(),
            role: Role::none(),
            token: None,
        }
    }
}
