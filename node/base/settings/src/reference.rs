//! The reference page of all settings, generated from the table.
//!
//! A test compares it with the page in the docs. `WRITE_REFERENCE=1 cargo test -p troop-settings` writes the
//! page anew (`./ci fix` does that).

use std::fmt::Write;

use crate::section::Section;
use crate::table::{Setting, table};

const HEAD: &str = "# Settings

Settings configure a single node. A value can come from five places, and later places in this list take precedence:

1. The built-in default applies if the setting is not given anywhere else.
2. The settings file has lines of the form `name = value`. `--conf` or `TROOP_CONF` overrides the default path, `/etc/troop/troop.conf`.
   `#` starts a comment, and `\\#` is a literal `#`.
3. `KONG_*` environment variables work for the settings that Kong also has.
4. `TROOP_*` environment variables use the setting's name in upper case, such as `TROOP_PROXY_LISTEN`.
5. Flags of `troop start` use the setting's name with dashes, such as `--proxy-listen`.

To read a setting from a file, append `_FILE` to the name of its `TROOP_*` environment variable. For example, `TROOP_TOKEN_FILE` is the path of a file that contains the value of
`TROOP_TOKEN`.

To read a setting from an environment variable of your choice, give the setting the value `{vault://env/NAME}`, where `NAME` is the variable.

Giving a setting an empty value, or the value `NONE`, selects its default. For secrets and for security settings such as `ssl_cert` or
`upstream_tls_verify`, an accidentally empty value could turn off encryption or authentication. A node therefore refuses to start in these cases:

* The file or vault reference that should supply a secret or a security setting yields an empty value.
* The `TROOP_*_FILE` variable of a secret or a security setting is set to an empty string instead of a path.
* An empty environment variable or flag overrides a value that a security setting has from another place, such as the settings file.
* An environment variable or flag gives an empty value to `encryption_key`, `cluster_secret`, `admin_auth`, `admin_ssl_client_ca`,
  `tracing_ca_cert`, `lua_plugin_upload` or an access key for backups. If the empty value is in the settings file instead, the node logs
  a warning and starts.

The settings file may be a `kong.conf`. The node ignores the Kong settings that troop lacks, and lists them in one warning. However, it
refuses to start if one of the ignored settings [may affect security](../kong/settings.md#directives-of-nginx).

An unknown name in troop's own settings file is an error. In a `kong.conf` it is an error only if it looks like a misspelled setting
or a security setting. A `TROOP_*` variable that looks like a misspelled setting is an error too. Other unknown
names and variables are ignored with a warning. `troop settings` prints the value of every setting and where that value comes from.

After you change a setting, restart the node, unless this page marks the setting as [reloaded](../operate/restart.md#reload-settings).
";

/// Returns the reference page of all settings as Markdown.
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    for section in Section::ALL {
        write!(page, "\n## {}\n", section.title()).expect("invariant: writing to a String cannot fail");
        for setting in table().iter().filter(|setting| setting.section == section) {
            page.push_str(&entry(setting));
        }
    }
    page
}

fn entry(setting: &Setting) -> String {
    let default = match setting.default {
        "" => "unset".to_owned(),
        default => format!("`{default}`"),
    };
    let kong = match setting.kong {
        Some(kong) => format!("\n* Name in Kong: `{kong}`"),
        None => String::new(),
    };
    let reloaded = if setting.is_reloaded {
        "\n* Reloaded without a restart"
    } else {
        ""
    };
    format!(
        "\n### `{}`\n\n{}\n\n* Value: {}\n* Default: {default}{kong}{reloaded}\n",
        setting.name,
        setting.description(),
        setting.syntax
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_page_matches_the_table() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/src/reference/settings.md"
        );
        if std::env::var_os("WRITE_REFERENCE").is_some() {
            std::fs::write(path, reference()).unwrap();
        }
        let page = std::fs::read_to_string(path).unwrap_or_default();
        assert!(page == reference(), "{path} is out of date; run ./ci fix");
    }

    #[test]
    fn every_setting_is_on_the_page() {
        let page = reference();
        for setting in table() {
            assert!(
                page.contains(&format!("### `{}`", setting.name)),
                "{}",
                setting.name
            );
        }
    }
}
