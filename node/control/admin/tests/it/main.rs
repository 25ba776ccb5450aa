//! The Admin API as its clients see it.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod access;
mod access_rules;
mod access_tokens;
mod batches;
mod change_sets;
mod claim_changes;
mod claims;
mod consistency;
mod declarative_config;
mod downgrade;
mod effective_plugins;
mod endpoints;
#[path = "../support/follower.rs"]
mod follower;
#[path = "../support/guarded.rs"]
mod guarded;
mod guards;
mod history;
mod judged_traffic;
mod lint;
mod lists;
mod lookup;
mod many_consumers;
mod masked_values;
#[path = "../support/member_control.rs"]
mod member_control;
mod members;
mod one_path;
mod openapi;
mod own_fields;
mod plugin_endpoints;
mod protected_plugins;
mod reference_pages;
mod request_options;
mod retention;
mod rollback;
mod rollback_blocks;
mod rollouts;
mod route_backends;
mod routes;
mod safe_writes;
mod search;
mod secrets;
#[path = "../support/single_node.rs"]
mod single_node;
mod sockets;
mod tags;
#[path = "../support/teams.rs"]
mod teams;
#[path = "../support/test_admin.rs"]
mod test_admin;
mod unlisted_fields;
mod warnings;
mod workspace;
#[path = "../support/writes.rs"]
mod writes;
