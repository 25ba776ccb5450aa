//! Answers a command or a flag that does not exist with the one that does its job. clap suggests only names that are spelled alike, which
//! sends a user who types `history` to `stop`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

/// The words that users know from other tools, each with the group in which they are typed and the commands that do their job.
const JOBS: [(&str, &str, &[&str]); 23] = [
    ("", "log logs", &["tail", "config history"]),
    ("", "backup backups", &["snapshot save FILE", "snapshot backup"]),
    (
        "",
        "join",
        &["token create", "start --join ADDRESS --token TOKEN"],
    ),
    ("", "init bootstrap run serve", &["start"]),
    ("", "leave", &["node remove NODE"]),
    ("", "cluster member members", &["node list", "status"]),
    ("", "sync load reload", &["config apply FILE"]),
    ("", "dump", &["config export"]),
    ("", "undo revert", &["config rollback", "rollout undo"]),
    ("", "guard guards", &["rollout"]),
    ("", "ban unban unblock", &["block add", "block lift"]),
    ("", "stats metrics traffic", &["top", "usage"]),
    (
        "",
        "role roles user users",
        &["admin-role", "admin-token", "consumer"],
    ),
    ("config ", "promote", &["export --service NAME", "apply FILE"]),
    (
        "",
        "promote",
        &[
            "config export --service NAME",
            "config apply FILE",
            "node promote NODE",
        ],
    ),
    ("route ", "exempt", &["set NAME exempt_from+=PLUGIN"]),
    ("route ", "rename", &["set NAME name=NEW"]),
    ("service ", "rename", &["set NAME name=NEW"]),
    ("consumer ", "rename", &["set NAME username=NEW"]),
    ("config ", "sync import load", &["apply FILE"]),
    (
        "target ",
        "undrain enable resume",
        &["set UPSTREAM ADDRESS weight=100"],
    ),
    ("target ", "disable stop pause", &["drain UPSTREAM ADDRESS"]),
    ("plugin ", "unexempt", &["exempt PLUGIN --route NAME --cancel"]),
];

/// The words for jobs that another group does, each with the group in which they are typed and the whole commands.
const JOBS_OF_OTHER_GROUPS: [(&str, &str, &[&str]); 7] = [
    (
        "consumer ",
        "block unblock ban disable enable suspend",
        &["block add --consumer NAME", "block lift --consumer NAME"],
    ),
    ("upstream ", "drain", &["target drain UPSTREAM ADDRESS"]),
    ("service ", "drain", &["target drain UPSTREAM ADDRESS"]),
    ("route ", "export promote", &["config export --route NAME"]),
    ("service ", "export promote", &["config export --service NAME"]),
    (
        "route ",
        "disable",
        &["plugin enable request-termination --route NAME"],
    ),
    ("service ", "disable", &["service set NAME enabled=false"]),
];

/// The verbs in each group are guesses for each other.
const VERBS: [&str; 5] = [
    "add create new enable",
    "remove delete rm revoke lift undo abort cancel",
    "list ls",
    "show get describe inspect status",
    "set update edit",
];

/// Replaces the error about an unknown command or flag by one that names the right commands, if there are any.
pub(crate) fn with_right_command(cli: &Command, usage: clap::Error, args: &[OsString]) -> clap::Error {
    let (mut parent, mut path) = (cli, String::new());
    for inner in args.iter().skip(1) {
        let Some(inner) = parent.find_subcommand(inner) else {
            break;
        };
        (parent, path) = (inner, format!("{path}{} ", inner.get_name()));
    }
    let wrong = [ContextKind::InvalidSubcommand, ContextKind::InvalidArg].map(|kind| usage.get(kind));
    let (problem, found) = match (usage.kind(), wrong) {
        (ErrorKind::InvalidSubcommand, [Some(ContextValue::String(word)), _]) => {
            let commands = job_of(&JOBS_OF_OTHER_GROUPS, word, &path).unwrap_or_else(|| {
                let within_group = guesses(parent, word, &path).into_iter();
                within_group.map(|command| format!("{path}{command}")).collect()
            });
            (format!("there is no command `troop {path}{word}`"), commands)
        }
        (ErrorKind::UnknownArgument, [_, Some(ContextValue::String(flag))])
            if !is_misspelled(parent, flag) =>
        {
            (
                format!("unexpected argument '{flag}' found"),
                Vec::from_iter(instead_of(parent, flag, &path)),
            )
        }
        _ => return usage,
    };
    if found.is_empty() {
        usage
    } else {
        with_hints(&usage, &problem, &found)
    }
}

fn with_hints(usage: &clap::Error, problem: &str, commands: &[String]) -> clap::Error {
    let lines = String::from_iter(commands.iter().map(|command| format!("  troop {command}\n")));
    clap::Error::raw(usage.kind(), format!("{problem}. You may want:\n{lines}"))
}

/// Returns whether a flag is so close to one that exists that clap's own suggestion is the better one.
fn is_misspelled(command: &Command, flag: &str) -> bool {
    let flag = flag.trim_start_matches('-');
    let is_close = |known: &str| {
        flag.len() > 2 && known.len().abs_diff(flag.len()) <= 1 && flag.get(..2) == known.get(..2)
    };
    command.get_arguments().filter_map(Arg::get_long).any(is_close)
}

/// Returns the command line that does what a user means by a flag that the command lacks.
fn instead_of(command: &Command, flag: &str, path: &str) -> Option<String> {
    if path == "config rollback " && flag.parse::<u64>().is_ok() {
        return Some(format!("{path}--to {flag}, or --only {flag}"));
    }
    let name = flag.strip_prefix('-')?.trim_start_matches('-').replace('-', "_");
    let has = |id: &str| command.get_arguments().any(|arg| arg.get_id() == id);
    let is_positional = command.get_positionals().any(|arg| arg.get_id() == &name);
    Some(match name.as_str() {
        "route" | "service" | "consumer" | "global" if path == "plugin add " => {
            format!("plugin enable PLUGIN {flag}")
        }
        "csv" | "json" | "yaml" if has("output") => format!("{path}--output {name}"),
        "o" | "format" if has("output") => format!("{path}--output FORMAT"),
        "service" if path == "route list " => "service show NAME".to_owned(),
        "path" | "host" | "method" if path == "route set " => format!("{path}... {name}s=VALUE"),
        "since" if path == "usage " => "usage --from DATE".to_owned(),
        "service" | "consumer" | "global" if path == "plugin exempt " => format!("{path}PLUGIN --route NAME"),
        _ if is_positional => format!("{path}{}", name.to_uppercase()),
        _ if has("fields") && name.len() > 1 => format!("{path}... {name}=VALUE"),
        _ => return None,
    })
}

fn job_of(jobs: &[(&str, &str, &[&str])], word: &str, path: &str) -> Option<Vec<String>> {
    let has = |words: &str| words.split(' ').any(|known| known == word);
    let (.., commands) = jobs
        .iter()
        .find(|(group, words, _)| *group == path && has(words))?;
    Some(commands.iter().map(|command| (*command).to_owned()).collect())
}

fn guesses(parent: &Command, word: &str, path: &str) -> Vec<String> {
    let (has, is_top) = (
        |words: &str| words.split(' ').any(|known| known == word),
        path.is_empty(),
    );
    if let Some(commands) = job_of(&JOBS, word, path) {
        return commands;
    }
    let verbs = VERBS
        .into_iter()
        .filter(|verbs| !is_top && has(verbs))
        .flat_map(|verbs| verbs.split(' '));
    let mut spellings = word.strip_suffix('s').into_iter().chain(verbs);
    if let Some(inner) = spellings.find_map(|name| parent.find_subcommand(name)) {
        return vec![inner.get_name().to_owned()];
    }
    let groups = parent
        .get_subcommands()
        .filter(|group| group.find_subcommand(word).is_some());
    groups
        .map(|group| format!("{} {word}", group.get_name()))
        .collect()
}
