//! The declarative configuration that a node loads at start-up, from a file or from a string in the settings. It is in
//! Kong's or decK's format, without variable placeholders, and is validated against the plugins and the router flavor
//! in the settings. `kong config parse` validates in the same way.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use troop_declarative::{Dialect, Document, Format, LoadError, Loader, limits};
use troop_schema::{Registry, WriteContext};
use troop_settings::{Secret, Settings};

/// The dummy creation time for entities that are only validated. It is not 0, because 0 is not a valid timestamp.
const PLACEHOLDER_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub enum StartDocument {
    File(PathBuf),
    Text(Secret),
}

impl StartDocument {
    /// Returns the declarative configuration that the settings specify. If both a file and a string are set, the file
    /// wins.
    pub fn of(settings: &Settings) -> Option<Self> {
        let file = settings.declarative_config.clone().map(StartDocument::File);
        let text = settings.declarative_config_string.clone();
        file.or_else(|| text.map(StartDocument::Text))
    }

    /// Returns the file path or the name of the setting, for use in messages.
    pub fn name(&self) -> String {
        match self {
            StartDocument::File(path) => path.display().to_string(),
            StartDocument::Text(_) => "declarative_config_string".to_owned(),
        }
    }

    /// Returns the text of the declarative configuration.
    ///
    /// # Errors
    /// Fails if the file cannot be read as text.
    pub fn read(&self) -> io::Result<String> {
        let path = match self {
            StartDocument::Text(text) => return Ok(text.expose().to_owned()),
            StartDocument::File(path) => path,
        };
        let bytes = troop_text::read_bytes(File::open(path)?, limits::DOCUMENT_MAX_BYTES as u64)?;
        // The text is not cleaned up here, because the loader does that. Its hash is used to detect changes to the
        // file, and must match the hash that is stored.
        Ok(troop_text::decode_verbatim(&bytes)?.into_owned())
    }

    /// Parses and validates a text that [`StartDocument::read`] returned.
    ///
    /// # Errors
    /// Returns all errors in the text, with their line numbers.
    pub fn validate(text: &str, registry: &Registry) -> Result<Document, LoadError> {
        // Times and ids are only placeholders: the text is loaded again when it is applied.
        let mut next = 0_u128;
        let mut ids = || {
            next += 1;
            next.to_be_bytes()
        };
        let mut context = WriteContext::new(PLACEHOLDER_MS, &mut ids);
        Loader::new(registry)
            .dialect(Dialect::Detected)
            .lint(&troop_lint::of_document)
            .load_text(text, Format::Either, &mut context)
    }
}
