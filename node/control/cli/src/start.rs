//! The arguments of `troop start`, with one flag per setting. Flags override the environment and the settings file.
//! Values are validated in `troop-settings` rather than here, so that an error has the same wording wherever the value
//! was set.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Args, FromArgMatches, value_parser};
use thiserror::Error;
use troop_schema::VaultReference;
use troop_settings::{ConfFile, InvalidSettings, Loaded, Setting, Sources, table};

use crate::starter::Starter;

/// The default settings file. It is read if it exists and neither `--conf` nor `TROOP_CONF` names a file.
const DEFAULT_FILE: &str = "/etc/troop/troop.conf";

/// The settings that the short help (`-h`) lists, each with a one-line description. They are the ones needed to set up
/// a first node or cluster.
const SHORT_HELP_SETTINGS: [(&str, &str); 10] = [
    ("proxy_listen", "Addresses for clients' requests"),
    ("admin_listen", "Addresses of the Admin API"),
    ("status_listen", "Addresses of the status API"),
    ("peer_listen", "Address for other nodes"),
    ("data_dir", "Directory of the node's data"),
    ("node_name", "Name of this node; default: the host name"),
    ("join", "Peer addresses of the cluster to join"),
    ("token", "Join token, as `troop token create` prints it"),
    ("declarative_config", "File with services, routes and plugins"),
    ("log_level", "debug, info, notice, warn or error"),
];

#[derive(Debug, Clone, Default, PartialEq)]
pub struct StartArgs {
    pub conf: Option<PathBuf>,
    /// Whether `conf` was passed to a `kong` command, and must therefore be parsed by Kong's rules.
    pub is_kong_conf: bool,
    /// The settings that were given as flags, as pairs of setting name and unparsed value.
    pub given: Vec<(&'static str, String)>,
    pub starter: Starter,
}

#[derive(Debug, Error)]
pub enum SettingsFailure {
    #[error("cannot read the settings file {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    InvalidSettings(#[from] InvalidSettings),
}

impl StartArgs {
    /// Loads the settings by merging the settings file, the environment and the flags.
    pub fn load(&self, environment: &[(String, String)]) -> Result<Loaded, SettingsFailure> {
        let file = self.read_file(environment)?;
        let file = file.as_ref().map(|(path, text)| ConfFile { path, text });
        Ok(troop_settings::load(&Sources {
            file,
            is_kong_conf: self.is_kong_conf,
            environment,
            read_file: Some(read_value),
            list_files: Some(list_files),
            read_vault: Some(read_vault),
            flags: &self.given,
        })?)
    }

    /// Converts these arguments back into command-line flags for a child process.
    pub(crate) fn flags(&self) -> Vec<OsString> {
        let conf = self.conf.iter().map(|path| {
            let mut flag = OsString::from("--conf=");
            flag.push(path);
            flag
        });
        let given = self.given.iter();
        let given = given.map(|(name, value)| format!("--{}={value}", name.replace('_', "-")).into());
        conf.chain(given).collect()
    }

    /// Whether the settings file can be read only once, as with `--conf <(COMMAND)`.
    pub fn reads_pipe(&self, environment: &[(String, String)]) -> bool {
        let found = self.named_file(environment).and_then(|path| path.metadata().ok());
        found.is_some_and(|found| found.file_type().is_fifo())
    }

    fn named_file(&self, environment: &[(String, String)]) -> Option<PathBuf> {
        let named = environment
            .iter()
            .find(|(name, value)| name == "TROOP_CONF" && !value.is_empty());
        self.conf
            .clone()
            .or_else(|| named.map(|(_, path)| PathBuf::from(path)))
    }

    fn read_file(
        &self,
        environment: &[(String, String)],
    ) -> Result<Option<(String, String)>, SettingsFailure> {
        match self.named_file(environment) {
            Some(path) => read(&path).map(Some),
            None if Path::new(DEFAULT_FILE).exists() => read(Path::new(DEFAULT_FILE)).map(Some),
            None => Ok(None),
        }
    }
}

/// Returns the process's environment. Variables that are not valid UTF-8 are omitted, unless their name starts with
/// `TROOP_` or `KONG_`. Those get replacement characters, so that the settings loader rejects them.
pub fn environment() -> Vec<(String, String)> {
    let variable = |(name, value): (OsString, OsString)| {
        let name = name.into_string().ok()?;
        let may_be_setting = name.starts_with("TROOP_") || name.starts_with("KONG_");
        (may_be_setting || value.to_str().is_some()).then(|| (name, value.to_string_lossy().into_owned()))
    };
    std::env::vars_os().filter_map(variable).collect()
}

/// Reads a file that holds the value of a setting, as named by a `*_FILE` environment variable.
fn read_value(path: &str) -> Result<Vec<u8>, String> {
    let bytes = File::open(path).and_then(|file| troop_text::read_bytes(file, troop_text::FILE_MAX_BYTES));
    bytes.map_err(|error| error.to_string())
}

fn list_files(directory: &str) -> Result<Vec<String>, String> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| error.to_string())?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names
        .collect::<io::Result<_>>()
        .map_err(|error| error.to_string())
}

/// Resolves a vault reference in a setting. Only the `env` vault is supported, because other vaults are stored
/// entities, which are not available until the node has started.
fn read_vault(
    reference: &str,
    prefix: Option<&str>,
    environment: &[(String, String)],
) -> Result<String, String> {
    let parsed = VaultReference::parse(reference);
    let parsed = parsed.ok_or("is no vault reference: write {vault://env/NAME}")?;
    if parsed.vault != "env" {
        return Err(format!(
            "settings can use the vault env only, not {}",
            parsed.vault
        ));
    }
    let looked_at = RefCell::default();
    let value = parsed.in_environment(prefix, &|name| {
        looked_at.replace(name.to_owned());
        let found = environment.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.clone())
    });
    value.ok_or_else(|| {
        format!(
            "has no value in the environment variable {}",
            looked_at.into_inner()
        )
    })
}

fn read(path: &Path) -> Result<(String, String), SettingsFailure> {
    let text = troop_text::read(path);
    let text = text.map_err(|source| SettingsFailure::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    Ok((path.display().to_string(), text))
}

impl Args for StartArgs {
    fn augment_args(command: clap::Command) -> clap::Command {
        let conf = Arg::new("conf")
            .long("conf")
            .short('c')
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf));
        let conf = conf.help("Settings file: lines of `name = value`").long_help(format!(
            "The settings file, which has one `name = value` per line. The default is the file that the environment \
             variable TROOP_CONF names, or else {DEFAULT_FILE} if it exists"
        ));
        command
            .arg(conf)
            .args(table().iter().map(flag))
            .after_help("Every setting is a flag; --help lists all of them.")
            .after_long_help("`troop settings` prints the value of every setting, and where it comes from.")
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

fn flag(setting: &'static Setting) -> Arg {
    let default = match setting.default {
        "" => String::new(),
        default => format!(" [default: {default}]"),
    };
    let description = without_links(&setting.description()) + &default;
    let arg = Arg::new(setting.name).long(setting.flag());
    let arg = match SHORT_HELP_SETTINGS.iter().find(|(name, _)| *name == setting.name) {
        Some((_, line)) => arg.help(format!("{line}{default}")).long_help(description),
        None => arg.help(description).hide_short_help(true),
    };
    let arg = arg.value_name("VALUE").help_heading(setting.section.title());
    match setting.name {
        "node_name" => arg.alias("name"),
        _ if setting.is_switch() => arg.num_args(0..=1).default_missing_value("on"),
        _ => arg,
    }
}

/// Replaces Markdown links with their text. The links are useful on the reference page, but not in a terminal.
fn without_links(markdown: &str) -> String {
    let mut text = String::with_capacity(markdown.len());
    let mut rest = markdown;
    while let Some((before, (words, after))) = next_link(rest) {
        text.push_str(before);
        text.push_str(words);
        rest = after;
    }
    text + rest
}

/// Finds the next Markdown link, `[words](target)`. Returns the text before it, the link's words and the text after it.
fn next_link(markdown: &str) -> Option<(&str, (&str, &str))> {
    let (head, target) = markdown.split_once("](")?;
    let (before, words) = head.rsplit_once('[')?;
    let (_, after) = target.split_once(')')?;
    Some((before, (words, after)))
}

impl FromArgMatches for StartArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = StartArgs::default();
        args.update_from_arg_matches(matches)?;
        Ok(args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.conf = matches.get_one::<PathBuf>("conf").cloned();
        let given =
            |setting: &Setting| Some((setting.name, matches.get_one::<String>(setting.name)?.clone()));
        self.given = table().iter().filter_map(given).collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        start: StartArgs,
    }

    fn parse(args: &[&str]) -> StartArgs {
        Only::try_parse_from(["troop"].iter().chain(args)).unwrap().start
    }

    #[test]
    fn every_setting_is_a_flag() {
        for setting in table() {
            let args = parse(&[&format!("--{}", setting.flag()), "x"]);
            assert_eq!(args.given, [(setting.name, "x".to_owned())]);
        }
    }

    #[test]
    fn the_flags_of_arguments_give_the_same_arguments() {
        let args = parse(&["-c", "a b", "--insecure-admin", "--name=-x=1", "--join", ""]);
        let flags = [OsString::from("troop")].into_iter().chain(args.flags());
        assert_eq!(Only::try_parse_from(flags).unwrap().start, args);
    }

    #[test]
    fn help_shows_the_text_of_links_without_targets() {
        assert_eq!(
            without_links("see [a b](../c.md#d), [e](f); x[1] and (g)"),
            "see a b, e; x[1] and (g)"
        );
        for setting in table() {
            let help = without_links(&setting.description());
            assert!(!help.contains("]("), "{help}");
        }
    }

    #[test]
    fn a_switch_needs_no_value_and_the_name_has_a_short_form() {
        let args = parse(&["--insecure-admin", "--name", "blue"]);
        assert_eq!(
            args.given,
            [
                ("insecure_admin", "on".to_owned()),
                ("node_name", "blue".to_owned())
            ]
        );
    }

    #[test]
    fn a_vault_reference_is_a_variable_of_the_environment() {
        let environment = [("MY_NAME".to_owned(), "blue".to_owned())];
        let read = |reference| read_vault(reference, None, &environment);
        assert_eq!(read("{vault://env/my-name}").as_deref(), Ok("blue"));
        let with_prefix = read_vault("{vault://env/name}", Some("my_"), &environment);
        assert_eq!(with_prefix.as_deref(), Ok("blue"));
        for (reference, reason) in [
            ("{vault://env/other}", "in the environment variable OTHER"),
            ("{vault://env/my-name/member}", "variable MY_NAME"),
            ("{vault://shop/my-name}", "the vault env only, not shop"),
            ("{vault://env/my-name", "write {vault://env/NAME}"),
        ] {
            let refused = read(reference).unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
        let conf = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(conf.path(), "node_name = {vault://env/my-name}").unwrap();
        let args = parse(&["--conf", &conf.path().display().to_string()]);
        let loaded = args.load(&environment).unwrap();
        assert_eq!(loaded.settings.node_name.as_deref(), Some("blue"));
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let args = parse(&["--conf", "/no/such/troop.conf"]);
        let reason = args.load(&[]).unwrap_err();
        assert!(
            reason
                .to_string()
                .starts_with("cannot read the settings file /no/such/troop.conf")
        );
    }

    #[test]
    fn a_directory_instead_of_a_file_is_explained() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display().to_string();
        let variable = [("TROOP_TOKEN_FILE".to_owned(), path.clone())];
        for refused in [parse(&["--conf", &path]).load(&[]), parse(&[]).load(&variable)] {
            let reason = refused.unwrap_err().to_string();
            assert!(reason.contains("it is a directory; Docker makes one"), "{reason}");
        }
    }

    #[test]
    fn the_environment_may_name_the_file_and_the_flag_wins() {
        let environment = [("TROOP_CONF".to_owned(), "/no/such/a.conf".to_owned())];
        assert!(
            parse(&[])
                .load(&environment)
                .unwrap_err()
                .to_string()
                .contains("a.conf")
        );
        let reason = parse(&["-c", "/no/such/b.conf"]).load(&environment).unwrap_err();
        assert!(reason.to_string().contains("b.conf"));
    }
}
