//! The commands, one file each.

mod access;
mod acme_domains;
mod audit;
mod block;
mod cert;
mod change;
mod completions;
mod config;
mod credential;
mod detach;
mod encryption;
mod entity;
mod fields;
mod guard;
mod health;
mod history;
mod impact;
mod import;
mod key;
mod last_use;
mod manual_pages;
mod node;
mod pending;
mod plugin;
mod quota;
mod references;
mod referred_names;
mod rollback;
mod route;
mod route_access;
pub(crate) mod schemas;
mod settings;
mod snapshot;
mod status;
mod stop;
mod tail;
mod target;
mod target_health;
mod token;
mod top;
mod usage;
mod version;
mod wait;

use std::io::Write;

pub use self::detach::LOG_FILE;
pub(crate) use self::detach::report_ready;
pub use self::plugin::{FoundPlugin, Inspect, Need, PluginCheck, PluginNeeds};
pub use self::version::set_commit;
use crate::args::{Command, ConfigCommand, Tables};
use crate::error::CommandError;
use crate::exit;

pub(crate) fn run(
    command: Command,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<u8, CommandError> {
    match command {
        Command::Start {
            detach: true, start, ..
        } => detach::run(&start, output, errors),
        Command::Start { .. } | Command::Recover { .. } => {
            unreachable!("invariant: commands that need the store never get here")
        }
        Command::Config(ConfigCommand::History(args)) => history::run(args, output, errors),
        Command::Config(ConfigCommand::Rollback(args)) => rollback::run(&args, output, errors),
        Command::Config(command) => return config::run(command, tables, output, errors),
        Command::Snapshot(command) => return snapshot::run(command, tables, output, errors),
        Command::Guard(command) => guard::run(command, output, errors),
        Command::Stop(target) => stop::run(&target, output, errors),
        Command::Status { local, target } => status::run(local, &target, output),
        Command::Top {
            once,
            interval,
            by,
            route,
            service,
            window,
            target,
        } => top::run(
            once,
            interval,
            &top::Selection::new(by, route, service, window)?,
            &target,
            output,
        ),
        Command::Tail(args) => tail::run(&args, output, errors),
        Command::Usage(args) => usage::run(&args, output, errors),
        Command::Quota(command) => quota::run(&command, output),
        Command::Access(args) => route_access::run(&args, tables, output, errors),
        Command::Health { check, wait, target } => health::run(check, wait, &target, output),
        Command::Version { output: format } => version::run(format, output),
        Command::Token(command) => token::run(command, output),
        Command::AdminToken(command) => access::tokens(command, output, errors),
        Command::AdminRole(command) => access::roles(command, output, errors),
        Command::Audit(command) => audit::run(command, output),
        Command::Node(command) => node::run(command, output, errors),
        Command::Cert(command) => cert::run(command, output, errors),
        Command::Encryption(command) => encryption::run(command, output),
        Command::Downgrade {
            cancel,
            level,
            target,
        } => cert::downgrade(cancel, level, &target, output),
        Command::Plugin(command) => plugin::run(command, tables, output, errors),
        Command::Route(command) => route::run(command, tables, output, errors),
        Command::Service(command) => entity::run("service", command, tables, output, errors),
        Command::Upstream(command) => entity::run("upstream", command, tables, output, errors),
        Command::Consumer(command) => entity::run("consumer", command, tables, output, errors),
        Command::Target(command) => target::run(command, tables, output, errors),
        Command::Credential(command) => credential::run(command, tables, output, errors),
        Command::Key(command) => key::run(command, tables, output, errors),
        Command::Block(command) => block::run(command, tables, output, errors),
        Command::Import(args) => import::run(&args, output, errors),
        Command::Settings(args) => settings::run(&args, output),
        Command::Completions { shell } => completions::run(shell, output),
        Command::ManualPages { directory } => manual_pages::run(&directory),
    }?;
    Ok(exit::OK)
}
