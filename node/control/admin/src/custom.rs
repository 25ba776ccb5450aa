//! Endpoints with hand-written handlers: Kong's non-entity endpoints and troop's own endpoints. There is one file per
//! subject, and each file defines its endpoints with the types in [`row`]. These endpoints take precedence over the
//! endpoints generated for entities.

mod acls;
mod admin_roles;
mod admin_tokens;
mod audit;
mod backups;
mod batch;
mod cache;
mod changes;
mod config;
mod consumer_groups;
mod consumers;
mod downgrade;
mod effective_plugins;
mod encryption;
mod events;
mod explain;
mod filter_chains;
mod fixed;
pub(crate) mod guards;
mod health;
mod history;
mod impact;
mod imports;
mod key_rotations;
mod lint;
mod lists;
mod log_level;
mod lookup;
mod lua_plugins;
mod members;
pub(crate) mod metrics;
mod plugins;
mod quotas;
mod records;
mod rollback;
mod root;
mod route_access;
pub(crate) mod row;
mod schemas;
mod search;
pub(crate) mod status;
mod tags;
mod tail;
mod targets;
mod traffic;
mod traffic_reports;
mod troop;
mod usage;

use crate::endpoint::Operation;
use row::EndpointDef;

pub(crate) fn endpoints() -> impl Iterator<Item = (String, Operation)> {
    table().map(|row| (row.path.to_owned(), row.operation()))
}

pub(crate) fn table() -> impl Iterator<Item = &'static EndpointDef> {
    let lists = [
        acls::ENDPOINTS,
        admin_roles::ENDPOINTS,
        admin_tokens::ENDPOINTS,
        audit::ENDPOINTS,
        backups::ENDPOINTS,
        batch::ENDPOINTS,
        records::ENDPOINTS,
        changes::ENDPOINTS,
        config::ENDPOINTS,
        consumer_groups::ENDPOINTS,
        consumers::ENDPOINTS,
        effective_plugins::ENDPOINTS,
        encryption::ENDPOINTS,
        events::ENDPOINTS,
        explain::ENDPOINTS,
        filter_chains::ENDPOINTS,
        fixed::ENDPOINTS,
        cache::ENDPOINTS,
        guards::ENDPOINTS,
        health::ENDPOINTS,
        history::ENDPOINTS,
        impact::ENDPOINTS,
        imports::ENDPOINTS,
        lists::ENDPOINTS,
        log_level::ENDPOINTS,
        lookup::ENDPOINTS,
        lua_plugins::ENDPOINTS,
        members::ENDPOINTS,
        downgrade::ENDPOINTS,
        metrics::ENDPOINTS,
        plugins::ENDPOINTS,
        key_rotations::ENDPOINTS,
        quotas::ENDPOINTS,
        rollback::ENDPOINTS,
        root::ENDPOINTS,
        route_access::ENDPOINTS,
        schemas::ENDPOINTS,
        search::ENDPOINTS,
        lint::ENDPOINTS,
        status::ENDPOINTS,
        tags::ENDPOINTS,
        tail::ENDPOINTS,
        targets::ENDPOINTS,
        traffic::ENDPOINTS,
        traffic_reports::ENDPOINTS,
        troop::ENDPOINTS,
        usage::ENDPOINTS,
    ];
    lists.into_iter().flatten()
}
