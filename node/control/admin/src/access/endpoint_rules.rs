//! What a role needs for each endpoint. An endpoint without a rule needs the role `admin`, so a new one is not
//! open by mistake.

use crate::error::ApiError;
use http::{Method, StatusCode};
use troop_writer::roles::{ADMIN, Rights, Role};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    /// Any valid token.
    Nothing,
    /// Entities: the role decides which of them are seen and may be changed.
    Entities,
    /// The right to see all entities; nothing is changed.
    AllEntities,
    Admin,
}

/// The methods are those that the endpoint has.
const RULES: &[(&str, Needs)] = &[
    ("/", Needs::Nothing),
    ("/endpoints", Needs::Nothing),
    ("/openapi.json", Needs::Nothing),
    ("/robots.txt", Needs::Nothing),
    ("/status", Needs::Nothing),
    ("/status/dns", Needs::Nothing),
    ("/timers", Needs::Nothing),
    ("/clustering/status", Needs::Nothing),
    ("/clustering/data-planes", Needs::Nothing),
    ("/plugins/enabled", Needs::Nothing),
    ("/plugins/schema/{name}", Needs::Nothing),
    ("/schemas/{name}", Needs::Nothing),
    ("/schemas/{name}/validate", Needs::Nothing),
    ("/schemas/plugins/{name}", Needs::Nothing),
    ("/schemas/plugins/validate", Needs::Nothing),
    ("/schemas/vaults/{name}", Needs::Nothing),
    ("/schemas/vaults/validate", Needs::Nothing),
    ("/schemas/filters/{name}", Needs::Nothing),
    ("/troop/health", Needs::Nothing),
    ("/cache", Needs::Entities),
    ("/cache/{key}", Needs::Entities),
    ("/config", Needs::Entities),
    ("/tags", Needs::Entities),
    ("/tags/{tags}", Needs::Entities),
    ("/troop/batch", Needs::Entities),
    ("/troop/changes", Needs::Entities),
    ("/troop/changes/{id}", Needs::Entities),
    ("/troop/changes/{id}/commit", Needs::Entities),
    ("/troop/records", Needs::Entities),
    ("/troop/search", Needs::Entities),
    ("/upstreams/{upstreams}/health", Needs::Entities),
    ("/upstreams/{upstreams}/targets/all", Needs::Entities),
    ("/debug/node/log-level", Needs::AllEntities),
    ("/events", Needs::AllEntities),
    ("/metrics", Needs::AllEntities),
    ("/troop/certificates", Needs::AllEntities),
    ("/troop/digest", Needs::AllEntities),
    ("/troop/encryption", Needs::AllEntities),
    ("/troop/explain", Needs::AllEntities),
    ("/troop/history", Needs::AllEntities),
    ("/troop/history/{revision}", Needs::AllEntities),
    ("/troop/history/{revision}/diff", Needs::AllEntities),
    ("/troop/nodes", Needs::AllEntities),
    ("/troop/nodes/{id}", Needs::AllEntities),
    ("/troop/plugins", Needs::AllEntities),
    ("/troop/plugins/{name}", Needs::AllEntities),
    ("/troop/status", Needs::AllEntities),
    ("/troop/traffic", Needs::AllEntities),
];

/// A `POST` that changes nothing.
const READS_BY_POST: [&str; 4] = [
    "/schemas/{name}/validate",
    "/schemas/plugins/validate",
    "/schemas/vaults/validate",
    "/troop/explain",
];

fn needs(pattern: &str, is_of_an_entity: bool) -> Needs {
    let is_of_a_target = pattern.starts_with("/upstreams/{upstreams}/targets/{targets}/");
    // Refused by their handlers.
    let is_of_filters = pattern.contains("/filter-chains") || pattern.contains("/filters/");
    match RULES.iter().find(|(own, _)| *own == pattern) {
        Some((_, needs)) => *needs,
        None if is_of_an_entity || is_of_a_target => Needs::Entities,
        None if is_of_filters => Needs::Nothing,
        None => Needs::Admin,
    }
}

/// Refuses a request that the role may not send, whatever is in it.
pub(crate) fn check(
    role: &Role,
    pattern: &str,
    method: &Method,
    is_of_an_entity: bool,
) -> Result<(), ApiError> {
    let Rights::Entities(rights) = &role.rights else {
        return Ok(());
    };
    let reads = *method == Method::GET || READS_BY_POST.contains(&pattern);
    let missing = match needs(pattern, is_of_an_entity) {
        Needs::Nothing => return Ok(()),
        Needs::Entities if reads || rights.write => return Ok(()),
        Needs::AllEntities if reads && rights.all => return Ok(()),
        Needs::Entities => "a role with the right to write",
        Needs::AllEntities if reads => "a role for all entities",
        Needs::AllEntities | Needs::Admin => "the role 'admin'",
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
