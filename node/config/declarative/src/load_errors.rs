//! Errors of a document, in three forms.
//!
//! Kong's error object contains them in the shape of the document ([`LoadErrors::fields`]) and as one line of
//! Lua ([`LoadErrors::message`]); on request also by entity ([`crate::FlatError`]).
//! [`LoadError::lines`] lists each error with its path and line, for the author of the file.
//!
//! Kong lists duplicates and dangling references by collection and not by place, so their paths are stored
//! separately.

use crate::{
    diagnostic::{self, Diagnostic},
    enterprise,
    flatten::FlatError,
    limits::DIAGNOSTICS_MAX,
    lua,
    path::Path,
    text::ReadError,
};
use serde_json::{Value, json};
use std::fmt;
use thiserror::Error;
use troop_schema::{ENTITY, Entity, FieldError, FieldErrors, Record, Registry, unknown_plugin_in};

/// Kong: the number of this sort of error.
const CODE: u64 = 14;

#[derive(Debug, Error, PartialEq)]
pub enum LoadError {
    /// The text cannot be parsed.
    #[error("failed parsing declarative configuration: {0}")]
    Unreadable(#[from] ReadError),
    /// The document is invalid.
    #[error("{0}")]
    Invalid(LoadErrors),
}

impl LoadError {
    /// Kong's error object. `flatten` adds the errors by entity and leaves in `fields` those without an
    /// entity.
    pub fn to_json(&self, flatten: bool) -> Value {
        match self {
            LoadError::Unreadable(_) => {
                let errors = FieldErrors::of("error", self.to_string());
                error_object(&errors, flatten.then_some(&[]))
            }
            LoadError::Invalid(load_errors) if flatten => {
                error_object(&load_errors.rest, Some(&load_errors.flat))
            }
            LoadError::Invalid(load_errors) => error_object(&load_errors.errors, None),
        }
    }

    /// The same error for a reader who does not see secrets. No message has a secret, but the errors by entity repeat
    /// each entity as it was sent.
    pub fn without_secrets(&self, registry: &Registry) -> LoadError {
        match self {
            LoadError::Unreadable(error) => LoadError::Unreadable(error.clone()),
            LoadError::Invalid(load_errors) => {
                let mut masked = load_errors.clone();
                masked
                    .flat
                    .iter_mut()
                    .for_each(|flat| flat.mask_secrets(registry));
                LoadError::Invalid(masked)
            }
        }
    }

    /// All errors as text for people: one line, or a line for each.
    pub fn report(&self) -> String {
        match self {
            LoadError::Unreadable(error) => troop_stdx::escaped(&error.to_string()).into_owned(),
            LoadError::Invalid(_) => {
                let lines = self.lines();
                format!("{} error(s)\n  {}", lines.len(), lines.join("\n  "))
            }
        }
    }

    /// The errors with their paths; `None` if the text could not be parsed.
    pub(crate) fn diagnostics(&self) -> Option<&[Diagnostic]> {
        match self {
            LoadError::Unreadable(_) => None,
            LoadError::Invalid(load_errors) => Some(&load_errors.diagnostics),
        }
    }

    /// One line per error: path, message, position.
    pub fn lines(&self) -> Vec<String> {
        match self {
            LoadError::Unreadable(error) => vec![error.to_string()],
            LoadError::Invalid(load_errors) => load_errors
                .diagnostics
                .iter()
                .map(Diagnostic::to_string)
                .collect(),
        }
    }
}

fn error_object(errors: &FieldErrors, flat: Option<&[FlatError]>) -> Value {
    let mut object = json!({
        "code": CODE,
        "name": "invalid declarative configuration",
        "message": message(errors),
        "fields": errors.to_json(),
    });
    if let Some(flat) = flat {
        object["flattened_errors"] = match flat {
            [] => json!({}), // Kong: an empty table is an object
            flat => flat.iter().map(FlatError::to_json).collect(),
        };
    }
    object
}

fn message(errors: &FieldErrors) -> String {
    format!("declarative config is invalid: {}", lua::table(errors))
}

/// All errors of a document.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadErrors {
    errors: FieldErrors,
    /// Errors without an entity.
    rest: FieldErrors,
    flat: Vec<FlatError>,
    /// At most [`DIAGNOSTICS_MAX`].
    pub(crate) diagnostics: Vec<Diagnostic>,
}

impl fmt::Display for LoadErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message())
    }
}

impl LoadErrors {
    /// Errors in the shape of the document.
    pub fn fields(&self) -> Value {
        self.errors.to_json()
    }

    /// Errors on one line.
    pub fn message(&self) -> String {
        message(&self.errors)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Adds errors of the document itself.
    pub(crate) fn add_document(&mut self, errors: FieldErrors) {
        for (name, field_error) in errors.iter() {
            self.locate(field_error, &Path::root().key(name));
            self.rest.set(name, field_error.clone());
            self.errors.set(name, field_error.clone());
        }
    }

    /// Adds the errors of one record, by entity and path. Their shape follows by
    /// [`LoadErrors::add_collection`].
    pub(crate) fn add_record(&mut self, entity: &Entity, path: &Path, given: Record, errors: &FieldErrors) {
        self.locate(&FieldError::Fields(errors.clone()), path);
        self.flat.extend(FlatError::all_of(entity, given, errors.clone()));
    }

    /// Adds the errors of a collection in its shape.
    pub(crate) fn add_collection(&mut self, name: &str, field_error: FieldError) {
        self.errors.set(name, field_error);
    }

    /// Adds the errors of a collection that belong to no entity.
    pub(crate) fn add_without_entity(&mut self, name: &str, field_error: FieldError) {
        self.rest.set(name, field_error);
    }

    /// Adds the path of an error.
    pub(crate) fn add_path(&mut self, path: &Path, text: &str) {
        diagnostic::add(&mut self.diagnostics, DIAGNOSTICS_MAX, path, None, text);
    }

    /// Says what to use instead of unknown plugins and collections. Only in the lines for people: Kong's forms stay as they are.
    pub(crate) fn add_hints(&mut self, registry: &Registry) {
        for diagnostic in &mut self.diagnostics {
            let name = unknown_plugin_in(&diagnostic.text);
            let for_plugin = name.and_then(|name| registry.plugin_hint(&name.to_lowercase()));
            if let Some(hint) = for_plugin
                .as_deref()
                .or_else(|| enterprise::hint(&diagnostic.path))
                .or_else(|| crate::empty_config::hint(&diagnostic.path.to_string(), &diagnostic.text))
            {
                diagnostic.text = format!("{}; {hint}", diagnostic.text);
            }
        }
    }

    fn locate(&mut self, field_error: &FieldError, path: &Path) {
        match field_error {
            FieldError::Text(text) => {
                diagnostic::add(&mut self.diagnostics, DIAGNOSTICS_MAX, path, None, text)
            }
            FieldError::List(list) => {
                for (at, inner) in list.iter().enumerate() {
                    if let Some(inner) = inner {
                        self.locate(inner, &path.index(at));
                    }
                }
            }
            FieldError::Fields(inner) => {
                for (name, inner) in inner.iter() {
                    if name == ENTITY {
                        self.locate_entity_errors(inner, path);
                    } else {
                        self.locate(inner, &path.key(name));
                    }
                }
            }
        }
    }

    /// Errors about several fields are reported for the record.
    fn locate_entity_errors(&mut self, errors: &FieldError, path: &Path) {
        match errors {
            FieldError::List(list) => list.iter().flatten().for_each(|error| self.locate(error, path)),
            error => self.locate(error, path),
        }
    }
}
