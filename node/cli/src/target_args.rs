//! The arguments of every command that talks to a node, and how it prints.

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::connect::{AdminAddress, TlsArgs};

pub(crate) const DEFAULT_ADMIN: &str = "127.0.0.1:8001";

#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// Admin API of the node: HOST:PORT, https://HOST:PORT, or unix:/PATH.
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "TROOP_ADMIN",
        default_value = DEFAULT_ADMIN
    )]
    #[arg(value_parser = AdminAddress::parse)]
    pub(crate) admin: AdminAddress,
    #[command(flatten)]
    pub(crate) tls_args: TlsArgs,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    /// How long to wait for the node.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = troop_stdx::parse_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable.
    #[default]
    Text,
    /// One JSON document.
    Json,
    /// The same as YAML.
    Yaml,
}
