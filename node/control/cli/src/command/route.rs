//! `troop route add | explain`.

mod add;
mod explain;

use std::io::Write;

use crate::error::CommandError;
use crate::route_args::RouteCommand;

pub(super) fn run(command: RouteCommand, output: &mut dyn Write) -> Result<(), CommandError> {
    match command {
        RouteCommand::Add(args) => add::run(&args, output),
        RouteCommand::Explain(args) => explain::run(args, output),
    }
}
