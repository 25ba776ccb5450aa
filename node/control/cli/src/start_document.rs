//! The declarative configuration that a node reads at its start: a file or a text in the settings. It is in Kong's
//! or decK's format, without placeholders, and is validated for the plugins and the router flavor in the settings.
//! `kong config parse` validates in the same way.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use troop_declarative::{Dialect, Document, Format, LoadError, Loader, limits};
use troop_schema::{Registry, WriteContext};
use troop_settings::{Secret, Settings};

/// Time of creation of records that are only validated; 0 is not a valid time.
const PLACEHOLDER_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub enum StartDocument {
    File(PathBuf),
    Text(Secret),
}

impl StartDocument {
    /// The one in the settings. The file counts if there are both.
    pub fn of(settings: &Settings) -> Option<Self> {
        let file = settings.declarative_config.clone().map(StartDocument::File);
        let text = settings.declarative_config_string.clone();
        file.or_else(|| text.map(StartDocument::Text))
    }

    /// For messages.
    pub fn name(&self) -> String {
        match self {
            StartDocument::File(path) => path.display().to_string(),
            StartDocument::Text(_) => "declarative_config_string".to_owned(),
        }
    }

    /// # Errors
    /// The file cannot be read.
    pub fn read(&self) -> io::Result<String> {
        let path = match self {
            StartDocument::Text(text) => return Ok(text.expose().to_owned()),
            StartDocument::File(path) => path,
        };
        let bytes = troop_text::read_bytes(File::open(path)?, limits::DOCUMENT_MAX_BYTES as u64)?;
        // The loader cleans it. Its hash tells whether the file has changed, also since an earlier release read it.
        Ok(troop_text::decode(&bytes).into_owned())
    }

    /// Loads a text that [`StartDocument::read`] returned.
    ///
    /// # Errors
    /// All errors of the text, with their lines.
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
            .lint(troop_lint::of_document)
            .load_text(text, Format::Either, &mut context)
    }
}
