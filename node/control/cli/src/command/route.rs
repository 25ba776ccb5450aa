//! `troop route add | split | explain`, and the commands that all entities have.

mod add;
mod conditions;
mod explain;
mod https;
mod service;
mod set;
mod split;
mod stream;

use std::io::Write;

use crate::args::{EntityCommand, RouteCommand, StoredCommand, Tables};
use crate::command::{change::Changer, entity};
use crate::error::CommandError;

pub(super) fn run(
    command: RouteCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        RouteCommand::Add(args) => Changer::new(&args.change, &args.target, tables, output, errors)
            .run(|changer| add::run(&args, changer)),
        RouteCommand::Split(args) => Changer::new(&args.change, &args.target, tables, output, errors)
            .run(|changer| split::run(&args, changer)),
        RouteCommand::Stored(StoredCommand::Set {
            name,
            fields,
            change,
            target,
        }) => Changer::new(&change, &target, tables, output, errors)
            .run(|changer| set::run(&name, &fields, changer)),
        RouteCommand::Stored(command) => {
            entity::run("route", EntityCommand::Stored(command), tables, output, errors)
        }
        RouteCommand::Explain(args) => explain::run(args, output),
    }
}
