//! What a role needs for an endpoint. The row of each endpoint names it.

use crate::error::ApiError;
use http::{Method, StatusCode};
use troop_writer::roles::{ADMIN, Rights, Role};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Any valid token. The handler sees only the entities that the role includes.
    AnyRole,
    /// The right to write. Each record that is written is checked against the role.
    Write,
    /// The right to see all entities. For endpoints that change nothing.
    AllEntities,
    Admin,
}

/// Refuses a request that the role may not send, whatever is in it.
pub(crate) fn check(role: &Role, needs: Needs, method: &Method, pattern: &str) -> Result<(), ApiError> {
    let Rights::Entities(rights) = &role.rights else {
        return Ok(());
    };
    let missing = match needs {
        Needs::AnyRole => return Ok(()),
        Needs::Write if rights.write => return Ok(()),
        Needs::AllEntities if rights.all => return Ok(()),
        Needs::Write => "a role with the right to write",
        Needs::AllEntities => "a role for all entities",
        Needs::Admin => "the role 'admin'",
    };
    let text = format!(
        "{method} {pattern} needs {missing}; this token has the role '{}'",
        role.name
    );
    Err(ApiError::other(StatusCode::FORBIDDEN, text))
}

/// Refuses `?secrets=1` for a role that does not see secrets.
pub(crate) fn check_secrets(role: &Role, are_wanted: bool) -> Result<(), ApiError> {
    match role.limits() {
        Some(rights) if are_wanted && !rights.secrets => {
            let text = format!("the role '{}' does not see secrets", role.name);
            Err(ApiError::other(StatusCode::FORBIDDEN, text))
        }
        _ => Ok(()),
    }
}

/// Refuses everybody who has not the role `admin`: for endpoints that nothing is known about.
pub(crate) fn check_admin(role: &Role) -> Result<(), ApiError> {
    match role.rights {
        Rights::Admin => Ok(()),
        Rights::Entities(_) => {
            let text = format!(
                "this endpoint needs the role '{ADMIN}'; this token has the role '{}'",
                role.name
            );
            Err(ApiError::other(StatusCode::FORBIDDEN, text))
        }
    }
}
