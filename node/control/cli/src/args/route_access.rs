//! The arguments of `troop access`.

use std::path::PathBuf;

use clap::Args;

use crate::target_args::Target;

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    /// Declarative files, or folders with such files, to read in place of a cluster.
    #[arg(value_name = "FILE")]
    pub(crate) paths: Vec<PathBuf>,
    /// List only the routes that need no credential, and those for which that is unknown.
    #[arg(long, conflicts_with = "consumer")]
    pub(crate) open: bool,
    /// List only the routes that the consumer with this name or id may reach.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// A file with the values for the placeholders in the declarative files, as for `config apply`.
    #[arg(long, value_name = "FILE", requires = "paths")]
    pub(crate) secrets_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) target: Target,
}
