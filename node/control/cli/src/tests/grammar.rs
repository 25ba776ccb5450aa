//! Rules that hold for all commands, so that a user can guess the next one.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Command, CommandFactory};

use super::run_command;
use crate::args::Cli;
use crate::exit;

/// The flags whose name stands for different things in different commands.
const AMBIGUOUS: [&str; 6] = ["from", "to", "path", "plugin", "token", "name"];
/// The help of a command fits on a few screens. Only that of `start` lists all settings.
const HELP_LINES_MAX: usize = 200;

fn leaves(command: &Command, path: &str) -> Vec<(String, Command)> {
    let own = (!path.is_empty() && !command.is_subcommand_required_set())
        .then(|| (path.to_owned(), command.clone()));
    let inner = command
        .get_subcommands()
        .flat_map(|inner| leaves(inner, format!("{path} {}", inner.get_name()).trim()));
    own.into_iter().chain(inner).collect()
}

fn commands() -> Vec<(String, Command)> {
    let mut cli = Cli::command().disable_help_subcommand(true);
    cli.build();
    leaves(&cli, "")
}

/// Returns whether the parser accepts a value for a flag. It checks values before it sees `--help`.
fn accepts(path: &str, flag: &str, value: &str) -> bool {
    let flag = format!("--{flag}");
    let words = ["troop"]
        .into_iter()
        .chain(path.split(' '))
        .chain([&*flag, value, "--help"]);
    Cli::command().try_get_matches_from(words).unwrap_err().kind() == clap::error::ErrorKind::DisplayHelp
}

#[test]
fn one_idea_has_one_spelling_in_all_commands() {
    let mut values = BTreeMap::<String, BTreeSet<String>>::new();
    for (path, command) in commands() {
        let flags = Vec::from_iter(
            command
                .get_arguments()
                .filter_map(|arg| Some((arg.get_long()?, arg))),
        );
        let has = |name: &str| flags.iter().any(|(flag, _)| *flag == name);
        assert!(
            has("service") || !has("route") || path == "plugin exempt",
            "{path} lacks --service"
        );
        assert!(
            !has("secrets") || path == "admin-role set",
            "{path} should say --show-secrets"
        );
        for (flag, arg) in flags.iter().filter(|(_, arg)| arg.get_action().takes_values()) {
            let value = arg
                .get_value_names()
                .map(|names| names[0].to_string())
                .unwrap_or_default();
            if value == "TIME" && !["timeout", "guard", "rollout", "confirm-within"].contains(flag) {
                assert!(accepts(&path, flag, "30s"), "{path} --{flag}");
            }
            if ["ttl", "for"].contains(flag) {
                assert!(
                    accepts(&path, "ttl", "1h") && accepts(&path, "for", "1h"),
                    "{path} --{flag}"
                );
            }
            for possible in arg
                .get_possible_values()
                .iter()
                .filter(|one| *flag == "by" && one.get_name() != "both")
            {
                let name = possible.get_name();
                assert!(!name.ends_with('s'), "{path} --by {name}");
            }
            if value != "VALUE" && !AMBIGUOUS.contains(flag) {
                values.entry((*flag).to_owned()).or_default().insert(value);
            }
        }
    }
    assert!(values.len() > 40 && !accepts("top", "window", "x"));
    values.retain(|_, names| names.len() > 1);
    assert_eq!(values, BTreeMap::new());
}

#[test]
fn a_wrong_guess_gets_the_right_command() {
    for (guess, right) in [
        ("history", "config history"),
        ("rollback", "config rollback"),
        ("apply", "config apply"),
        ("diff", "config diff"),
        ("logs", "tail"),
        ("backup", "snapshot save"),
        ("join", "start --join"),
        ("routes", "route"),
        ("restore", "snapshot restore"),
        ("route delete", "route remove"),
        ("key add", "key create"),
        ("config promote", "config export"),
        ("plugin add cors --route a", "plugin enable"),
        ("service set a --read-timeout 5s", "service set ... read_timeout="),
        ("key list --consumer a", "key list CONSUMER"),
        ("route list -o json", "route list --output"),
        ("route rename a b", "route set NAME name="),
        ("consumer block a", "block add --consumer"),
        ("consumer disable a", "block add --consumer"),
        ("guard list", "rollout"),
        ("rollout abort", "rollout undo"),
        ("config import a.yml", "config apply"),
        ("upstream drain a", "target drain"),
        ("route export a", "config export --route"),
        ("route disable a", "plugin enable request-termination"),
        ("route set a --path /b", "route set ... paths="),
        ("target disable a b", "target drain"),
        ("config rollback 23", "config rollback --to 23"),
        ("route list --service a", "service show"),
    ] {
        let run = run_command(&Vec::from_iter(guess.split(' ')));
        assert!(
            run.code == exit::USAGE && run.errors.contains(&format!("  troop {right}")),
            "{guess}: {}",
            run.errors
        );
    }
}

#[test]
fn the_help_of_each_command_fits_its_job() {
    for (path, _) in commands().into_iter().filter(|(path, _)| path != "start") {
        let help = run_command(&Vec::from_iter(path.split(' ').chain(["--help"]))).output;
        assert!((3..HELP_LINES_MAX).contains(&help.lines().count()), "{help}");
    }
    let help = run_command(&["--help"]).output;
    let (jobs, others) = help.split_once("Other commands").unwrap();
    assert!(
        jobs.contains("\n  access ") && jobs.contains("\n  rollout "),
        "{help}"
    );
    for (code, _) in exit::MEANINGS {
        assert!(others.contains(&format!("\n  {code:>2}  ")), "{code}");
    }
}
