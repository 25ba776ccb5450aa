//! Tests that every command that changes the configuration has the shared change options, and a help text that begins
//! with an example.

use clap::{Args, Command, CommandFactory};

use super::*;
use crate::args::{ChangeArgs, Target};
use crate::help::EXAMPLES;

/// The commands that are exempt from these tests. Any command that is not listed counts as one that changes the
/// configuration.
const OTHER_COMMANDS: [&str; 42] = [
    // These commands change nothing in the cluster.
    "access",
    "completions",
    "config diff",
    "config export",
    "config from-openapi",
    "config result",
    "config schema",
    "config validate",
    "health",
    "manual-pages",
    "plugin check",
    "route explain",
    "settings",
    "snapshot diff",
    "snapshot fetch",
    "snapshot inspect",
    "snapshot save",
    "snapshot verify",
    "status",
    "tail",
    "top",
    "usage",
    "version",
    // These commands manage nodes, access control and the history, which previews and rollbacks do not cover.
    "admin-role",
    "admin-token",
    "audit",
    "cert",
    "config history",
    "downgrade",
    "encryption",
    "node",
    "recover",
    "snapshot backup",
    "snapshot restore",
    "snapshot salvage",
    "start",
    "stop",
    "token",
    // `rollout` confirms or undoes a change that another command has made.
    "rollout",
    // `import` copies entities one by one, so there is no single change to preview or to undo.
    "import",
    // A block is not part of the configuration, so it supports neither `--guard` nor `--rollout`.
    "block",
    // Counts are not part of the configuration either.
    "quota",
];

/// The names of the commands that change the configuration, each with its definition.
fn changing(prefix: &str, parent: &Command) -> Vec<(String, Command)> {
    let mut found = Vec::new();
    for command in parent.get_subcommands() {
        let name = format!("{prefix}{}", command.get_name());
        if OTHER_COMMANDS.contains(&name.as_str()) || ["list", "show"].contains(&command.get_name()) {
            continue;
        }
        match command.has_subcommands() {
            true => found.extend(changing(&format!("{name} "), command)),
            false => found.push((name, command.clone())),
        }
    }
    found
}

#[test]
fn every_command_that_changes_the_configuration_has_the_shared_arguments() {
    let (commands, shared) = (
        changing("", &Cli::command()),
        ChangeArgs::augment_args(Command::new("change")),
    );
    let flags: Vec<_> = shared.get_arguments().filter_map(|arg| arg.get_long()).collect();
    for flag in [
        "dry-run",
        "comment",
        "yes",
        "fail-on-impact",
        "rollout",
        "guard",
        "confirm-within",
    ] {
        assert!(flags.contains(&flag), "{flag}");
    }
    assert!(commands.len() > 30, "{}", commands.len());
    for (name, command) in &commands {
        let has_group = command.get_groups().any(|group| group.get_id() == "ChangeArgs");
        let lacks = |flag: &&&str| command.get_arguments().all(|arg| arg.get_long() != Some(**flag));
        assert!(has_group && !flags.iter().any(|flag| lacks(&flag)), "{name}");
    }
}

#[test]
fn the_help_of_such_a_command_begins_with_an_example_and_ends_with_the_connection() {
    let connection = Target::augment_args(Command::new("connection"));
    let connection = connection.get_arguments().filter_map(|arg| arg.get_long());
    let connection: Vec<String> = connection
        .filter(|flag| *flag != "output")
        .map(|flag| format!("--{flag}"))
        .collect();
    for (name, _) in changing("", &Cli::command()) {
        for flag in ["-h", "--help"] {
            let help = run_command(&name.split(' ').chain([flag]).collect::<Vec<_>>()).output;
            assert!(help.starts_with(&format!("Example: troop {name} ")), "{help}");
            let (_, end) = help.split_once("\nConnection options:\n").unwrap();
            let flags = end
                .lines()
                .filter_map(|line| line.strip_prefix("      ")?.split(' ').next());
            let flags: Vec<&str> = flags.filter(|word| word.starts_with("--")).collect();
            assert_eq!(flags, connection, "{help}");
        }
    }
}

#[test]
fn every_example_is_a_valid_command_line() {
    for example in EXAMPLES {
        let parsed = Cli::try_parse_from(["troop"].into_iter().chain(example.split(' ')));
        assert!(parsed.is_ok(), "{example}: {parsed:?}");
    }
}
