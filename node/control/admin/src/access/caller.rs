//! Who sends a request: an extension of the request. It is found out before the request reaches the endpoints.

use std::sync::Arc;
use troop_writer::roles::{Rights, Role};

#[derive(Clone, Debug)]
pub struct Caller {
    /// The name of the token, or `admin` where none is needed.
    pub name: String,
    pub role: Arc<Role>,
    /// The id of the token.
    pub token: Option<String>,
}

impl Caller {
    /// Tells apart who sends the same request.
    pub(crate) fn id(&self) -> &str {
        match &self.token {
            Some(id) => id,
            None if matches!(self.role.rights, Rights::Admin) => "",
            None => &self.name,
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
