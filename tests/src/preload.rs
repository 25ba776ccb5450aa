//! Libraries that a test loads into a node with `LD_PRELOAD`. They are C because our crates forbid `unsafe`, and are
//! compiled with `cc`, which Rust needs for linking anyway.

use std::{fs, path::Path, process::Command};

/// Returns the path of the library.
#[track_caller]
pub fn compile(source: &str, directory: &Path) -> String {
    let path = |name| directory.join(name).display().to_string();
    let (file, library) = (path("preload.c"), path("preload.so"));
    fs::write(&file, source).expect("the source can be written");
    let arguments = ["-shared", "-fPIC", "-o", &library, &file, "-ldl"];
    let compiled = Command::new("cc").args(arguments).output().expect("cc runs");
    assert!(compiled.status.success(), "{compiled:?}");
    library
}
