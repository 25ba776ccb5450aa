//! Finds the declarative files in folders. `config apply` deletes the entities of a file that is not read, so nothing
//! is left out silently: what is skipped is named, and what cannot be looked at is an error.
//!
//! Links are followed, and a file or folder that several paths lead to is read once.

use std::collections::HashSet;
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};

use super::messages::unusable;
use crate::error::CommandError;

/// Files in one folder. A folder with more is probably the wrong one.
const FILES_MAX: usize = 10_000;
/// The same for all its entries, also those that are skipped.
const ENTRIES_MAX: usize = 100_000;
/// Nesting of folders.
const DEPTH_MAX: usize = 32;

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Kubernetes keeps the files of a ConfigMap or Secret in `..TIME`, to which this link leads, and puts a link to each
/// of them beside it.
const MOUNTED_DATA: &str = "..data";

#[derive(Default)]
pub(super) struct Found {
    /// Those of a folder are in the order of their names.
    pub(super) files: Vec<PathBuf>,
    /// A warning for each path that is not read.
    pub(super) skipped: Vec<String>,
    /// Paths without links. Not inodes: some network file systems repeat their numbers.
    seen: HashSet<PathBuf>,
    entries: usize,
}

impl Found {
    /// Adds a path of the command line: a folder, or a file with any name.
    pub(super) fn add(&mut self, path: &Path) -> Result<(), CommandError> {
        let about = look_at(path)?;
        if !self.is_new(path) {
            return Ok(());
        }
        if !about.is_dir() {
            self.files.push(path.to_owned());
        } else if !self.add_folder(path, 0)? {
            let reason = "the folder has no .yaml, .yml or .json file";
            return Err(unusable(path, reason));
        }
        Ok(())
    }

    /// Returns whether there is a declarative file in or below it.
    fn add_folder(&mut self, folder: &Path, depth: usize) -> Result<bool, CommandError> {
        if depth > DEPTH_MAX {
            let reason = format!("folders are nested more than {DEPTH_MAX} levels deep");
            return Err(unusable(folder, &reason));
        }
        let paths = self.list(folder)?;
        if paths.is_empty() {
            // A volume that is not mounted, or a submodule that is not checked out.
            self.skip(folder, "the folder is empty");
        }
        let is_mount = folder.join(MOUNTED_DATA).is_symlink();
        let mut has_files = false;
        for path in paths {
            let name = path.file_name().unwrap_or_default().as_encoded_bytes();
            if !name.starts_with(b".") {
                has_files |= self.add_entry(folder, &path, depth)?;
            } else if !(is_mount && name.starts_with(b"..")) {
                self.skip(&path, "it is hidden");
            }
        }
        Ok(has_files)
    }

    fn add_entry(&mut self, folder: &Path, path: &Path, depth: usize) -> Result<bool, CommandError> {
        let about = look_at(path)?;
        if about.is_dir() {
            if path.is_symlink() && real(folder)?.starts_with(real(path)?) {
                self.skip(path, "the link leads to a folder that contains it");
                return Ok(false);
            }
            return Ok(!self.is_new(path) || self.add_folder(path, depth + 1)?);
        }
        if !has_extension(path) {
            self.skip(path, "its name does not end with .yaml, .yml or .json");
            return Ok(false);
        }
        if !about.is_file() {
            return Err(unusable(path, "it is no regular file"));
        }
        if self.files.len() == FILES_MAX {
            return Err(unusable(
                folder,
                &format!("there are more than {FILES_MAX} files"),
            ));
        }
        if self.is_new(path) {
            self.files.push(path.to_owned());
        }
        Ok(true)
    }

    fn list(&mut self, folder: &Path) -> Result<Vec<PathBuf>, CommandError> {
        let entries = fs::read_dir(folder).and_then(|entries| {
            let paths = entries.map(|entry| entry.map(|entry| entry.path()));
            paths.take(ENTRIES_MAX + 1).collect::<io::Result<Vec<_>>>()
        });
        let mut paths = entries.map_err(|error| unusable(folder, &error.to_string()))?;
        self.entries += paths.len();
        if self.entries > ENTRIES_MAX {
            let reason = format!("there are more than {ENTRIES_MAX} files and folders");
            return Err(unusable(folder, &reason));
        }
        paths.sort();
        Ok(paths)
    }

    fn is_new(&mut self, path: &Path) -> bool {
        // A pipe of the shell has no such path.
        let is_new = self.seen.insert(real(path).unwrap_or_else(|_| path.to_owned()));
        if !is_new {
            self.skip(path, "it is read by another path");
        }
        is_new
    }

    fn skip(&mut self, path: &Path, reason: &str) {
        self.skipped.push(format!("skipped {}: {reason}", path.display()));
    }
}

/// A broken link is an error whatever its name: it may stand for a folder.
fn look_at(path: &Path) -> Result<Metadata, CommandError> {
    fs::metadata(path).map_err(|error| match fs::read_link(path) {
        Ok(target) => unusable(
            path,
            &format!("the link to {} is broken: {error}", target.display()),
        ),
        Err(_) => unusable(path, &error.to_string()),
    })
}

fn real(path: &Path) -> Result<PathBuf, CommandError> {
    fs::canonicalize(path).map_err(|error| unusable(path, &error.to_string()))
}

fn has_extension(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    EXTENSIONS
        .iter()
        .any(|known| extension.eq_ignore_ascii_case(known))
}
