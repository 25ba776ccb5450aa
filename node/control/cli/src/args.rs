//! The arguments of the command line. The doc comments of commands and arguments are the help texts. Every
//! command that talks to a node has a [`Target`], so `--admin`, `--output` and `--timeout` mean the same
//! everywhere. A command with subcommands has its file in `args/`.

mod access;
mod block;
mod cert;
mod change;
mod config;
mod credential;
mod encryption;
mod entity;
mod guard;
mod history;
mod https;
mod id;
mod impact;
mod import;
mod key;
mod node;
mod plugin;
mod route;
mod route_access;
mod settings_help;
mod snapshot;
mod tail;
mod target;
mod token;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use troop_schema::{Flavor, Registry};
use troop_settings::Settings;
use troop_store::feature_level::BASE_LEVEL;

pub(crate) use self::access::{AdminRoleCommand, AdminTokenCommand, AuditCommand};
pub(crate) use self::block::{BlockArgs, BlockCommand};
pub(crate) use self::cert::CertCommand;
pub(crate) use self::change::{ChangeArgs, EDITS};
pub(crate) use self::config::{ConfigCommand, DocumentArgs, ExcerptArgs, TextFormat};
pub(crate) use self::credential::{CredentialArgs, CredentialCommand, CredentialValues};
pub(crate) use self::encryption::EncryptionCommand;
pub(crate) use self::entity::{EntityCommand, StoredCommand};
pub(crate) use self::guard::{GuardArgs, GuardCommand};
pub(crate) use self::history::{HistoryArgs, HistoryCommand, RollbackArgs};
pub(crate) use self::https::HttpsArgs;
pub(crate) use self::id::is_id;
pub(crate) use self::impact::ImpactArgs;
pub(crate) use self::import::ImportArgs;
pub(crate) use self::key::{KeyCommand, NewKeyArgs};
pub(crate) use self::node::NodeCommand;
pub(crate) use self::plugin::{
    CheckArgs, ExemptArgs, InstanceArgs, PluginCommand, ScopeArgs, ShowPluginArgs,
};
pub(crate) use self::route::{AddArgs, ExplainArgs, RouteCommand, SplitArgs};
pub(crate) use self::route_access::AccessArgs;
pub(crate) use self::settings_help::with_fitting_settings;
pub(crate) use self::snapshot::{KeyArgs, SnapshotCommand, UsageChoice};
pub(crate) use self::tail::TailArgs;
pub(crate) use self::target::{TargetArgs, TargetCommand};
pub(crate) use self::token::TokenCommand;
pub(crate) use self::usage::{QuotaCommand, UsageArgs};
use crate::exit;
use crate::start::StartArgs;
pub(crate) use crate::target_args::{Output, Target};

/// A function that builds the registry of entity and plugin schemas for a router flavor. It fails if a plugin cannot be
/// loaded. Only commands that need the schemas of plugins call it.
pub type Tables<'t> = &'t dyn Fn(Flavor, KnownPlugins<'_>) -> Result<Registry, String>;

/// The plugins that a configuration may have.
#[derive(Clone, Copy, Debug)]
pub enum KnownPlugins<'a> {
    Bundled,
    /// The plugins that a node with these settings loads.
    OfNode(&'a Settings),
    /// The bundled plugins, and the plugins that were uploaded to the cluster. The map goes from plugin name to file
    /// path to the text of the file.
    OfCluster(&'a BTreeMap<String, BTreeMap<String, String>>),
}

/// An API gateway cluster that is its own database.
#[derive(Debug, Parser)]
#[command(name = "troop", version, after_help = exit::help())]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node. If its data directory is empty, the node creates a new cluster. Pass --join to join an
    /// existing cluster instead.
    Start {
        /// Run in the background, and write the log to `troop.log` in the data directory. The command returns when
        /// the node's ports are open.
        #[arg(long, short = 'd')]
        detach: bool,
        /// Set by --detach for the node that it starts.
        #[arg(long, hide = true, conflicts_with = "detach")]
        report_ready: bool,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Stop a node after it has finished its open requests. The command returns when the process has ended.
    Stop(Target),
    /// Show the state of a node and the replication lag of every member.
    Status {
        /// Show only what this node knows, without asking the other nodes.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Show a live view of all nodes, with their configuration revisions, traffic, errors, response times and
    /// problems. Press `q` to quit.
    Top {
        /// Print the tables once and exit. JSON, YAML and redirected output imply this flag.
        #[arg(long)]
        once: bool,
        /// Time between two updates.
        #[arg(long, value_name = "TIME", default_value = "2s", value_parser = interval)]
        interval: Duration,
        /// What gets a row of its own. The default is service, or route if you pass --route.
        #[arg(long, value_enum)]
        by: Option<TopRows>,
        /// Count only the requests of the route with this name or id. It needs `--by route`, `consumer` or `client`.
        #[arg(long, value_name = "NAME")]
        route: Option<String>,
        /// Count only the requests of the service with this name or id.
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
        /// The period that the traffic statistics cover: at most 1h, or 30d for services.
        #[arg(long, value_name = "TIME", default_value = "10s", value_parser = window)]
        window: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// Print a live log of the requests that all nodes handle, including the cause of each error. JSON output has
    /// one line per request.
    Tail(TailArgs),
    /// Report requests, bytes, tokens and cost by consumer or service, for days or months in UTC.
    Usage(UsageArgs),
    /// List who can reach each route and what decides that, in the cluster or in declarative files.
    Access(AccessArgs),
    /// Create a new single-node cluster from the data of a stopped node. Use this command only if the cluster has
    /// lost its quorum permanently.
    Recover {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Check the health of a node. The exit code is 0 (healthy), 1 (serving, but unable to change the
    /// configuration), 5 (not accepting new clients) or 6 (needs a restart).
    Health {
        /// Run only this check, and exit with 0 if it passes.
        #[arg(value_enum)]
        check: Option<HealthCheck>,
        /// Repeat the check until it passes or --timeout expires. Use this flag to wait for a node that is
        /// starting.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Print the version.
    Version {
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Manage the tokens with which new nodes join.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage the tokens with which people and programs use the Admin API.
    #[command(subcommand)]
    AdminToken(AdminTokenCommand),
    /// Manage RBAC roles, which define what Admin tokens may read and change.
    #[command(subcommand)]
    AdminRole(AdminRoleCommand),
    /// Export and verify the audit log, in which each node records configuration changes and the Admin API requests
    /// that it refuses.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Manage the members of the cluster.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage the certificates with which the nodes authenticate each other.
    #[command(subcommand)]
    Cert(CertCommand),
    /// Encrypt the configuration on the disks of the nodes and in backups.
    #[command(subcommand)]
    Encryption(EncryptionCommand),
    /// Prepare the cluster for a downgrade. The command lowers the cluster's feature level (data format version),
    /// because an older version of troop refuses to start on data whose level it does not support.
    Downgrade {
        /// Let the cluster raise its feature level again after `troop downgrade` has lowered it.
        #[arg(long)]
        cancel: bool,
        #[arg(long, conflicts_with = "cancel", help = downgrade_levels())]
        level: Option<u32>,
        #[command(flatten)]
        target: Target,
    },
    /// Enable, show and configure plugins, and upload your own Lua plugins.
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// Manage routes, and find out how requests are routed.
    #[command(subcommand)]
    Route(RouteCommand),
    /// Manage services: the applications to which routes forward requests.
    #[command(subcommand)]
    Service(EntityCommand),
    /// Manage upstreams: load balancing and health checks.
    #[command(subcommand)]
    Upstream(EntityCommand),
    /// Add, drain and remove the servers of an upstream, and show their health.
    #[command(subcommand)]
    Target(TargetCommand),
    /// Manage consumers: the users of your APIs.
    #[command(subcommand)]
    Consumer(EntityCommand),
    /// Manage the passwords and other credentials of consumers.
    #[command(subcommand)]
    Credential(CredentialCommand),
    /// Issue and rotate the API keys of consumers, for the plugin key-auth.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Block abusive addresses, networks and consumers on all routes, and list and lift the blocks.
    #[command(subcommand)]
    Block(BlockCommand),
    /// Show and reset what a caller has used of rate limits for an hour or longer.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Copy the configuration of a Kong installation into the cluster, with ids, credentials and certificates.
    Import(ImportArgs),
    /// Validate, diff, apply and export configuration files, view the configuration history, and roll back changes.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Follow, confirm and undo the changes that were made with --rollout, --guard or --confirm-within.
    #[command(subcommand, name = "rollout")]
    Guard(GuardCommand),
    /// Save the state of the cluster as a file, restore it, and inspect snapshot files.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Print the settings that `start` would use with the same flags, and where each comes from.
    Settings(SettingsArgs),
    /// Print a script that completes `troop` commands in a shell.
    Completions {
        /// The shell that reads the script.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write the manual pages, one for each command.
    ManualPages {
        /// The output directory, which is created if necessary.
        directory: PathBuf,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// Load the script with `source <(troop completions bash)`.
    Bash,
    /// Write the script to `_troop` in a directory of `$fpath`.
    Zsh,
    /// Write the script to `~/.config/fish/completions/troop.fish`.
    Fish,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum HealthCheck {
    /// Whether a load balancer may send clients to the node.
    Ready,
    /// Whether the configuration can be changed through this node.
    Writable,
    /// Whether the process is responsive. A supervisor should restart a node whose `live` check fails.
    Live,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Print the documentation of all settings as Markdown, instead of their values.
    #[arg(long, conflicts_with = "output")]
    pub(crate) reference: bool,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) start: StartArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TopRows {
    /// Show one row per service.
    #[value(name = "service")]
    Services,
    /// Show one row per route.
    #[value(name = "route")]
    Routes,
    /// Show one row per upstream server address, and count each retry as a separate request.
    #[value(name = "target")]
    Targets,
    /// Show the consumers with the most requests.
    #[value(name = "consumer")]
    Consumers,
    /// Show the client addresses with the most requests and sessions.
    #[value(name = "client")]
    Clients,
}

fn window(text: &str) -> Result<Duration, String> {
    let window = troop_stdx::parse_duration(text).map_err(|error| error.to_string())?;
    if (1..=troop_api_types::traffic::LONG_WINDOW_MAX_S).contains(&window.as_secs()) {
        Ok(window)
    } else {
        Err("expected 1s to 30d".to_owned())
    }
}

/// Parses the update interval of `troop top`. The interval has a minimum because each update queries every node.
fn interval(text: &str) -> Result<Duration, String> {
    let interval = troop_stdx::parse_duration(text).map_err(|error| error.to_string())?;
    if (Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(&interval) {
        Ok(interval)
    } else {
        Err("expected 100ms to 1h".to_owned())
    }
}

/// The help of `troop downgrade --level`.
fn downgrade_levels() -> String {
    format!(
        "The feature level (data format version) to return to. Without this flag, the cluster returns to level {BASE_LEVEL}, which the previous release supports, and stays there until `troop downgrade --cancel`"
    )
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_argument_definitions_are_consistent() {
        Cli::command().debug_assert();
    }
}
