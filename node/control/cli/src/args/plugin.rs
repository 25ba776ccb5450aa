//! The arguments of `troop plugin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::guard::RolloutArgs;
use super::id::id;
use crate::start::StartArgs;
use crate::target_args::{Output, Target};

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Upload a plugin, or a new version of it. All nodes that can be reached run it when this returns.
    Add {
        /// Directory with `handler.lua` and `schema.lua`, the source repository of a plugin, a `.tar.gz` of
        /// either, or a rock.
        path: PathBuf,
        /// Its name; default: that in its rockspec, or else that of the directory with `handler.lua`.
        #[arg(long, value_parser = id)]
        name: Option<String>,
        /// Upload each of the plugins that are there.
        #[arg(long, conflicts_with = "name")]
        all: bool,
        #[command(flatten)]
        rollout: RolloutArgs,
        #[command(flatten)]
        target: Target,
    },
    /// List what plugins would lack on a node with these settings. Needs no node, and runs their code here.
    Check(CheckArgs),
    /// List the plugins that were uploaded.
    List(Target),
    /// Show an uploaded plugin with its files; with `--output json` also their text.
    Show {
        /// Its name.
        #[arg(value_parser = id)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Remove an uploaded plugin that is not configured.
    Remove {
        /// Its name.
        #[arg(value_parser = id)]
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// What `troop plugin add` takes, or a directory with `kong/plugins`, such as a copy of Kong's
    /// `/usr/local/share/lua/5.1`.
    pub(crate) path: PathBuf,
    /// The plugin to check; default: all that Kong does not bundle.
    #[arg(value_parser = id)]
    pub(crate) name: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) start: StartArgs,
}
