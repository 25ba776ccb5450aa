//! `troop manual-pages`: generates `troop.1`, `troop-start.1` and so on from the help texts.
//!
//! The generator is part of the troop binary. A separate binary would save only 40 KB, and would add a minute of
//! linking for each package.

use std::fs;
use std::io;
use std::path::Path;

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::args::{Cli, with_fitting_settings};
use crate::error::CommandError;

pub(super) fn run(directory: &Path) -> Result<(), CommandError> {
    // The `help` subcommand would add a second page for each command.
    let mut cli = with_fitting_settings(Cli::command()).disable_help_subcommand(true);
    cli.build();
    fs::create_dir_all(directory)
        .and_then(|()| write_pages(&cli, directory))
        .map_err(|error| CommandError::File {
            path: directory.display().to_string(),
            reason: error.to_string(),
        })
}

fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    for command in command.get_subcommands() {
        write_pages(command, directory)?;
    }
    // Use the short usage line of `--help`. Otherwise the synopsis of `start` would list every setting.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").trim().to_owned();
    Man::new(command.clone().override_usage(usage))
        .manual("troop")
        .generate_to(directory)?;
    Ok(())
}
