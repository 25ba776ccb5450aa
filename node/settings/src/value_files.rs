//! Variables whose value is in a file: `TROOP_TOKEN_FILE` names a file with the value of `TROOP_TOKEN`. Docker and
//! Kubernetes provide secrets as files.

use crate::error::SettingError;
use crate::names;

/// Reads a file completely, or says why it cannot be read.
pub type ReadFile = fn(&str) -> Result<String, String>;

/// The names of the files in a directory, none if it does not exist, or why it cannot be read.
pub type ListFiles = fn(&str) -> Result<Vec<String>, String>;

const END: &str = "_FILE";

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
    for (variable, value) in environment.iter().filter(|(name, _)| name.starts_with(prefix)) {
        let named = variable.strip_suffix(END).filter(|name| names::is_variable(name));
        let Some(name) = named else {
            found.push(Variable {
                name: variable.clone(),
                value: value.clone(),
                written_as: variable.clone(),
            });
            continue;
        };
        if value.is_empty() {
            continue;
        }
        let has_value = |(other, value): &(String, String)| other == name && !value.is_empty();
        if environment.iter().any(has_value) {
            errors.push(SettingError::ValueAndFile {
                variable: name.to_owned(),
            });
            continue;
        }
        match read.map_or_else(|| Err("files are not read here".to_owned()), |read| read(value)) {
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
