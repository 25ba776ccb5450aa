//! `troop route add | explain`.

mod add;
mod explain;

use std::io::Write;

use crate::args::RouteCommand;
use crate::error::CommandError;

pub(super) fn run(command: RouteCommand, output: &mut dyn Write) -> Result<(), CommandError> {
    match command {
        RouteCommand::Add(args) => add::run(&args, output),
        RouteCommand::Explain(args) => explain::run(args, output),
    }
}
