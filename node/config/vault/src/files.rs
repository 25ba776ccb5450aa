//! Reads files that contain secrets: the files of the `fs` vault, and the credential files with which other vaults log
//! in.
//!
//! Their paths come from the Admin API, whose clients must not get access to the node's keys and tokens. The node's
//! `FileRules` therefore restrict the paths, and are checked after all symbolic links have been resolved.

use crate::failure::{CALL_TIMEOUT, Failure, SECRET_MAX_BYTES};
use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::runtime::Handle;
use troop_runtime::DiskReads;

/// The limit on concurrent file reads. If a network file system hangs, at most this many threads hang with it.
const READS_MAX: usize = 4;

/// Files in these directories are never read, because they expose the node's memory, environment and open files.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/proc", "/sys"];

#[derive(Clone, Debug, Default)]
pub struct FileRules {
    /// The node's data directory. No file in it may be read.
    pub data_dir: Option<PathBuf>,
    /// If this list is not empty, only files in these directories may be read.
    pub directories: Vec<PathBuf>,
}

#[derive(Clone)]
pub(crate) struct Files {
    rules: Arc<FileRules>,
    reads: DiskReads,
}

impl Files {
    pub fn new(rules: FileRules, runtime: Handle) -> Self {
        Files {
            rules: Arc::new(rules),
            reads: DiskReads::new(runtime, READS_MAX, CALL_TIMEOUT),
        }
    }

    /// Returns the content of the file without trailing line breaks. The file must be inside `directory`.
    pub async fn read(&self, directory: &Path, name: &Path) -> Result<String, Failure> {
        let (rules, directory, path) = (
            Arc::clone(&self.rules),
            directory.to_owned(),
            directory.join(name),
        );
        let text = self.reads.run(move || read(&rules, &directory, &path)).await;
        text.map_err(|_| Failure::unavailable("the file system does not respond"))?
    }

    /// Reads a credential file for logging in to a vault. Any error makes that vault unavailable, because it returns no
    /// secret without a login.
    pub async fn read_credential(&self, field: &str, path: &str) -> Result<String, Failure> {
        let failed = |reason: &dyn std::fmt::Display| Failure::Unavailable(format!("{field}: {reason}"));
        let path = std::path::absolute(path).map_err(|error| failed(&error))?;
        let text = self.read(Path::new("/"), &path).await;
        Ok(text.map_err(|failure| failed(&failure))?.trim().to_owned())
    }
}

fn read(rules: &FileRules, directory: &Path, path: &Path) -> Result<String, Failure> {
    let refused = |reason: &str| Failure::Refused(format!("{} {reason}", path.display()));
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => Failure::NotFound(format!("there is no file {}", path.display())),
        _ => refused(&format!("cannot be read: {error}")),
    };
    let real = fs::canonicalize(path).map_err(failed)?;
    let is_in = |directory: &Path| fs::canonicalize(directory).is_ok_and(|root| real.starts_with(root));
    if !is_in(directory) {
        return Err(refused("leads out of the directory of the vault"));
    }
    let system = SYSTEM_DIRECTORIES.iter().map(Path::new);
    if system.chain(rules.data_dir.as_deref()).any(is_in) {
        return Err(refused(
            "is in the data directory, /proc or /sys, which vaults do not read",
        ));
    }
    if !rules.directories.is_empty() && !rules.directories.iter().any(|root| is_in(root)) {
        return Err(refused("is not in the setting vault_directories"));
    }
    // Only regular files are read, because opening a named pipe would block forever.
    match fs::metadata(&real).map_err(failed)? {
        found if found.is_dir() => {
            return Err(refused(
                "is a directory; for a file in it, end the reference with /",
            ));
        }
        found if !found.is_file() => return Err(refused("is not a regular file")),
        _ => {}
    }
    let bytes = troop_text::read_bytes(File::open(&real).map_err(failed)?, SECRET_MAX_BYTES as u64)
        .map_err(failed)?;
    let text = troop_text::decode(&bytes).map_err(|error| refused(&format!("is not text: {error}")))?;
    // A program that rewrites the file in place leaves it empty for a moment.
    if text.trim().is_empty() {
        return Err(refused("is empty"));
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::{fs::symlink, net::UnixListener};

    #[test]
    fn only_regular_files_within_the_directory_and_the_rules_are_read() {
        let home = tempfile::tempdir().unwrap();
        let at = |name: &str| home.path().join(name);
        for directory in ["vault/..data", "vault/node", "vault-2"] {
            fs::create_dir_all(at(directory)).unwrap();
            fs::write(at(directory).join("key"), "sesame\r\n").unwrap();
        }
        symlink("..data/key", at("vault/as-in-kubernetes")).unwrap();
        symlink("../vault-2/key", at("vault/outside")).unwrap();
        fs::write(at("vault/empty"), "\n").unwrap();
        fs::write(at("vault/large"), vec![b'x'; SECRET_MAX_BYTES + 1]).unwrap();
        let _socket = UnixListener::bind(at("vault/socket")).unwrap();
        let rules = FileRules {
            data_dir: Some(at("vault/node")),
            directories: vec![at("vault")],
        };
        let read = |directory: &str, name: &str| read(&rules, &at(directory), &at(directory).join(name));
        assert_eq!(read("vault", "as-in-kubernetes"), Ok("sesame".to_owned()));
        for (directory, name, reason) in [
            ("vault", "outside", "leads out of"),
            ("vault", "node/key", "is in the data directory"),
            ("vault-2", "key", "vault_directories"),
            ("vault", "..data", "is a directory"),
            ("vault", "socket", "not a regular file"),
            ("vault", "empty", "is empty"),
            ("vault", "large", "larger than 1 MiB"),
            ("vault", "none", "there is no file"),
        ] {
            let refused = read(directory, name).unwrap_err().to_string();
            assert!(refused.contains(reason), "{name}: {refused}");
        }
    }
}
