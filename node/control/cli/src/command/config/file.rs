//! Reads declarative files and folders of them, fills in environment variables, and validates them together.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

use troop_declarative::{
    Dialect, Document, DocumentFile, FilesError, Lint, LoadedFiles, Loader, Outside,
    environment::{self, EnvironmentErrorKind},
    limits,
};
use troop_schema::{MessageMask, Registry, WriteContext, names_a_secret};
use troop_stdx::clock::now_ms;

use super::folder::Found;
use super::messages::{unusable, warn};
use super::secrets_file::{self, SecretsFile};
use crate::args::DocumentArgs;
use crate::error::CommandError;
use crate::progress::Ticker;

/// The contents of all declarative files. They are read only once, because standard input cannot be read again.
pub(super) struct Texts<'a> {
    args: &'a DocumentArgs,
    files: Vec<DocumentFile>,
    /// The environment variables that the files refer to but that are not set. In the file texts, each variable's name
    /// is substituted for its value.
    missing: Vec<String>,
    secrets_file: SecretsFile,
    /// The substituted values to mask in messages: those from the secrets file, and those of variables whose name
    /// suggests a secret. The schema alone cannot identify them, because a value with YAML syntax in it can end up
    /// outside its secret field.
    secrets: RefCell<BTreeSet<String>>,
}

impl<'a> Texts<'a> {
    pub(super) fn read(args: &'a DocumentArgs, errors: &mut dyn Write) -> Result<Self, CommandError> {
        let mut texts = Texts::read_raw(args, errors)?;
        let mut files = std::mem::take(&mut texts.files);
        for file in &mut files {
            let filled = environment::fill(&file.text, &|name| texts.variable(name));
            file.text = filled.map_err(|error| {
                let hint = match error.kind {
                    EnvironmentErrorKind::Missing(_) => {
                        "; set it, or pass a file that has it with --secrets-file"
                    }
                    _ => "",
                };
                unusable(Path::new(&file.name), &format!("{error}{hint}"))
            })?;
        }
        texts.files = files;
        Ok(texts)
    }

    /// Reads the files like `read`, but tolerates unset environment variables. Also returns a warning for each unset
    /// variable.
    pub(super) fn read_to_validate(
        args: &'a DocumentArgs,
        errors: &mut dyn Write,
    ) -> Result<(Self, Vec<String>), CommandError> {
        let mut texts = Texts::read_raw(args, errors)?;
        let (mut files, mut warnings) = (std::mem::take(&mut texts.files), Vec::new());
        for file in &mut files {
            let filled = environment::fill_known(&file.text, &|name| texts.variable(name));
            let (text, missing) =
                filled.map_err(|error| unusable(Path::new(&file.name), &error.to_string()))?;
            file.text = text;
            for error in missing {
                warnings.push(format!("{}: {error}", file.name));
                if let EnvironmentErrorKind::Missing(name) = error.kind {
                    texts.missing.push(name);
                }
            }
        }
        texts.files = files;
        texts.missing.sort();
        texts.missing.dedup();
        Ok((texts, warnings))
    }

    fn read_raw(args: &'a DocumentArgs, errors: &mut dyn Write) -> Result<Self, CommandError> {
        let mut found = Found::default();
        let added = args.paths.iter().try_for_each(|path| {
            if is_stdin(path) {
                found.files.push(path.clone());
                return Ok(());
            }
            found.add(path)
        });
        // The warnings about skipped paths are printed even if an error follows, because they may explain it.
        warn(&found.skipped, errors)?;
        added?;
        let paths = found.files;
        // The size limit for one document applies to the total size of all files.
        let mut left = limits::DOCUMENT_MAX_BYTES;
        let mut files = Vec::with_capacity(paths.len());
        for path in paths {
            let file = read(&path, left).map_err(|error| unusable(&path, &error.to_string()))?;
            left = left.saturating_sub(file.text.len());
            files.push(file);
        }
        let secrets_file = args.secrets_file.as_deref().map(secrets_file::read).transpose()?;
        Ok(Texts {
            args,
            files,
            missing: Vec::new(),
            secrets_file: secrets_file.unwrap_or_default(),
            secrets: RefCell::default(),
        })
    }

    /// Looks a variable up in the environment, and then in the secrets file.
    fn variable(&self, name: &str) -> Option<String> {
        let in_file = self.secrets_file.values.get(name);
        let value = std::env::var(name).ok().or_else(|| in_file.cloned())?;
        if in_file.is_some() || names_a_secret(name) {
            self.secrets.borrow_mut().insert(value.clone());
        }
        Some(value)
    }

    pub(super) fn load(
        &self,
        registry: &Registry,
        outside: Outside<'_>,
        is_partial: bool,
        lint: Lint<'_>,
    ) -> Result<LoadedFiles, CommandError> {
        let loaded = self
            .load_files(registry, outside, is_partial, lint)
            .map_err(command_error)?;
        self.check(&loaded.warnings)?;
        let document = loaded.document.adopting(self.args.adopt);
        Ok(LoadedFiles { document, ..loaded })
    }

    /// Returns whether the files may have select tags, and manage nothing outside them. It does not parse them.
    pub(super) fn may_select(&self) -> bool {
        let mentions_tags =
            |file: &DocumentFile| file.text.contains("select_tags") || file.text.contains("_workspace");
        !self.args.adopt && (!self.args.select_tags.is_empty() || self.files.iter().any(mentions_tags))
    }

    /// Loads the files without the lint, and leaves references to other entities unresolved.
    pub(super) fn load_alone(&self, registry: &Registry) -> Result<Document, CommandError> {
        let loaded = self.load_with(Loader::new(registry).outside(Outside::Unknown).partial(true));
        Ok(loaded.map_err(command_error)?.document)
    }

    /// Validates the files without contacting a node, and returns the document and the warnings. The document is `None`
    /// if it depends on unset variables, and the warnings then say where.
    pub(super) fn validate(
        &self,
        registry: &Registry,
    ) -> Result<(Option<Document>, Vec<String>), CommandError> {
        let (document, warnings) =
            match self.load_files(registry, Outside::Unknown, false, &troop_lint::of_document) {
                Ok(loaded) => (Some(loaded.document), loaded.warnings),
                Err(FilesError::Unknown(warnings)) => (None, warnings),
                Err(error) => return Err(command_error(error)),
            };
        self.check(&warnings)?;
        Ok((document, warnings))
    }

    fn check(&self, warnings: &[String]) -> Result<(), CommandError> {
        let mut warnings = warnings.to_vec();
        // `--accept-warning` is ignored if the list was truncated, because the dropped warnings may have other codes.
        if warnings.len() < troop_declarative::limits::WARNINGS_MAX {
            for code in &self.args.accept_warning {
                warnings.retain(|line| !line.contains(&code.explain("")));
            }
        }
        if warnings.is_empty() || !self.args.fail_on_warnings {
            return Ok(());
        }
        let lines = warnings.iter().map(|line| troop_stdx::escaped(line).into_owned());
        Err(CommandError::Warnings(lines.collect()))
    }

    fn load_files(
        &self,
        registry: &Registry,
        outside: Outside<'_>,
        is_partial: bool,
        lint: Lint<'_>,
    ) -> Result<LoadedFiles, FilesError> {
        self.load_with(
            Loader::new(registry)
                .outside(outside)
                .partial(is_partial)
                .lint(lint),
        )
    }

    fn load_with(&self, loader: Loader<'_>) -> Result<LoadedFiles, FilesError> {
        let _progress = Ticker::start("checking the files");
        let loader = loader
            .dialect(Dialect::Deck)
            .select_tags(&self.args.select_tags)
            .unknown(&self.missing);
        let mut loaded = with_context(|context| loader.load_files(&self.files, context));
        match &mut loaded {
            Ok(LoadedFiles { warnings, .. }) | Err(FilesError::Unknown(warnings)) => {
                self.mask(warnings);
                warnings.extend_from_slice(&self.secrets_file.warnings);
            }
            Err(FilesError::Invalid(errors)) => self.mask(errors),
            Err(_) => {}
        }
        loaded
    }

    fn mask(&self, lines: &mut [String]) {
        if !lines.is_empty() {
            let mask =
                MessageMask::new(self.secrets.borrow().iter().map(String::as_str)).without_plain_words();
            lines.iter_mut().for_each(|line| *line = mask.apply(line));
        }
    }
}

fn command_error(error: FilesError) -> CommandError {
    match error {
        FilesError::Unreadable { file, error } => unusable(Path::new(&file), &error.to_string()),
        error => CommandError::Invalid(error),
    }
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Reads one file, or standard input for `-`. `left` is the number of bytes that remain of the size limit. A larger
/// file is refused here rather than truncated, because the loader might accept a truncated text after variable
/// substitution.
pub(super) fn read(path: &Path, left: usize) -> io::Result<DocumentFile> {
    let input: Box<dyn Read> = match is_stdin(path) {
        true => Box::new(io::stdin().lock()),
        false => Box::new(fs::File::open(path)?),
    };
    let bytes = troop_text::read_bytes(input, left as u64).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => io::Error::other(format!(
            "the files have more than {} bytes, which is the limit",
            limits::DOCUMENT_MAX_BYTES
        )),
        _ => error,
    })?;
    let text = troop_text::decode_lines(&bytes)?.into_owned();
    if text.trim().is_empty() {
        return Err(io::Error::other(
            "the file is empty; one without entities has the line `_format_version: \"3.0\"`",
        ));
    }
    Ok(DocumentFile {
        name: path.display().to_string(),
        text,
    })
}

pub(super) fn with_context<R>(work: impl FnOnce(&mut WriteContext<'_>) -> R) -> R {
    let mut random = rand::random::<[u8; 16]>;
    work(&mut WriteContext::new(now_ms(), &mut random))
}
