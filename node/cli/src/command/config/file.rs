//! Reads declarative files and folders of them, fills in environment variables, and validates them together.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use troop_declarative::{
    Dialect, Document, DocumentFile, FilesError, LoadedFiles, Loader, Outside,
    environment::{self, EnvironmentErrorKind},
    limits,
};
use troop_schema::{Registry, WriteContext};

use crate::args::DocumentArgs;
use crate::error::CommandError;

/// Files in one folder. A folder with more is probably the wrong one.
const FILES_MAX: usize = 10_000;
/// Nesting of folders.
const DEPTH_MAX: usize = 32;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// The texts of all files. They are read once, because standard input cannot be read again.
pub(super) struct Texts<'a> {
    args: &'a DocumentArgs,
    files: Vec<DocumentFile>,
    /// Variables that are not set. In the files, their names stand for the values.
    missing: Vec<String>,
}

impl<'a> Texts<'a> {
    pub(super) fn read(args: &'a DocumentArgs) -> Result<Self, CommandError> {
        let mut texts = Texts::read_raw(args)?;
        for file in &mut texts.files {
            let filled = environment::fill(&file.text, &variable);
            file.text = filled.map_err(|error| unusable(Path::new(&file.name), &error.to_string()))?;
        }
        Ok(texts)
    }

    /// Without all variables. The second result has a warning for each that is not set.
    pub(super) fn read_to_validate(args: &'a DocumentArgs) -> Result<(Self, Vec<String>), CommandError> {
        let mut texts = Texts::read_raw(args)?;
        let mut warnings = Vec::new();
        for file in &mut texts.files {
            let filled = environment::fill_known(&file.text, &variable);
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
        texts.missing.sort();
        texts.missing.dedup();
        Ok((texts, warnings))
    }

    fn read_raw(args: &'a DocumentArgs) -> Result<Self, CommandError> {
        let mut paths = Vec::new();
        for path in &args.paths {
            if !is_stdin(path) && path.is_dir() {
                paths.append(&mut files_in(path)?);
            } else {
                paths.push(path.clone());
            }
        }
        // All files together may be as large as one.
        let mut left = limits::DOCUMENT_MAX_BYTES;
        let mut files = Vec::with_capacity(paths.len());
        for path in paths {
            let file = read(&path, left).map_err(|error| unusable(&path, &error.to_string()))?;
            left = left.saturating_sub(file.text.len());
            files.push(file);
        }
        Ok(Texts {
            args,
            files,
            missing: Vec::new(),
        })
    }

    pub(super) fn load(
        &self,
        registry: &Registry,
        outside: Outside<'_>,
    ) -> Result<LoadedFiles, CommandError> {
        self.load_files(registry, outside).map_err(command_error)
    }

    /// Without a node. There is no document if it cannot be completed without missing variables; then the warnings say
    /// where.
    pub(super) fn validate(
        &self,
        registry: &Registry,
    ) -> Result<(Option<Document>, Vec<String>), CommandError> {
        match self.load_files(registry, Outside::Unknown) {
            Ok(LoadedFiles { document, warnings }) => Ok((Some(document), warnings)),
            Err(FilesError::Unknown(warnings)) => Ok((None, warnings)),
            Err(error) => Err(command_error(error)),
        }
    }

    fn load_files(&self, registry: &Registry, outside: Outside<'_>) -> Result<LoadedFiles, FilesError> {
        let loader = Loader::new(registry)
            .dialect(Dialect::Deck)
            .outside(outside)
            .select_tags(&self.args.select_tags)
            .unknown(&self.missing);
        with_context(|context| loader.load_files(&self.files, context))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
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

/// All files with a known extension, also in folders below, by name. Hidden ones are left out: Kubernetes
/// mounts the files of a ConfigMap a second time in a hidden folder.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let mut found = Vec::new();
    add_files(folder, DEPTH_MAX, &mut found).map_err(|error| unusable(folder, &error.to_string()))?;
    if found.is_empty() {
        return Err(unusable(folder, "the folder has no .yaml, .yml or .json file"));
    }
    found.sort();
    Ok(found)
}

fn add_files(folder: &Path, depth: usize, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        // A link to a folder is not followed: it may lead back to this one.
        if entry.file_type()?.is_dir() {
            if depth == 0 {
                return Err(io::Error::other(format!(
                    "folders are nested more than {DEPTH_MAX} levels deep"
                )));
            }
            add_files(&path, depth - 1, found)?;
        } else if has_extension(&path) && path.is_file() {
            if found.len() == FILES_MAX {
                return Err(io::Error::other(format!(
                    "the folder has more than {FILES_MAX} files"
                )));
            }
            found.push(path);
        }
    }
    Ok(())
}

fn has_extension(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    extension.is_some_and(|extension| EXTENSIONS.contains(&extension))
}

/// Reads one byte more than what is left of the limit, so that the loader can report the excess.
fn read(path: &Path, left: usize) -> io::Result<DocumentFile> {
    let mut text = String::new();
    let limit = left as u64 + 1;
    if is_stdin(path) {
        io::stdin().lock().take(limit).read_to_string(&mut text)?;
    } else {
        fs::File::open(path)?.take(limit).read_to_string(&mut text)?;
    }
    Ok(DocumentFile {
        name: path.display().to_string(),
        text,
    })
}

pub(super) fn unusable(path: &Path, reason: &str) -> CommandError {
    CommandError::File {
        path: path.display().to_string(),
        reason: reason.to_owned(),
    }
}

pub(super) fn with_context<R>(work: impl FnOnce(&mut WriteContext<'_>) -> R) -> R {
    let mut random = rand::random::<[u8; 16]>;
    work(&mut WriteContext::new(now_ms(), &mut random))
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_read_by_name_without_hidden_and_other_files() {
        let folder = std::env::temp_dir().join(format!("troop-cli-{}-folder", std::process::id()));
        for path in ["b.yml", "a/c.json", "..data/b.yml", ".hidden.yaml", "README.md"] {
            let path = folder.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        let found = files_in(&folder);
        let empty = files_in(&folder.join("..data/none"));
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(found.unwrap(), [folder.join("a/c.json"), folder.join("b.yml")]);
        assert!(empty.is_err());
    }
}
