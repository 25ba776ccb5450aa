//! The arguments that `troop route`, `service`, `consumer` and `upstream` share.

use clap::Subcommand;

use super::guard::GuardArgs;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum EntityCommand {
    /// Create an entity. For example, `troop service add` creates a service, and `troop consumer add` creates a
    /// consumer.
    Add {
        /// Name of the new entity.
        name: String,
        /// Other fields of the entity. Write `a.b=1` for a nested field, `a=1 a=2` for a list, and `a=` for null.
        #[arg(value_name = "NAME=VALUE", value_parser = field)]
        fields: Vec<(String, String)>,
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
        #[arg(long = "tag", value_name = "TAG")]
        tags: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Show the fields of an entity, and the routes, plugins or targets that belong to it.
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
        /// The fields to change. Write `a.b=1` for a nested field, `a=1 a=2` for a list, and `a=` for null.
        #[arg(value_name = "NAME=VALUE", value_parser = field, required = true)]
        fields: Vec<(String, String)>,
        #[command(flatten)]
        guard: GuardArgs,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a route, service, upstream or consumer, together with any plugins, credentials or targets that belong to
    /// it. A service or upstream that `troop route add` created is removed as well once nothing uses it.
    Remove {
        /// Name or id of the entity.
        name: String,
        #[command(flatten)]
        guard: GuardArgs,
        #[command(flatten)]
        target: Target,
    },
}

pub(super) fn field(text: &str) -> Result<(String, String), &'static str> {
    // Kong: the value of a name with a dot at either end becomes that of `name`.
    let pair = text
        .split_once('=')
        .filter(|(name, _)| !name.split('.').any(str::is_empty));
    let (name, value) = pair.ok_or("a field is NAME=VALUE, as in retries=3")?;
    Ok((name.to_owned(), value.to_owned()))
}
