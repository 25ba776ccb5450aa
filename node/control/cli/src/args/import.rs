//! The arguments of `troop import`.

use std::path::PathBuf;

use clap::Args;
use troop_settings::Secret;

use super::impact::ImpactArgs;
use crate::connect::{Source, secret};
use crate::target_args::Target;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The Kong installation to copy: its Admin API (http://HOST:PORT or https://HOST:PORT), its database
    /// (postgres://USER:PASSWORD@HOST:PORT/DATABASE), or just `postgres` to use the `pg_*` settings.
    #[arg(long, value_name = "URL", value_parser = Source::parse)]
    pub(crate) from: Source,
    /// Token for Kong's Admin API, if Kong requires one. Other users of the machine can see flags, so prefer the
    /// environment variable.
    #[arg(long, value_name = "TOKEN", env = "KONG_ADMIN_TOKEN", hide_env_values = true, value_parser = secret)]
    pub(crate) from_token: Option<Secret>,
    /// File from which `--from postgres` reads the `pg_*` settings.
    #[arg(long, short = 'c', value_name = "FILE")]
    pub(crate) conf: Option<PathBuf>,
    /// Show which entities would be imported, deleted or refused, without importing them.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Copy only entities with this tag, and the entities without tags that belong to them. If the flag is repeated, an entity must have all of the tags.
    #[arg(long, value_name = "TAG")]
    pub(crate) select_tag: Vec<String>,
    /// Do not ask before an import that would do harm. Without a terminal, an import that opens access or deletes most
    /// entities needs this flag.
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) impact: ImpactArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}
