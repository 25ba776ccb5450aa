//! The arguments of `troop target`.

use std::time::Duration;

use clap::{Args, Subcommand};
use troop_schema::typedef::parse_address;

use super::change::ChangeArgs;
use crate::edit::Edit;
use crate::target_args::Target;

/// Kong: the port of a target whose address has no port.
const DEFAULT_PORT: u16 = 8000;

#[derive(Debug, Subcommand)]
pub(crate) enum TargetCommand {
    /// List targets with their weight, their health and their open requests.
    List {
        /// Name or id of an upstream, or of a service that uses it. By default, all upstreams are listed.
        upstream: Option<String>,
        #[command(flatten)]
        node: Target,
    },
    /// Add a target to an upstream. If you name a service that has no upstream, the command creates one and makes
    /// the service's current address its first target.
    Add {
        #[command(flatten)]
        target: TargetArgs,
        /// Other fields of the target, such as `weight=50` or `failover=true`.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse)]
        fields: Vec<Edit>,
    },
    /// Change fields of a target.
    Set {
        #[command(flatten)]
        target: TargetArgs,
        /// The fields to change, such as `weight=50`.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse, required = true)]
        fields: Vec<Edit>,
    },
    /// Take a target out of the rotation, by setting its weight to 0. Open requests continue, and so do sticky sessions.
    Drain {
        #[command(flatten)]
        target: TargetArgs,
        /// Wait until the target is idle on all nodes. The exit code is 7 if it is still in use after --timeout.
        #[arg(long, conflicts_with_all = ["detach", "dry_run"])]
        wait: bool,
        /// For how long the target must have had no request. The default is 1m with sticky sessions, and otherwise 1s.
        #[arg(long, value_name = "TIME", requires = "wait", value_parser = troop_stdx::parse_duration)]
        idle_for: Option<Duration>,
    },
    /// Remove a target from its upstream.
    Remove(TargetArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TargetArgs {
    /// Name or id of the upstream, or of a service that uses it.
    pub(crate) upstream: String,
    /// Address of the target, as HOST:PORT. The default port is 8000.
    #[arg(value_parser = address)]
    pub(crate) address: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) node: Target,
}

/// Returns the address in the form in which it is stored, because the Admin API finds a target only by that form.
fn address(text: &str) -> Result<String, &'static str> {
    parse_address(text)
        .map(|address| address.with_port(DEFAULT_PORT))
        .map_err(|_| "a target is HOST:PORT, as in 10.0.0.2:3000, without a scheme or a path")
}
