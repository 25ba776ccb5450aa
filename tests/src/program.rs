//! Finds the program under test and runs its commands.
//!
//! `TROOP_BIN` names the program; otherwise it is next to the test binaries. Cargo does not know that these
//! tests run it, so it may be missing or older than its sources. Then it is built first.

use crate::deadline::try_within;
use serde_json::Value;
use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::OnceLock,
    time::Duration,
};

/// A command that takes longer counts as hanging. The program's own default timeout is a minute.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(240);

/// Path of the program. Builds it if necessary.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(find)
}

fn find() -> PathBuf {
    if let Some(path) = env::var_os("TROOP_BIN") {
        // Nodes run in other working directories.
        return fs::canonicalize(&path)
            .unwrap_or_else(|error| panic!("TROOP_BIN={}: {error}", path.display()));
    }
    let tests = env::current_exe().expect("a running test has a path");
    // target/<profile>/build/troop-tests/<hash>/out/it-<hash>
    let profile = tests
        .ancestors()
        .nth(5)
        .expect("cargo puts tests five directories deep");
    let path = profile.join("troop");
    if is_old(&path) {
        build(profile);
    }
    assert!(
        path.exists(),
        "there is no {}: set TROOP_BIN, or run `cargo build -p troop`",
        path.display()
    );
    path
}

/// Whether it is missing or older than a file that it may be built from.
fn is_old(path: &Path) -> bool {
    let changed = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let Some(built) = changed(path) else { return true };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut open = ["node", "raft-store", "proto", "Cargo.lock"]
        .map(|name| root.join(name))
        .to_vec();
    while let Some(path) = open.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            open.extend(entries.flatten().map(|entry| entry.path()));
        } else if changed(&path).is_some_and(|changed| changed > built) {
            return true;
        }
    }
    false
}

fn build(profile: &Path) {
    let target = profile.parent().expect("a profile lies in the target directory");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // As `build_troop` in .ci/setup.sh, so that nothing is compiled a second time.
    cargo
        .args(["build", "-p", "troop", "--bin", "troop", "--examples"])
        .arg("--target-dir")
        .arg(target);
    if profile.file_name() == Some(OsStr::new("release")) {
        cargo.arg("--release");
    }
    let built = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status();
    assert!(
        built.is_ok_and(|status| status.success()),
        "`cargo build -p troop` failed"
    );
}

/// The program, without settings from the caller's environment.
pub fn command() -> Command {
    command_of(program())
}

/// The same for another version.
pub fn command_of(program: &Path) -> Command {
    let mut command = Command::new(program);
    let ours = |name: &str| name.starts_with("TROOP_") || name.starts_with("KONG_");
    for (name, _) in env::vars().filter(|(name, _)| ours(name)) {
        command.env_remove(name);
    }
    // A command asks no questions while this is set, and the tests must run alike everywhere.
    command.env_remove("CI");
    command
}

/// A program that `./ci test` builds from `tests/clients/go` or `tests/clients/lines`.
pub fn of_go(name: &str) -> PathBuf {
    let usual = || Path::new(&env::var_os("HOME").unwrap_or_default()).join(".cache/troop/go");
    env::var_os("TROOP_GO_PROGRAMS")
        .map_or_else(usual, PathBuf::from)
        .join(name)
}

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Finished {
    /// The exit code; `None` after a signal.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        match serde_json::from_str(&self.stdout) {
            Ok(value) => value,
            Err(error) => panic!("{error} in the output of {self:?}"),
        }
    }

    /// Panics unless the command ended with this code.
    #[track_caller]
    pub fn expecting(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:?}");
        self
    }
}

/// Runs `troop` with these arguments to its end.
#[track_caller]
pub fn run(arguments: &[&str]) -> Finished {
    let mut command = command();
    command.args(arguments);
    finish(command)
}

/// Runs a command to its end. The output goes to files, so a full pipe cannot block it.
#[track_caller]
pub fn finish(command: Command) -> Finished {
    finish_within(command, COMMAND_TIMEOUT)
}

/// Like [`finish`], with another timeout.
#[track_caller]
pub fn finish_within(mut command: Command, timeout: Duration) -> Finished {
    let [mut stdout, mut stderr] = [(); 2].map(|()| tempfile::tempfile().expect("a temporary file"));
    let share = |file: &File| Stdio::from(file.try_clone().expect("a file can be shared"));
    command
        .stdin(Stdio::null())
        .stdout(share(&stdout))
        .stderr(share(&stderr));
    let mut child = command
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let status = wait(&mut child, timeout);
    if status.is_none() {
        end(&mut child);
    }
    let finished = Finished {
        code: status.and_then(|status| status.code()),
        stdout: text_of(&mut stdout),
        stderr: text_of(&mut stderr),
    };
    assert!(status.is_some(), "{command:?} hangs: {finished:?}");
    finished
}

pub(crate) fn wait(child: &mut Child, within: Duration) -> Option<ExitStatus> {
    let look = || match child.try_wait() {
        Ok(Some(status)) => Ok(status),
        Ok(None) | Err(_) => Err(()),
    };
    try_within(within, look).ok()
}

/// Ends a process with `SIGKILL`. It may have ended already.
pub fn end(child: &mut Child) {
    if child.kill().is_ok() {
        let _ = child.wait();
    }
}

fn text_of(file: &mut File) -> String {
    use std::io::Seek;
    let mut bytes = Vec::new();
    file.rewind()
        .and_then(|()| file.read_to_end(&mut bytes))
        .expect("the output file is readable");
    String::from_utf8_lossy(&bytes).into_owned()
}
