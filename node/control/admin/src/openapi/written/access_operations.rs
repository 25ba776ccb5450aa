//! Operations of Admin tokens, roles and the audit log.

use super::operations::{OperationDoc, ResponseDoc};
use http::Method;

pub(super) const OPERATIONS: &[OperationDoc] = &[
    (
        "/troop/admin-tokens",
        Method::GET,
        "The Admin tokens",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/admin-tokens",
        Method::POST,
        "Create an Admin token with `name`, `role` and `ttl_seconds`; it is shown once",
        201,
        ResponseDoc::Object,
    ),
    (
        "/troop/admin-tokens/{id}",
        Method::DELETE,
        "Revoke an Admin token",
        204,
        ResponseDoc::Nothing,
    ),
    (
        "/troop/admin-roles",
        Method::GET,
        "The roles of Admin tokens",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/admin-roles/{name}",
        Method::PUT,
        "Create or replace a role: `write`, `secrets`, the entities it is for (`tags`, `services`, `all`), and what it owns (`hosts`, `paths`, `upstreams`)",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/admin-roles/{name}",
        Method::DELETE,
        "Delete a role that no token has",
        204,
        ResponseDoc::Nothing,
    ),
    (
        "/troop/audit",
        Method::GET,
        "The audit log of this node, one JSON object per line",
        200,
        ResponseDoc::Text("application/x-ndjson"),
    ),
];
