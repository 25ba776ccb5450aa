//! How the binary is linked with LuaJIT, RocksDB and jemalloc, and which commit it names.

use std::env;
use std::path::Path;
use std::process::Command;

/// `git archive` replaces this with the commit, because of `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";

/// What the binary is made of, relative to this package. The console contains the manual.
const SOURCES: [&str; 7] = [
    ".",
    "../raft-store",
    "../proto",
    "../docs/book.toml",
    "../docs/src",
    "../Cargo.toml",
    "../Cargo.lock",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    export_lua_interface();
    place_hot_functions();
    refuse_unoptimised_rocksdb();
    note_missing_jemalloc();
    println!(
        "cargo::rustc-env=BUILT_FROM_COMMIT={}",
        commit().unwrap_or_default()
    );
}

/// Modules in C are not linked with a Lua library: they expect its functions in the process that loads them.
fn export_lua_interface() {
    if env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        for prefix in ["lua_", "luaL_", "luaJIT_"] {
            println!("cargo::rustc-link-arg-bins=-Wl,--export-dynamic-symbol={prefix}*");
        }
    }
}

/// The functions of a request would otherwise be spread over hundreds of pages. The list is that of the build of
/// `./ci install`, and needs the target's default linker, because gold and mold do not know `INSERT`.
fn place_hot_functions() {
    println!("cargo::rerun-if-changed=hot-functions.ld");
    let variable = |name| env::var(name).unwrap_or_default();
    let has_default_linker =
        variable("RUSTC_LINKER").is_empty() && variable("CARGO_ENCODED_RUSTFLAGS").is_empty();
    if variable("OPT_LEVEL") == "s" && variable("TARGET") == "x86_64-unknown-linux-gnu" && has_default_linker
    {
        println!(
            "cargo::rustc-link-arg-bins=-T{}/hot-functions.ld",
            variable("CARGO_MANIFEST_DIR")
        );
    }
}

/// Cargo's configuration names one archive for all profiles. That of `./ci setup --debug` would make a release build
/// slow without a sign.
fn refuse_unoptimised_rocksdb() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if is_release() && env::var("ROCKSDB_LIB_DIR").is_ok_and(|directory| directory.ends_with("-unoptimised"))
    {
        println!("cargo::error=RocksDB was compiled for debug builds only: run `./ci setup` first");
    }
}

/// `./ci demo` and `./ci test` name an empty archive in place of jemalloc until another command has compiled it.
fn note_missing_jemalloc() {
    println!("cargo::rerun-if-env-changed=JEMALLOC_OVERRIDE");
    println!("cargo::rustc-check-cfg=cfg(without_jemalloc)");
    if env::var("JEMALLOC_OVERRIDE").is_ok_and(|archive| archive.contains("/no-jemalloc/")) {
        println!("cargo::rustc-cfg=without_jemalloc");
        if is_release() {
            println!("cargo::error=jemalloc was left out for debug builds: run `./ci setup` first");
        }
    }
}

fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=TROOP_COMMIT");
    if let Some(given) = env::var("TROOP_COMMIT").ok().filter(|given| !given.is_empty()) {
        if !given.bytes().all(|byte| byte.is_ascii_graphic()) {
            println!(
                "cargo::error=TROOP_COMMIT must be one word, such as the output of `git rev-parse HEAD`"
            );
            return None;
        }
        return Some(given);
    }
    // Git would also find a repository that merely contains this tree.
    if !Path::new("../.git").exists() {
        return (!ARCHIVED_COMMIT.starts_with('$')).then(|| ARCHIVED_COMMIT.to_owned());
    }
    // A debug build names none, so that a commit recompiles nothing.
    if is_release() { checked_out_commit() } else { None }
}

fn checked_out_commit() -> Option<String> {
    let references = ["HEAD", "refs/heads", "reftable"].map(|name| git(&["rev-parse", "--git-path", name]));
    for path in references.iter().flatten().map(String::as_str).chain(SOURCES) {
        // To cargo, a missing file has always changed.
        if Path::new(path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let commit = git(&["rev-parse", "HEAD"])?;
    let status = [
        "--no-optional-locks",
        "status",
        "--porcelain",
        "--untracked-files=no",
        "--",
    ];
    let changes = git(&[&status[..], &SOURCES].concat())?;
    let suffix = if changes.is_empty() { "" } else { "-dirty" };
    Some(commit + suffix)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim_end().to_owned())
}

fn is_release() -> bool {
    env::var("PROFILE").is_ok_and(|profile| profile == "release")
}
