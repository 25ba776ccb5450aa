//! Endpoints with handlers of their own: what Kong has beside its entities, and what only troop has. One file
//! per subject, each with its list of endpoints. They take precedence over the derived endpoints of entities.

mod acls;
mod admin_roles;
mod admin_tokens;
mod audit;
mod backups;
mod batch;
mod changes;
mod config;
mod consumers;
mod encryption;
mod events;
mod explain;
mod filter_chains;
mod fixed;
mod health;
mod history;
mod log_level;
mod lua_plugins;
mod members;
pub(crate) mod metrics;
mod plugins;
mod rollback;
mod root;
mod schemas;
mod search;
pub(crate) mod status;
mod tags;
mod targets;
mod traffic;
mod troop;

use crate::endpoint::EndpointDef;

/// Whether the path accepts bodies of plain text (YAML).
pub fn reads_text(path: &str) -> bool {
    path.trim_end_matches('/') == "/config"
}

/// Writes below `/troop` that `?dry_run=1` only validates. The others there would be made
/// all the same, so they are refused with it.
const WITH_DRY_RUN: [&str; 7] = [
    "/troop/admin-roles/{name}",
    "/troop/admin-tokens/{id}",
    "/troop/batch",
    "/troop/explain",
    "/troop/history",
    "/troop/history/rollback",
    "/troop/plugins/{name}",
];

/// Writes below `/troop` that are made once with an `Idempotency-Key`, or change nothing.
const WITH_IDEMPOTENCY_KEY: [&str; 5] = [
    "/troop/admin-roles/{name}",
    "/troop/admin-tokens/{id}",
    "/troop/batch",
    "/troop/explain",
    "/troop/history/rollback",
];

/// Whether a write to this path changes nothing with `?dry_run=1`.
pub(crate) fn has_dry_run(pattern: &str) -> bool {
    !acts_at_once(pattern) || WITH_DRY_RUN.contains(&pattern)
}

/// Whether a write to this path can be repeated with the same `Idempotency-Key`.
pub(crate) fn has_idempotency_key(pattern: &str) -> bool {
    let acts_again = acts_at_once(pattern) || pattern == "/config";
    !acts_again || WITH_IDEMPOTENCY_KEY.contains(&pattern)
}

fn acts_at_once(pattern: &str) -> bool {
    pattern.starts_with("/troop/") || pattern == "/debug/node/log-level/{log_level}"
}

pub(crate) fn table() -> impl Iterator<Item = &'static EndpointDef> {
    let lists = [
        acls::ENDPOINTS,
        admin_roles::ENDPOINTS,
        admin_tokens::ENDPOINTS,
        audit::ENDPOINTS,
        backups::ENDPOINTS,
        batch::ENDPOINTS,
        changes::ENDPOINTS,
        config::ENDPOINTS,
        consumers::ENDPOINTS,
        encryption::ENDPOINTS,
        events::ENDPOINTS,
        explain::ENDPOINTS,
        filter_chains::ENDPOINTS,
        fixed::ENDPOINTS,
        health::ENDPOINTS,
        history::ENDPOINTS,
        log_level::ENDPOINTS,
        lua_plugins::ENDPOINTS,
        members::ENDPOINTS,
        metrics::ENDPOINTS,
        plugins::ENDPOINTS,
        rollback::ENDPOINTS,
        root::ENDPOINTS,
        schemas::ENDPOINTS,
        search::ENDPOINTS,
        status::ENDPOINTS,
        tags::ENDPOINTS,
        targets::ENDPOINTS,
        traffic::ENDPOINTS,
        troop::ENDPOINTS,
    ];
    lists.into_iter().flatten()
}
