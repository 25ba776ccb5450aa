//! The arguments of `troop plugin`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::change::ChangeArgs;
use super::id::id;
use crate::edit::Edit;
use crate::start::StartArgs;
use crate::target_args::{Output, Target};

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Turn on a plugin for a route, a service, a consumer or all requests. If the plugin is already configured
    /// there, the fields that you do not specify keep their values.
    #[command(mut_group("scope", |group| group.required(true)))]
    Enable {
        #[command(flatten)]
        instance: InstanceArgs,
        /// Fields of the plugin's configuration. Write `a.b=1` for a nested field, `a=1 a=2` for a list, `a+=3` or `a-=1` to
        /// add to a list or remove from it, `a=` for null, and `a@=FILE` for the text of a file.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse)]
        fields: Vec<Edit>,
    },
    /// Turn off a plugin for a route, a service, a consumer or all requests, and keep its configuration.
    #[command(mut_group("scope", |group| group.required(true)))]
    Disable(InstanceArgs),
    /// Keep a plugin away from one route, although the plugin is enabled for the route's service, for a consumer or for all
    /// requests.
    Exempt(ExemptArgs),
    /// List the uploaded plugins, and where each plugin is configured.
    List {
        /// List only the plugins whose code was uploaded.
        #[arg(long, conflicts_with = "scope")]
        uploaded: bool,
        #[command(flatten)]
        scope: ScopeArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Show the configuration of a plugin, with its secrets hidden. For an uploaded plugin, also list its files;
    /// `--output json` includes their text.
    Show(ShowPluginArgs),
    /// Change the configuration of a plugin. If the plugin is configured in several places, choose one with a flag such as
    /// --route.
    Set {
        #[command(flatten)]
        instance: InstanceArgs,
        /// The fields to change. Write `a.b=1` for a nested field, `a=1 a=2` for a list, `a+=3` or `a-=1` to
        /// add to a list or remove from it, `a=` for null, and `a@=FILE` for the text of a file.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse, required = true)]
        fields: Vec<Edit>,
    },
    /// Delete a plugin's configuration or its uploaded code. With a flag such as --route or --global, the command
    /// deletes the configuration that the flag selects. Without such a flag, it deletes the uploaded code, which
    /// fails while any configuration of the plugin exists.
    #[command(mut_group("guarded", |group| group.requires("scope")))]
    Remove(InstanceArgs),
    /// Upload or update the code of a Lua plugin. The command returns when all reachable nodes have loaded the
    /// code. An upload that has reached all nodes is never undone, so it takes --rollout but not --guard.
    #[command(mut_arg("guard", |arg| arg.hide(true)))]
    #[command(mut_arg("confirm_within", |arg| arg.requires("rollout").conflicts_with("all")))]
    #[command(mut_arg("detach", |arg| arg.conflicts_with("all")))]
    Add {
        /// The plugin's source repository, or a directory that contains `handler.lua` and `schema.lua`. You can
        /// also give a `.tar.gz` archive of such a repository or directory, or a `.rock` package.
        path: PathBuf,
        /// Name of the plugin. The default is the name in its rockspec, or else the name of the directory with `handler.lua`.
        #[arg(long, value_parser = id)]
        name: Option<String>,
        /// Upload every plugin that PATH contains.
        #[arg(long, conflicts_with = "name")]
        all: bool,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Check whether Lua plugins use modules or functions that are unavailable in troop. Pass the same Lua settings
    /// as to `troop start`, such as --lua-package-path, because they affect the result. The command runs the
    /// plugins' code on this machine, and does not need a running node.
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub(crate) struct InstanceArgs {
    /// Name of the plugin, such as key-auth.
    #[arg(value_name = "PLUGIN", value_parser = id)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) scope: ScopeArgs,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct ExemptArgs {
    /// Name of the plugin, such as key-auth.
    #[arg(value_name = "PLUGIN", value_parser = id)]
    pub(crate) name: String,
    /// The route to exempt.
    #[arg(long, value_name = "NAME")]
    pub(crate) route: String,
    /// End the exemption, so that the plugin runs for the route again.
    #[arg(long)]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct ShowPluginArgs {
    /// Name of the plugin, such as key-auth.
    #[arg(value_name = "PLUGIN", value_parser = id)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) scope: ScopeArgs,
    /// Print secrets, such as passwords, instead of hiding them. Your role must have permission to read secrets.
    #[arg(long)]
    pub(crate) show_secrets: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
#[group(id = "scope", multiple = true)]
pub(crate) struct ScopeArgs {
    /// The route for which the plugin is configured.
    #[arg(long, value_name = "NAME")]
    pub(crate) route: Option<String>,
    /// The service for which the plugin is configured.
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// The consumer for which the plugin is configured.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer: Option<String>,
    /// The consumer group for which the plugin is configured.
    #[arg(long, value_name = "NAME")]
    pub(crate) consumer_group: Option<String>,
    /// Act on the plugin's global configuration, which applies to all requests.
    #[arg(long, conflicts_with_all = ["route", "service", "consumer", "consumer_group"])]
    pub(crate) global: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A plugin's directory or archive, as for `troop plugin add`. You can also give a directory that contains
    /// `kong/plugins`, such as a copy of Kong's `/usr/local/share/lua/5.1`.
    pub(crate) path: PathBuf,
    /// The plugin to check. By default, all plugins in PATH are checked. If PATH is a copy of Kong's Lua files, the
    /// plugins that troop bundles are skipped.
    #[arg(value_parser = id)]
    pub(crate) name: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) output: Output,
    #[command(flatten)]
    pub(crate) start: StartArgs,
}
