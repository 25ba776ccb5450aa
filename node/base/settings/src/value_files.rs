//! Variables whose value is in a file: `TROOP_TOKEN_FILE` names a file with the value of `TROOP_TOKEN`. Docker and
//! Kubernetes provide secrets as files.

use crate::error::{SettingError, SettingOrigin};
use crate::names;
use crate::table::table;
use troop_text::NotText;

/// A function that reads a whole file, or returns an error message.
pub type ReadFile = fn(&str) -> Result<Vec<u8>, String>;

/// A function that lists the file names in a directory, or returns an error message. A missing directory yields an
/// empty list.
pub type ListFiles = fn(&str) -> Result<Vec<String>, String>;

const END: &str = "_FILE";

/// The settings from which cryptographic keys are derived. Their text is not cleaned up, because
/// [`troop_text::spellings`] needs it exactly as it was saved.
const KEY_TEXTS: [&str; 3] = ["cluster_secret", "encryption_key", "encryption_key_previous"];

/// The setting with an inline declarative configuration. Its text is not cleaned up here, because its loader does that
/// and a node detects changes by the hash of the original text.
const DOCUMENT: &str = "declarative_config_string";

/// An environment variable, with its value read from a file if it was given as a `*_FILE` variable.
#[derive(Debug)]
pub(crate) struct Variable {
    /// The name of the variable, without any `_FILE` suffix.
    pub(crate) name: String,
    pub(crate) value: String,
    /// The name under which the variable was actually set, which may end in `_FILE`.
    pub(crate) written_as: String,
}

/// Returns the environment variables with this prefix, sorted by name. A `*_FILE` variable that belongs to a setting is
/// replaced by the contents of its file.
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
            let is_verbatim = setting.is_some_and(|name| name == DOCUMENT || KEY_TEXTS.contains(&name));
            found.push(Variable {
                name: variable.clone(),
                value: if is_verbatim {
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
            // Kong: its container image treats an empty `KONG_*_FILE` variable as unset.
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
        let bytes = read.map_or_else(|| Err("files are not read here".to_owned()), |read| read(value));
        match bytes.and_then(|bytes| value_of(setting.name, &bytes).map_err(|error| error.to_string())) {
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

/// Converts the contents of a `*_FILE` file into the value of `setting`, cleaning up the text where that is safe.
fn value_of(setting: &str, bytes: &[u8]) -> Result<String, NotText> {
    if setting == DOCUMENT || KEY_TEXTS.contains(&setting) {
        return Ok(troop_text::decode_verbatim(bytes)?.into_owned());
    }
    let text = troop_text::decode(bytes)?;
    if text.contains(crate::pem::BEGIN) {
        return Ok(troop_text::with_line_feeds(&text).into_owned());
    }
    Ok(text.into_owned())
}
