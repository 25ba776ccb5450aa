//! The authenticated identity of a request. It is stored in the request's extensions before the request reaches an
//! endpoint.

use std::sync::Arc;
use troop_writer::roles::{ADMIN, Rights, Role};

/// The caller name for requests that use the local token, which is stored in the node's data directory.
pub(crate) const LOCAL: &str = "local";

#[derive(Clone, Debug)]
pub struct Caller {
    /// The name of the caller's token, or `admin` if the listener requires no token.
    pub name: String,
    pub role: Arc<Role>,
    /// The id of the stored Admin token that the caller sent, if any.
    pub token: Option<String>,
}

impl Caller {
    /// Returns the caller's identity as it is hashed into the digest of a request with an `Idempotency-Key`. The value
    /// must not change, because earlier releases compute the same digest.
    pub(crate) fn id(&self) -> &str {
        match &self.token {
            Some(id) => id,
            None if matches!(self.role.rights, Rights::Admin) => "",
            None => &self.name,
        }
    }

    /// Returns the identity that owns a request's `Idempotency-Key`: the token id or the user name. A retry to another
    /// node may use that node's local token or no token, so these two cases count as the same sender.
    pub(crate) fn sender(&self) -> &str {
        match (&self.token, self.name.as_str()) {
            (Some(id), _) => id,
            (None, LOCAL) if self.id().is_empty() => ADMIN,
            (None, name) => name,
        }
    }

    /// Returns the caller with each role that may be tried for a request. A read first sees what all roles see together.
    pub(crate) fn with_each_role(&self, only_reads: bool) -> Vec<Caller> {
        let mut roles = self.role.parts().to_vec();
        roles.sort_by_key(|role| role.limits().is_some_and(|rights| !rights.write));
        if only_reads || roles.is_empty() {
            roles.insert(0, Arc::clone(&self.role));
        }
        let with_role = |role| Caller { role, ..self.clone() };
        roles.into_iter().map(with_role).collect()
    }

    /// Returns the caller for a listener that requires no token. Any client that can connect has full access.
    pub fn admin() -> Self {
        Caller {
            name: "admin".to_owned(),
            role: Role::admin(),
            token: None,
        }
    }

    /// Returns a caller without permissions, for a request that lacks the required token. A few endpoints accept such
    /// requests.
    pub(crate) fn unknown() -> Self {
        Caller {
            name: "unknown".to_owned(),
            role: Role::none(),
            token: None,
        }
    }
}
