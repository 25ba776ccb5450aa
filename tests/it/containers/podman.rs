//! podman with the settings for tests, and the images that tests use. Names of what a run makes begin with
//! [`run_name`]. A process of its own removes it after the run, also after one that was killed.

use std::{
    ffi::OsStr,
    fs,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{self, Child, Command, Stdio},
    sync::OnceLock,
    time::Duration,
};
use troop_tests::program::{self, Finished, finish_within};

/// Two minutes are for Debian's minimal system, one for Postgres. Later runs find both.
const BUILD_TIMEOUT: Duration = Duration::from_secs(600);
/// Starting and stopping containers takes seconds, on a busy machine minutes.
pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
const BASE: &str = "localhost/troop-base";
const POSTGRES: &str = "localhost/troop-postgres";

pub(super) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name)
}

/// A name for something that podman makes in this run.
pub(super) fn run_name(name: &str) -> String {
    format!("troop-test-{}-{name}", process::id())
}

/// A command that may call podman.
pub(super) fn command(name: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(name);
    command.args(arguments).envs([
        // Builds run commands that need no container, and only that works on every machine.
        ("BUILDAH_ISOLATION", "chroot"),
        // Health checks are no part of the other format.
        ("BUILDAH_FORMAT", "docker"),
        ("BUILDAH_LAYERS", "false"),
    ]);
    command.env("CONTAINERS_CONF", path("tests/compose/containers.conf"));
    command
}

#[track_caller]
pub(super) fn podman(arguments: &[&str]) -> Finished {
    finish_within(command("podman", arguments), TIMEOUT)
}

/// Removes everything whose name begins with this one.
pub(super) fn remove(name: &str) {
    finish_within(command(path("tests/compose/remove.sh"), &[name]), TIMEOUT);
}

/// Waits in another process for the end of this one, which closes the pipe.
fn remove_at_end() {
    static WAITING: OnceLock<Child> = OnceLock::new();
    WAITING.get_or_init(|| {
        let script = path("tests/compose/remove.sh").display().to_string();
        // Builds and starts that were under way end within seconds, and leave something again.
        let wait = "cat >/dev/null; \"$0\" \"$1\"; sleep 30; exec \"$0\" \"$1\"";
        command("sh", &["-c", wait, &script, &run_name("")])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Ctrl-C ends the tests only.
            .process_group(0)
            .spawn()
            .expect("sh can be started")
    });
}

/// The image with the program under test, without its symbols.
pub(super) fn image() -> &'static str {
    static IMAGE: OnceLock<String> = OnceLock::new();
    IMAGE.get_or_init(|| {
        remove_at_end();
        make_base();
        let context = tempfile::tempdir().expect("a temporary directory");
        let mut strip = Command::new("strip");
        strip.arg("-o").arg(context.path().join("troop"));
        strip.arg(program::program());
        finish_within(strip, TIMEOUT).expecting(0);
        let entrypoint = path("node/package/entrypoint.sh");
        fs::copy(entrypoint, context.path().join("entrypoint.sh")).expect("a file can be copied");
        let name = format!("localhost/{}", run_name("gateway"));
        build(&name, &path("node/package/Containerfile"), context.path());
        name
    })
}

/// Postgres with the variables that compose files set. The image is kept for the next run.
pub(super) fn postgres_image() -> &'static str {
    static IMAGE: OnceLock<()> = OnceLock::new();
    IMAGE.get_or_init(|| {
        make_base();
        let context = path("tests/compose/postgres");
        if !exists(POSTGRES) {
            build(POSTGRES, &context.join("Containerfile"), &context);
        }
    });
    POSTGRES
}

fn make_base() {
    static BASE_EXISTS: OnceLock<()> = OnceLock::new();
    BASE_EXISTS.get_or_init(|| {
        if !exists(BASE) {
            finish_within(command(path("node/package/base.sh"), &[]), BUILD_TIMEOUT).expecting(0);
        }
    });
}

fn exists(image: &str) -> bool {
    podman(&["image", "exists", image]).code == Some(0)
}

#[track_caller]
fn build(name: &str, file: &Path, context: &Path) {
    let base = format!("BASE={BASE}");
    let mut build = command(
        "podman",
        &["build", "--quiet", "--build-arg", &base, "--tag", name],
    );
    build.args(["--build-arg", "PROGRAM=prebuilt"]);
    build.arg("--file").arg(file).arg(context);
    finish_within(build, BUILD_TIMEOUT).expecting(0);
}
