//! The `troop` binary, which only wires the crates together.
//!
//! [`run`] starts the components in order and stops them in reverse. Each module may import only modules that come
//! later in this list: [`commands`], [`run`], [`initial_config`], [`admin`], [`observe`], [`cluster`], [`plugins`],
//! [`options`], [`host`].

mod admin;
mod cluster;
mod commands;
mod host;
mod initial_config;
mod observe;
mod options;
mod plugins;
#[cfg(test)]
mod reference_pages;
mod run;
#[cfg(test)]
mod safe_defaults;
mod stop;

use commands::{plugin_check, recover, snapshot_files};
use std::process::ExitCode;
use troop_cli::{Begin, KnownPlugins, begin};

fn main() -> ExitCode {
    let _logs = troop_telemetry::FlushLogsOnDrop;
    let tables = |flavor, known: KnownPlugins<'_>| match known {
        KnownPlugins::Bundled => plugins::registry(flavor, None).map_err(|error| error.to_string()),
        KnownPlugins::OfNode(settings) => {
            plugins::registry(flavor, Some(settings)).map_err(|error| error.to_string())
        }
        KnownPlugins::OfCluster(code) => plugins::registry_with(flavor, code),
    };
    troop_cli::set_commit(env!("BUILT_FROM_COMMIT"));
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
