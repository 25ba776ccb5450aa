//! The arguments of the commands for Admin tokens, their roles and the audit log.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminTokenCommand {
    /// Create a token and print it. It is shown only now.
    Create {
        /// Who or what it is for: the history and the audit log name it.
        #[arg(value_parser = name)]
        name: String,
        /// `admin`, `read-only`, or a role of `admin-role list`.
        #[arg(long, value_parser = name)]
        role: String,
        /// How long the token is valid: seconds, or a number with s, m, h or d.
        #[arg(long, default_value = "90d", value_parser = troop_stdx::parse_duration)]
        ttl: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// List the tokens with their roles and when they were last used.
    List(Target),
    /// Revoke a token.
    Revoke {
        /// Its id, as `admin-token list` prints it.
        #[arg(value_parser = name)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AdminRoleCommand {
    /// Create a role, or replace it: what its tokens see and may change.
    Set {
        /// Its name.
        #[arg(value_parser = name)]
        name: String,
        /// Also change entities, not only see them.
        #[arg(long)]
        write: bool,
        /// See secrets: keys, passwords, private keys.
        #[arg(long)]
        secrets: bool,
        /// For all entities.
        #[arg(long, conflicts_with_all = ["tags", "services"])]
        all: bool,
        /// For entities with this tag, and what belongs to them; may be repeated.
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        /// For this service, and what belongs to it; may be repeated.
        #[arg(long = "service", value_name = "NAME")]
        services: Vec<String>,
        /// Configure only this plugin; may be repeated. Default: all that run no code and write no files.
        #[arg(long = "plugin", value_name = "NAME")]
        plugins: Vec<String>,
        /// Own this host, such as shop.example or '*.shop.example': other roles cannot route it; may be repeated.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        /// Own this path prefix, such as /shop or api.example/shop; may be repeated.
        #[arg(long = "path", value_name = "PREFIX")]
        paths: Vec<String>,
        /// Own upstreams of this name, such as shop-pool or 'shop-*'; may be repeated.
        #[arg(long = "upstream", value_name = "NAME")]
        upstreams: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// List the roles.
    List(Target),
    /// Delete a role that no token has.
    Remove {
        /// Its name.
        #[arg(value_parser = name)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Print the audit log of a node: one JSON object per line.
    Export {
        /// Only lines after this number.
        #[arg(long, value_name = "NUMBER", default_value_t)]
        after: u64,
        /// Write the log of each node in --admin to `node-ID.jsonl` there. Exit code 1 if the cluster has other nodes.
        #[arg(long, value_name = "DIRECTORY", conflicts_with = "after")]
        directory: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Check that no line was changed or removed. Exit code 1 if one was.
    Verify {
        /// Exported files, or files of a node, oldest first; default: the log of the node itself.
        files: Vec<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
}

/// Names and ids become path segments, so they must not need escaping.
fn name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if !text.is_empty() && text.bytes().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("a name has letters, digits, '-', '_' and '.' only".to_owned())
    }
}
