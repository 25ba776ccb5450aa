//! The arguments of the commands for Admin tokens, their roles and the audit log.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum AdminTokenCommand {
    /// Create a token and print it. The token cannot be shown again later.
    Create {
        /// Name of the person or program that uses the token. The name appears in the configuration history and the
        /// audit log.
        #[arg(value_parser = name)]
        name: String,
        /// Role of the token: `admin`, `read-only`, or a role from `admin-role list`.
        #[arg(long, value_parser = name)]
        role: String,
        /// How long the token is valid: seconds, or a number with s, m, h or d.
        #[arg(long, alias = "for", value_name = "TIME", default_value = "90d", value_parser = troop_stdx::parse_duration)]
        ttl: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// List each token's role and time of last use.
    List(Target),
    /// Revoke a token.
    Revoke {
        /// Id of the token, as `admin-token list` prints it.
        #[arg(value_parser = name)]
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AdminRoleCommand {
    /// Create or replace an RBAC role. A role defines what the Admin tokens with that role may read and change.
    Set {
        /// Name of the role.
        #[arg(value_parser = name)]
        name: String,
        /// Allow changing entities, in addition to reading them.
        #[arg(long)]
        write: bool,
        /// Allow reading secrets, such as API keys, passwords and private keys.
        #[arg(long)]
        secrets: bool,
        /// Grant access to all entities.
        #[arg(long, conflicts_with_all = ["tags", "services"])]
        all: bool,
        /// Grant access to entities with this tag and to their child entities; may be repeated.
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        /// Grant access to this service and its child entities, such as routes; may be repeated.
        #[arg(long = "service", value_name = "NAME")]
        services: Vec<String>,
        /// A plugin that the role may configure; may be repeated. By default, all plugins are allowed except those
        /// that run custom code or write files.
        #[arg(long = "plugin", value_name = "NAME")]
        plugins: Vec<String>,
        /// Reserve a host, such as shop.example or '*.shop.example', so that other roles cannot create routes for
        /// it; may be repeated.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        /// Reserve a path prefix, such as /shop or api.example/shop, so that other roles cannot create routes for
        /// it; may be repeated.
        #[arg(long = "path", value_name = "PREFIX")]
        paths: Vec<String>,
        /// Reserve an upstream name or pattern, such as shop-pool or 'shop-*'. Other roles then cannot create or
        /// change a matching upstream, or point a service at it. May be repeated.
        #[arg(long = "upstream", value_name = "NAME")]
        upstreams: Vec<String>,
        /// Give the role to the users whom the identity provider lists in this group; may be repeated. This and
        /// `--email` are the only flags for `admin` and `read-only`.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Give the role to the user of the identity provider who has this verified address; may be repeated.
        #[arg(long = "email", value_name = "ADDRESS")]
        emails: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// List the roles.
    List(Target),
    /// Delete a role that is not assigned to any token.
    Remove {
        /// Name of the role.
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
        /// Print only the lines after this sequence number.
        #[arg(long, value_name = "NUMBER", default_value_t)]
        after: u64,
        /// Write each node's audit log to the file `node-ID.jsonl` in this directory. Pass the addresses of all
        /// nodes in --admin. The command exits with 1 if it does not get every node's log.
        #[arg(long, value_name = "DIRECTORY", conflicts_with = "after")]
        directory: Option<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
    /// Check that no line of the audit log was changed or removed. The exit code is 1 if the check fails.
    Verify {
        /// Audit log files to verify, oldest first. By default, the log of the running node is verified.
        files: Vec<PathBuf>,
        #[command(flatten)]
        target: Target,
    },
}

/// Validates a name or an id. Both become URL path segments, so they must not need escaping.
fn name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if !text.is_empty() && text.bytes().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("a name has letters, digits, '-', '_' and '.' only".to_owned())
    }
}
