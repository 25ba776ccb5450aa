//! The permissions that endpoints require of a role. Each endpoint declares its requirement in its definition.

use crate::{error::ApiError, workspace};
use http::{Method, StatusCode, request};
use troop_writer::roles::{ADMIN, Rights, Role};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Any valid token. The handler sees only the entities that the role includes.
    AnyRole,
    /// The role needs write permission. Each written entity is also checked against the role.
    Write,
    /// The role needs permission to see all entities. Only read-only endpoints use this requirement.
    AllEntities,
    Admin,
}

/// Rejects the request if the role may not call this endpoint. The content of the request is not considered.
pub(crate) fn check(
    role: &Role,
    needs: Needs,
    method: &Method,
    pattern: impl std::fmt::Display,
) -> Result<(), ApiError> {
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

/// Returns whether a request changes nothing. A `POST` to `/troop/records` only carries a query.
pub(crate) fn only_reads(head: &request::Parts) -> bool {
    let path = workspace::without_prefix(head.uri.path());
    matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS)
        || path.strip_suffix('/').unwrap_or(path) == "/troop/records"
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

/// Rejects every role except `admin`. This is the check for endpoints whose required permission is unknown.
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
