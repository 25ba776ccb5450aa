//! `troop completions`: scripts for shells, made from the definition of the arguments.

use std::io::Write;

use clap::CommandFactory;
use clap_complete::{Generator, generate, shells};

use crate::args::{Cli, Shell};
use crate::error::CommandError;

pub(super) fn run(shell: Shell, output: &mut dyn Write) -> Result<(), CommandError> {
    let script = match shell {
        Shell::Bash => script(shells::Bash),
        Shell::Zsh => script(shells::Zsh),
        Shell::Fish => script(shells::Fish),
    };
    Ok(output.write_all(&script)?)
}

/// In memory: the crate panics if the output is closed.
fn script(shell: impl Generator) -> Vec<u8> {
    let mut script = Vec::new();
    // `help` would have all commands again.
    let mut cli = Cli::command().disable_help_subcommand(true);
    generate(shell, &mut cli, "troop", &mut script);
    script
}
