//! The arguments that `troop route`, `service`, `consumer` and `upstream` share.

use clap::Subcommand;

use super::change::ChangeArgs;
use crate::edit::Edit;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum EntityCommand {
    /// Create an entity. For example, `troop service add` creates a service, and `troop consumer add` creates a
    /// consumer.
    Add {
        /// Name of the new entity.
        name: String,
        /// Other fields of the entity. Write `a.b=1` for a nested field, `a=1 a=2` for a list, `a+=3` or `a-=1` to
        /// add to a list or remove from it, `a=` for null, and `a@=FILE` for the text of a file.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse)]
        fields: Vec<Edit>,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
    #[command(flatten)]
    Stored(StoredCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoredCommand {
    /// List entities, sorted by name. For example, `troop route list` lists routes, and `troop service list` lists
    /// services.
    List {
        /// List only the entities with this tag. If you repeat the flag, an entity must have all of the tags.
        #[arg(long = "tag", alias = "select-tag", value_name = "TAG")]
        tags: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Show the fields of an entity as arguments for `set`, and the routes, plugins or targets that belong to it.
    Show {
        /// Name or id of the entity.
        name: String,
        #[command(flatten)]
        target: Target,
    },
    /// Change only the given fields of an entity.
    Set {
        /// Name or id of the entity.
        name: String,
        /// The fields to change. Write `a.b=1` for a nested field, `a=1 a=2` for a list, `a+=3` or `a-=1` to
        /// add to a list or remove from it, `a=` for null, and `a@=FILE` for the text of a file.
        #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse, required = true)]
        fields: Vec<Edit>,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a route, service, upstream or consumer, together with any plugins, credentials or targets that belong to
    /// it. A service or upstream that `troop route add` created is removed as well once nothing uses it.
    Remove {
        /// Name or id of the entity.
        name: String,
        #[command(flatten)]
        change: ChangeArgs,
        #[command(flatten)]
        target: Target,
    },
}
