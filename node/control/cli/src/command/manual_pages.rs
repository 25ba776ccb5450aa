//! `troop manual-pages`: `troop.1`, `troop-start.1` and so on, made from the help texts.
//!
//! This is part of the program because a program of its own would have to be linked for each package, which takes a
//! minute and saves 40 KB.

use std::fs;
use std::io;
use std::path::Path;

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::args::Cli;
use crate::error::CommandError;

pub(super) fn run(directory: &Path) -> Result<(), CommandError> {
    // `help` would have a page for each command again.
    let mut cli = Cli::command().disable_help_subcommand(true);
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
    // As in the help. Otherwise the synopsis of `start` would list each setting.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").trim().to_owned();
    Man::new(command.clone().override_usage(usage))
        .manual("troop")
        .generate_to(directory)?;
    Ok(())
}
