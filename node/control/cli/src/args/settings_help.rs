//! Several commands accept every setting as a flag, so that they can be called with the same flags as `troop start`. Their help
//! lists only the settings that matter to them.

use clap::Command;

/// Each command, with the beginnings of the names of its settings.
const SETTINGS: [(&str, &str); 7] = [
    ("settings", ""),
    (
        "recover",
        "data_dir node_name peer_listen peer_advertise encryption_key",
    ),
    (
        "snapshot restore",
        "data_dir node_name peer_listen peer_advertise encryption_key backup_target backup_s3",
    ),
    ("snapshot salvage", "data_dir encryption_key"),
    ("snapshot list", "backup_target backup_s3"),
    ("snapshot fetch", "backup_target backup_s3"),
    (
        "plugin check",
        "lua_package lua_unsafe_native_code lua_shared_dicts",
    ),
];

const OTHERS: &str = "Every setting is accepted as a flag; `troop start --help` lists all of them.";

pub(crate) fn with_fitting_settings(cli: Command) -> Command {
    SETTINGS
        .iter()
        .fold(cli, |cli, (path, shown)| fitted(cli, path, shown))
}

fn fitted(command: Command, path: &str, shown: &str) -> Command {
    if !path.is_empty() {
        let (name, rest) = path.split_once(' ').unwrap_or((path, ""));
        return command.mut_subcommands(|inner| match inner.get_name() == name {
            true => fitted(inner, rest, shown),
            false => inner,
        });
    }
    let command = command.mut_args(|arg| {
        let name = arg.get_id().as_str();
        let is_setting = troop_settings::table().iter().any(|setting| setting.name == name);
        match (
            is_setting,
            shown.split_whitespace().any(|start| name.starts_with(start)),
        ) {
            (true, true) => arg.hide_short_help(false),
            (true, false) => arg.hide(true),
            (false, _) => arg,
        }
    });
    command.after_help(OTHERS).after_long_help(OTHERS)
}
