//! Variables whose value is in a file: `TROOP_TOKEN_FILE` names a file with the value of `TROOP_TOKEN`. Docker and
//! Kubernetes provide secrets as files.

use crate::error::{SettingError, SettingOrigin};
use crate::names;
use crate::table::table;
use troop_text::{NotText, Syntax, UNDECODABLE};

/// Reads a file completely, as [`troop_text::decode`] returns it, or says why it cannot be read.
pub type ReadFile = fn(&str) -> Result<String, String>;

/// The names of the files in a directory, none if it does not exist, or why it cannot be read.
pub type ListFiles = fn(&str) -> Result<Vec<String>, String>;

const END: &str = "_FILE";

/// Keys are derived from these. They stay as they were saved, for [`troop_text::spellings`].
const KEY_TEXTS: [&str; 3] = ["cluster_secret", "encryption_key", "encryption_key_previous"];

/// Its loader cleans it. The hash of the text tells a node whether it has changed.
const DOCUMENT: &str = "declarative_config_string";

/// A variable of the environment.
#[derive(Debug)]
pub(crate) struct Variable {
    /// The variable that the value is for: without `_FILE`.
    pub(crate) name: String,
    pub(crate) value: String,
    /// The variable that was set.
    pub(crate) written_as: String,
}

/// The variables with this prefix, sorted by name, with the contents of files. Files are read for settings only.
pub(crate) fn variables(
    environment: &[(String, String)],
    prefix: &str,
    read: Option<ReadFile>,
    errors: &mut Vec<SettingError>,
) -> Vec<Variable> {
    let mut found = Vec::new();
    let is_set = |name: &str| {
        environment
            .iter()
            .any(|(other, value)| other == name && !value.is_empty())
    };
    for (variable, value) in environment.iter().filter(|(name, _)| name.starts_with(prefix)) {
        let named = variable.strip_suffix(END);
        let Some((name, index)) = named.and_then(|name| Some((name, names::of_any_variable(name)?))) else {
            if value.contains(char::REPLACEMENT_CHARACTER) && names::of_any_variable(variable).is_some() {
                errors.push(SettingError::NotText {
                    variable: variable.clone(),
                });
            }
            if value.is_empty() && is_set(&format!("{variable}{END}")) {
                continue;
            }
            let setting = names::of_any_variable(variable).map(|index| table()[index].name);
            let is_kept = setting.is_some_and(|name| name == DOCUMENT || KEY_TEXTS.contains(&name));
            found.push(Variable {
                name: variable.clone(),
                value: if is_kept {
                    value
                } else {
                    troop_text::without_bom(value)
                }
                .to_owned(),
                written_as: variable.clone(),
            });
            continue;
        };
        let setting = &table()[index];
        let empty = |what: String| SettingError::Empty {
            setting: setting.name,
            origin: SettingOrigin::Environment {
                variable: variable.clone(),
            },
            what,
        };
        if value.trim().is_empty() {
            // Kong: its image takes such a variable for unset.
            if setting.is_sensitive() && prefix != "KONG_" && !is_set(name) {
                errors.push(empty("the variable".to_owned()));
            }
            continue;
        }
        if is_set(name) {
            errors.push(SettingError::ValueAndFile {
                variable: name.to_owned(),
            });
            continue;
        }
        let text = read.map_or_else(|| Err("files are not read here".to_owned()), |read| read(value));
        match text.and_then(|text| value_of(setting.name, text).map_err(|error| error.to_string())) {
            Ok(text) if troop_text::without_bom(&text).trim().is_empty() && setting.is_sensitive() => {
                errors.push(empty(format!("the file {value}")));
            }
            Ok(text) => found.push(Variable {
                name: name.to_owned(),
                value: text.trim_end_matches(['\n', '\r']).to_owned(),
                written_as: variable.clone(),
            }),
            Err(reason) => errors.push(SettingError::ValueFile {
                variable: variable.clone(),
                path: value.clone(),
                reason,
            }),
        }
    }
    found.sort_by(|left, right| left.name.cmp(&right.name));
    found
}

/// The value of a setting in the text of a file.
fn value_of(setting: &str, text: String) -> Result<String, NotText> {
    if setting == DOCUMENT {
        return Ok(text);
    }
    if KEY_TEXTS.contains(&setting) {
        return match text.find(UNDECODABLE) {
            Some(at) => Err(NotText::undecodable(&text, at)),
            None => Ok(text),
        };
    }
    let syntax = if text.contains(crate::pem::BEGIN) {
        Syntax::Pem
    } else {
        Syntax::Plain
    };
    Ok(troop_text::clean(&text, syntax)?.into_owned())
}
