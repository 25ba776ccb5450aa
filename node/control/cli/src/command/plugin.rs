//! `troop plugin`. `code.rs` uploads and removes Lua code, which the cluster distributes to all nodes. `read.rs` and
//! `write.rs` implement the commands that show and change the configured instances of a plugin.

mod check;
mod code;
mod contents;
mod effect;
mod exempt;
mod files;
mod names;
mod read;
mod rockspec;
mod scope;
mod write;

use std::io::Write;

pub use self::check::{Inspect, Need, PluginCheck, PluginNeeds};
pub use self::files::FoundPlugin;
use self::scope::Scope;
use super::change::Changer;
use crate::args::{PluginCommand, Tables};
use crate::error::CommandError;

pub(super) fn run(
    command: PluginCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        PluginCommand::Enable { instance, fields } => {
            Changer::new(&instance.change, &instance.target, tables, output, errors)
                .run(|changer| write::enable(&instance, true, &fields, changer))
        }
        PluginCommand::Disable(instance) => {
            Changer::new(&instance.change, &instance.target, tables, output, errors)
                .run(|changer| write::enable(&instance, false, &[], changer))
        }
        PluginCommand::Exempt(args) => Changer::new(&args.change, &args.target, tables, output, errors)
            .run(|changer| exempt::run(&args, changer)),
        PluginCommand::Add {
            path,
            name,
            all,
            change,
            target,
        } => {
            let plugins = code::find(&path, name.as_deref(), all, errors)?;
            let mut plugins = plugins.iter();
            plugins.try_for_each(|plugin| code::add(plugin, &change, &target, output, errors))
        }
        PluginCommand::Check(_) => unreachable!("invariant: the program runs the check"),
        PluginCommand::List {
            uploaded: true,
            target,
            ..
        } => read::list_uploads(&target, output),
        PluginCommand::List { scope, target, .. } => read::list(&scope, &target, output),
        PluginCommand::Show(args) => read::show(&args, tables, output, errors),
        PluginCommand::Set { instance, fields } => {
            Changer::new(&instance.change, &instance.target, tables, output, errors)
                .run(|changer| write::set(&instance, &fields, changer))
        }
        PluginCommand::Remove(args) => match Scope::read(&args.scope, &args.target)? {
            Some(scope) => Changer::new(&args.change, &args.target, tables, output, errors)
                .run(|changer| write::remove(&args.name, &scope, changer)),
            None => code::remove(&args, output),
        },
    }
}
