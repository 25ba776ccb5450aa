//! Additions to the help that clap generates: commands grouped by topic, an example for each command that changes the
//! configuration, the `NAME=VALUE` syntax, and the fields of a plugin.

mod examples;
mod guesses;
mod plugin_fields;

use clap::Command;

pub(crate) use self::examples::EXAMPLES;
pub(crate) use self::guesses::with_right_command;
pub(crate) use self::plugin_fields::plugin_fields;
use crate::args::{EDITS, with_fitting_settings};

/// The headings of the top-level help, each with the names of its commands. A command that is not listed here appears
/// in the last group.
const GROUPS: [(&str, &str); 7] = [
    ("Node", "start stop settings"),
    (
        "Gateway",
        "route service upstream target plugin consumer credential key block quota",
    ),
    ("Configuration", "config rollout import"),
    ("Monitoring", "status health top tail usage"),
    ("Cluster", "node token snapshot recover downgrade"),
    ("Security", "access admin-token admin-role audit cert encryption"),
    ("Other", ""),
];

/// Adds the examples and the command groups to the clap definition from which the help is printed.
pub(crate) fn with_help(cli: Command) -> Command {
    grouped(EXAMPLES.iter().fold(with_fitting_settings(cli), |cli, example| {
        with_example(cli, example, example)
    }))
}

/// Adds `example` to the help of the subcommand that it invokes. `rest` is the part of the example after the name of
/// `command`.
fn with_example(command: Command, example: &str, rest: &str) -> Command {
    if command.has_subcommands() {
        let (name, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        return command.mut_subcommands(|inner| match inner.get_name() == name {
            true => with_example(inner, example, rest),
            false => inner,
        });
    }
    let takes_fields = command.get_arguments().any(|arg| arg.get_id() == "fields");
    let about = command
        .get_about()
        .filter(|_| takes_fields)
        .map(|about| format!("{about}.\n\n{EDITS}"));
    let command = command.before_help(format!("Example: troop {example}"));
    match about {
        Some(about) => command.long_about(about),
        None => command,
    }
}

/// Builds a help template that lists the subcommands in groups. clap itself supports headings only for arguments.
fn grouped(cli: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (at, (heading, _)) in GROUPS.iter().enumerate() {
        let members = cli.get_subcommands().filter_map(|command| {
            let (group, order) = place(command.get_name());
            (group == at).then(|| command.clone().display_order(order))
        });
        let mut group = Command::new("troop")
            .disable_help_subcommand(true)
            .subcommands(members)
            .help_template(format!("{heading} commands:\n{{subcommands}}"));
        template += &format!("{}\n", group.render_help());
    }
    cli.help_template(template + "Options:\n{options}{after-help}")
}

/// Returns the index of a command's help group, and its position within that group.
fn place(command: &str) -> (usize, usize) {
    let mut groups = GROUPS.iter().enumerate();
    let found =
        groups.find_map(|(at, (_, names))| Some((at, names.split(' ').position(|name| name == command)?)));
    found.unwrap_or((GROUPS.len() - 1, 0))
}
