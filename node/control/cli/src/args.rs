//! The arguments of the command line. The doc comments of commands and arguments are the help texts. Every
//! command that talks to a node has a [`Target`], so `--admin`, `--output` and `--timeout` mean the same
//! everywhere.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use troop_schema::{Flavor, Registry};
use troop_settings::{Secret, Settings};

use crate::access_args::{AdminRoleCommand, AdminTokenCommand, AuditCommand};
use crate::connect::{Source, secret};
use crate::history_args::{HistoryArgs, RollbackArgs};
use crate::member_args::{CertCommand, EncryptionCommand, VoterCommand};
use crate::node_name::NodeName;
use crate::route_args::RouteCommand;
use crate::snapshot_args::SnapshotCommand;
use crate::start::StartArgs;
pub(crate) use crate::target_args::{Output, Target};

/// Builds the tables of entities and plugins for a router flavor. Fails if a plugin cannot be loaded. Only
/// commands about configuration files call it.
pub type Tables<'t> = &'t dyn Fn(Flavor, KnownPlugins<'_>) -> Result<Registry, String>;

/// The plugins that a configuration may have.
#[derive(Clone, Copy, Debug)]
pub enum KnownPlugins<'a> {
    Bundled,
    /// Those of a node with these settings.
    OfNode(&'a Settings),
    /// Bundled ones, and those whose code the cluster has: the text of their files by name and path.
    OfCluster(&'a BTreeMap<String, BTreeMap<String, String>>),
}

/// An API gateway cluster that is its own database.
#[derive(Debug, Parser)]
#[command(name = "troop", version, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

const AFTER_HELP: &str = "\
Exit codes: 0 success, 1 refused or failed, 2 wrong command line or settings, 3 node unreachable, 7 change not finished, or outcome unknown.
`start`: 4 the node was removed from its cluster. `health`: 5 not ready, 6 must be restarted.
`config diff` and `snapshot diff` also end with 2 when there is a difference.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node: a new cluster on an empty data directory, or a member with --join.
    Start {
        /// Run in the background, with the log in `troop.log` in the data directory. Returns when the node is ready.
        #[arg(long, short = 'd')]
        detach: bool,
        /// Set by --detach for the node that it starts.
        #[arg(long, hide = true, conflicts_with = "detach")]
        report_ready: bool,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Stop a node: it finishes its open requests first. Returns when the process has ended.
    Stop(Target),
    /// Show the state of a node and the lag of every member.
    Status {
        /// Show only what this node knows, without asking the others.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Show all nodes live: revisions, traffic, errors, response times, and what needs attention. `q` ends it.
    Top {
        /// Print one table and end, as without a terminal or with another output format.
        #[arg(long)]
        once: bool,
        /// Time between two updates.
        #[arg(long, value_name = "TIME", default_value = "2s", value_parser = interval)]
        interval: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// Make a stopped node a new cluster with one member, keeping its state. Only for when more than half of
    /// the voters are lost permanently.
    Recover {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        start: StartArgs,
    },
    /// Check the health of a node. Exit code 0: healthy; 1: it serves clients, but the configuration cannot
    /// be changed there; 5: it does not accept new clients; 6: it must be restarted.
    Health {
        /// Check only this, and exit with 0 if it holds.
        #[arg(value_enum)]
        check: Option<HealthCheck>,
        /// Repeat the check until it passes, for as long as --timeout says. The node may still be starting.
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
    /// Manage RBAC roles: what Admin tokens may read and change.
    #[command(subcommand)]
    AdminRole(AdminRoleCommand),
    /// Export and verify the log of changes and refused requests that each node keeps.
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
    /// Prepare the cluster for nodes of the version before this one, which refuse to start otherwise.
    Downgrade {
        /// End the preparation.
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Manage plugins in Lua that run on all nodes.
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// Add a route, and find out how requests are routed.
    #[command(subcommand)]
    Route(RouteCommand),
    /// Copy the configuration of a Kong into the cluster, with ids, credentials and certificates.
    Import(ImportArgs),
    /// Validate, diff, apply or export the configuration as a file; list its history, and roll back.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Save the state of the cluster as a file, restore it, and look into such files.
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
        /// Where to write them. It is created if it is missing.
        directory: PathBuf,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// Load it with `source <(troop completions bash)`.
    Bash,
    /// Write it to `_troop` in a directory of `$fpath`.
    Zsh,
    /// Write it to `~/.config/fish/completions/troop.fish`.
    Fish,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum HealthCheck {
    /// Whether clients may be sent to the node. For load balancers.
    Ready,
    /// Whether the configuration can be changed there. For deployments.
    Writable,
    /// Whether the process works. For supervisors, which restart it if not.
    Live,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print the command with which a node joins.
    Create {
        /// Role of the new node.
        #[arg(long, value_enum, default_value_t)]
        role: Role,
        /// How long the token is valid: seconds, or a number with s, m, h or d.
        #[arg(long, default_value = "1h", value_parser = troop_stdx::parse_duration)]
        ttl: Duration,
        /// How many nodes may join with it.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
        uses: u32,
        #[command(flatten)]
        target: Target,
    },
    /// List the valid tokens.
    List(Target),
    /// Revoke a token.
    Revoke {
        /// Its id, as `token list` prints it.
        #[arg(value_parser = id)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the members and edges with their role, lag and served revision.
    List {
        /// Show only what this node knows, without asking the others.
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Transfer leadership to another node, for instance before maintenance of the leader.
    TransferLeader {
        /// Its id or name, as `node list` prints it; default: the most up-to-date voter.
        id: Option<NodeName>,
        #[command(flatten)]
        target: Target,
    },
    #[command(flatten)]
    Voters(VoterCommand),
    /// Remove a member or an edge permanently. It may be the leader, or the node that gets the command.
    Remove {
        /// Its id or name, as `node list` prints it.
        id: NodeName,
        /// Do not ask first. Only a terminal is asked.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Upload a plugin, or a new version of it. All nodes that can be reached run it when this returns.
    Add {
        /// Directory with `handler.lua` and `schema.lua`, the source repository of a plugin, or a `.tar.gz` of
        /// either.
        path: PathBuf,
        /// Its name; default: that of the directory with `handler.lua`.
        #[arg(long, value_parser = id)]
        name: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// List the plugins that were uploaded.
    List(Target),
    /// Show one of them with its files; with `--output json` also their text.
    Show {
        /// Its name.
        #[arg(value_parser = id)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Remove one that is not configured.
    Remove {
        /// Its name.
        #[arg(value_parser = id)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a file without a node. Exit code 1 if it has errors.
    Validate {
        #[command(flatten)]
        file: DocumentArgs,
        /// Output format.
        #[arg(long, value_enum, default_value_t)]
        output: Output,
    },
    /// Show what applying a file would change. Exit code 0: nothing; 2: something.
    Diff {
        #[command(flatten)]
        file: DocumentArgs,
        /// Leave out consumers, their credentials and their plugins.
        #[arg(long)]
        skip_consumers: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Make a file the configuration of the cluster: all of it at one revision, or nothing.
    Apply {
        #[command(flatten)]
        file: DocumentArgs,
        /// Show what would change, and change nothing.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask before most of the configuration is deleted. Only a terminal is asked.
        #[arg(long)]
        yes: bool,
        /// Delete nothing: keep entities that the file does not have.
        #[arg(long)]
        keep_others: bool,
        /// Leave consumers, their credentials and their plugins as they are.
        #[arg(long)]
        skip_consumers: bool,
        /// Why it is done, for the history.
        #[arg(long, short = 'm', value_name = "TEXT")]
        comment: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// List who changed what, and show single revisions.
    History(HistoryArgs),
    /// Restore the configuration of an earlier revision, or undo one change: all at one revision, or nothing.
    Rollback(RollbackArgs),
    /// Show the result of changes whose outcome was unknown. Exit code 0: they were made; 1: they were not;
    /// 7: still in progress.
    Result {
        /// The id that `apply` printed.
        #[arg(value_parser = id)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
    /// Write the configuration of the cluster to a file that `apply` and decK can read. It contains secrets.
    Export {
        /// Export the state of this node, also without a quorum.
        #[arg(long)]
        local: bool,
        /// Export only entities with this tag; may be repeated: entities with all of the tags.
        #[arg(long = "select-tag", value_name = "TAG")]
        select_tags: Vec<String>,
        /// Include entities that nodes create at run time: OAuth 2.0 tokens and codes, sessions, ACME storage.
        #[arg(long)]
        run_time: bool,
        /// Leave out consumers, their credentials and their plugins. Apply the file with the same flag.
        #[arg(long)]
        skip_consumers: bool,
        /// Output file; default: standard output.
        #[arg(long, short = 'o', value_name = "FILE")]
        file: Option<PathBuf>,
        /// File format; default: that of --output, or YAML.
        #[arg(long, value_enum, conflicts_with = "output")]
        format: Option<TextFormat>,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DocumentArgs {
    /// Files in Kong's or decK's format, YAML or JSON, or folders with such files; together they are one
    /// configuration. Links are followed, and what is skipped is named. `-` is standard input.
    #[arg(value_name = "FILE", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Manage only entities with this tag, and add it to all entities of the file; may be repeated.
    #[arg(long = "select-tag", value_name = "TAG")]
    pub(crate) select_tags: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TextFormat {
    /// Human-readable.
    Yaml,
    /// JSON.
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The Kong to copy: its Admin API (http://HOST:PORT or https://HOST:PORT), its database
    /// (postgres://USER:PASSWORD@HOST:PORT/DATABASE), or `postgres` for the database in the settings `pg_*`.
    #[arg(long, value_name = "URL", value_parser = Source::parse)]
    pub(crate) from: Source,
    /// Token for its Admin API, if it asks for one. Other users of the machine see flags: rather set the variable.
    #[arg(long, value_name = "TOKEN", env = "KONG_ADMIN_TOKEN", hide_env_values = true, value_parser = secret)]
    pub(crate) from_token: Option<Secret>,
    /// Settings file with `pg_*` for `--from postgres`.
    #[arg(long, short = 'c', value_name = "FILE")]
    pub(crate) conf: Option<PathBuf>,
    /// Write nothing; show what would be written and what would be refused.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Copy only entities with this tag; may be repeated: entities with all of the tags.
    #[arg(long, value_name = "TAG")]
    pub(crate) select_tag: Vec<String>,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Print the reference of all settings instead, as Markdown.
    #[arg(long, conflicts_with = "output")]
    pub(crate) reference: bool,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) start: StartArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Role {
    /// Votes once it has caught up.
    #[default]
    Voter,
    /// Replicates and serves, but never votes.
    Learner,
    /// Follows the cluster without being a member: for tens or hundreds of gateways.
    Edge,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Role::Voter => "voter",
            Role::Learner => "learner",
            Role::Edge => "edge",
        }
    }
}

/// Ids become path segments, so they must not need escaping.
fn id(text: &str) -> Result<String, String> {
    if is_id(text) {
        Ok(text.to_owned())
    } else {
        Err("an id has letters, digits, - and _ only".to_owned())
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_plain)
}

/// Each update asks every node.
fn interval(text: &str) -> Result<Duration, String> {
    let interval = troop_stdx::parse_duration(text).map_err(|error| error.to_string())?;
    if (Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(&interval) {
        Ok(interval)
    } else {
        Err("expected 100ms to 1h".to_owned())
    }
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
