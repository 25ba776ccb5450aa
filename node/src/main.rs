//! The program `troop`. It only connects the crates.
//!
//! [`run`] starts the parts in order and stops them in reverse; [`part_options`] converts the settings;
//! [`admin_cluster`] and [`admin_node`] give the Admin API access to the cluster and the node.

mod address;
mod admin_access;
mod admin_cluster;
mod admin_logins;
mod admin_members;
mod admin_node;
mod api_servers;
mod api_tls;
mod authority_files;
mod backup_duty;
mod backups;
mod budget_sync;
mod certificate_expiry;
mod cluster_tasks;
mod cluster_traffic;
mod config_budget;
mod counter_sync;
mod declarative_config;
mod durable_file;
mod encryption;
mod endpoints;
mod error_pages;
mod expiry;
mod flavor_check;
mod freed_memory;
mod full_disk;
mod guard_duty;
mod incidents;
mod ipv6;
mod kong_configuration;
mod kong_database;
mod kong_listeners;
mod kong_metrics;
mod kubernetes;
mod kubernetes_members;
mod listener_bounds;
mod listeners;
mod log_level;
mod lua_plugins;
mod memory_limit;
mod metrics;
mod node_queries;
mod node_versions;
mod open_files;
mod part_options;
mod plugin_check;
mod plugin_servers;
mod plugins;
mod recover;
mod request_logs;
mod request_samples;
mod run;
mod snapshot_files;
mod stop;
mod stored_endpoints;
mod upstream_verification;
mod vaults;

use std::process::ExitCode;
use troop_cli::{Begin, KnownPlugins, begin};

/// A gateway allocates many small short-lived objects: 6 % of a request with two plugins, and twice that with
/// other allocators. It also replaces `malloc`, because glibc would keep what RocksDB frees after a large change.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let _logs = troop_telemetry::FlushLogsOnDrop;
    let tables = |flavor, known: KnownPlugins<'_>| match known {
        KnownPlugins::Bundled => plugins::registry(flavor, None).map_err(|error| error.to_string()),
        KnownPlugins::OfNode(settings) => {
            plugins::registry(flavor, Some(settings)).map_err(|error| error.to_string())
        }
        KnownPlugins::OfCluster(code) => plugins::registry_with(flavor, code),
    };
    match begin(std::env::args_os(), &tables) {
        Begin::Start(args) => run::start(&args),
        Begin::Recover { start, yes } => recover::recover(&start, yes),
        Begin::Restore { file, start } => snapshot_files::restore(&file, &start),
        Begin::Salvage { file, start } => snapshot_files::salvage(&file, &start),
        Begin::Check(args) => match run::prepare(&args) {
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => run::report_error(troop_cli::exit::USAGE, &*error),
        },
        Begin::CheckPlugins(check) => ExitCode::from(check.run(&tables, &plugin_check::inspect)),
        Begin::Done(code) => ExitCode::from(code),
    }
}
