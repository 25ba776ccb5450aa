//! What releases offered and stored, as recorded in `tests/released/COMMIT/`.
//!
//! Each `NAME.tar.gz` is a data directory that the release wrote, `NAME.snapshot` its snapshot, and `NAME.json` what both
//! hold ([`data`]). These files never change. The latest release also has `interface.txt`, with one line for each thing
//! that programs may rely on ([`interface`]). `examples/record_release.rs` records a new release.

pub mod data;
pub mod interface;
pub mod ledger;
pub mod level_4;
pub mod level_5;
pub mod level_6;
pub mod level_7;
pub mod level_8;
pub mod level_9;
pub mod plugin_api;
pub mod trusted_time;
pub mod voter_change;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// The root of this source tree.
pub fn source_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The folder of a release, which is named by its commit.
pub fn folder(commit: &str) -> PathBuf {
    source_root().join("tests/released").join(commit)
}

/// The folders of all releases.
pub fn folders() -> Vec<PathBuf> {
    let mut folders = files_in(&folder(""));
    folders.retain(|path| path.is_dir());
    assert!(!folders.is_empty(), "no release is recorded");
    folders
}

/// The entries of a directory, sorted.
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

/// The file with the commit of the latest release.
pub fn latest_file() -> PathBuf {
    folder("").join("latest")
}

/// The binary of the latest release, in the directory that `TROOP_RELEASES` names. It is for tests that are marked "needs
/// the latest release".
pub fn latest_binary() -> PathBuf {
    let commit = read(&latest_file());
    let usual = || Path::new(&env::var_os("HOME").unwrap_or_default()).join(".cache/troop/releases");
    let directory = env::var_os("TROOP_RELEASES").map_or_else(usual, PathBuf::from);
    let path = directory.join(format!("troop-{}", commit.trim()));
    fs::canonicalize(&path).unwrap_or_else(|error| {
        panic!(
            "{}: {error}; `./ci test --before-release` builds it",
            path.display()
        )
    })
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
