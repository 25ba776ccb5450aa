//! The Debian package, installed in containers with systemd as their first process.
//!
//! The tests are ignored by default because they need root, podman and cargo-deb. `./ci test --before-release` installs
//! these and runs the tests, or reports that they were not run.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
    thread,
    time::Duration,
};
use tempfile::TempDir;
use troop_tests::{
    deadline::eventually,
    origin::Origin,
    permits::ProcessPermits,
    program,
    program::{Finished, finish_within},
    wire::{Request, send},
};

/// The first run makes a Debian with systemd, which takes two minutes.
const BUILD_TIMEOUT: Duration = Duration::from_secs(900);
const TIMEOUT: Duration = Duration::from_secs(300);
/// Kept for the next run.
const DEBIAN: &str = "localhost/troop-test-debian";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn command(name: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(name);
    command.args(arguments);
    command.env("CONTAINERS_CONF", root().join("tests/compose/containers.conf"));
    command
}

#[track_caller]
fn podman(arguments: &[&str]) -> Finished {
    finish_within(command("podman", arguments), TIMEOUT)
}

/// Imports a minimal Debian with systemd, unless it is there.
fn make_debian() {
    if podman(&["image", "exists", DEBIAN]).code == Some(0) {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let tar = directory.path().join("debian.tar");
    let mut build = command(
        "mmdebstrap",
        &[
            "--quiet",
            "--variant=minbase",
            "--include=ca-certificates,usr-is-merged,systemd-sysv,dbus,logrotate",
            "--hook-dir=/usr/share/mmdebstrap/hooks/merged-usr",
            "--aptopt=APT::Install-Recommends \"false\"",
            "bookworm",
        ],
    );
    build.arg(&tar);
    finish_within(build, BUILD_TIMEOUT).expecting(0);
    let mut import = command("podman", &["import", "--quiet"]);
    import.arg(&tar).arg(DEBIAN);
    finish_within(import, TIMEOUT).expecting(0);
}

/// A machine with the package of the program under test, which is made once.
struct Machine {
    name: String,
    _permit: ProcessPermits,
}

impl Machine {
    #[track_caller]
    fn start(name: &str) -> Self {
        static PACKAGE: Mutex<Option<TempDir>> = Mutex::new(None);
        let mut package = PACKAGE.lock().unwrap_or_else(PoisonError::into_inner);
        let package = package.get_or_insert_with(|| {
            make_debian();
            let directory = tempfile::tempdir().expect("a temporary directory");
            let mut build = command(root().join("node/package/build.sh"), &[]);
            build.arg(program::program()).arg(directory.path()).arg("deb");
            build.env("DEB_OPTIONS", "--fast");
            finish_within(build, BUILD_TIMEOUT).expecting(0);
            directory
        });
        let machine = Machine {
            name: format!("troop-test-debian-{name}"),
            _permit: ProcessPermits::take(1),
        };
        // What a killed test left behind.
        podman(&["rm", "--force", "--ignore", "--time", "0", &machine.name]);
        // systemd separates the service from the system with mounts and namespaces of its own.
        let options = ["run", "--detach", "--privileged", "--systemd=always", "--name"];
        podman(&[&options[..], &[&machine.name, DEBIAN, "/sbin/init"]].concat()).expecting(0);
        eventually(TIMEOUT, "systemd has started", || {
            let state = machine.run(&["systemctl", "is-system-running"]);
            let has_started = matches!(state.stdout.trim(), "running" | "degraded");
            has_started.then_some(()).ok_or(format!("{state:?}"))
        });
        let deb = fs::read_dir(package.path()).expect("our own directory");
        let mut deb = deb.filter_map(|entry| Some(entry.ok()?.path()));
        let deb = deb.find(|path| path.extension().is_some_and(|extension| extension == "deb"));
        let deb = deb.expect("build.sh makes a package").display().to_string();
        podman(&["cp", &deb, &format!("{}:/troop.deb", machine.name)]).expecting(0);
        machine.succeed("dpkg --install /troop.deb");
        machine
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> Finished {
        podman(&[&["exec", &self.name], arguments].concat())
    }

    /// Runs a line of shell that must succeed, and returns its output.
    #[track_caller]
    fn succeed(&self, script: &str) -> String {
        self.run(&["sh", "-c", script]).expecting(0).stdout
    }

    #[track_caller]
    fn write(&self, path: &str, text: &str) {
        self.run(&["sh", "-c", "printf %s \"$1\" >\"$0\"", path, text])
            .expecting(0);
    }

    #[track_caller]
    fn start_service(&self) {
        self.succeed("systemctl start troop");
        self.wait_for_health("127.0.0.1:8001");
    }

    #[track_caller]
    fn wait_for_health(&self, admin: &str) {
        eventually(TIMEOUT, "troop health", || {
            let health = self.run(&["troop", "health", "--admin", admin]);
            (health.code == Some(0)).then_some(()).ok_or_else(|| {
                let log = self.run(&["journalctl", "--no-pager", "--lines", "20", "--unit", "troop"]);
                format!("{}{}", health.stderr, log.stdout)
            })
        });
    }

    /// The values of properties of the service, separated by spaces.
    #[track_caller]
    fn show(&self, properties: &[&str]) -> String {
        // systemd prints several properties in an order of its own.
        let values = properties.iter().map(|property| {
            let value = self.succeed(&format!("systemctl show troop --value --property {property}"));
            value.trim().to_owned()
        });
        values.collect::<Vec<_>>().join(" ")
    }

    /// The address of the container, or of this machine as the container sees it.
    #[track_caller]
    fn address(&self, kind: &str) -> IpAddr {
        let format = format!("{{{{.NetworkSettings.{kind}}}}}");
        let address = podman(&["inspect", "--format", &format, &self.name]).expecting(0);
        address.stdout.trim().parse().expect("an address")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        podman(&["rm", "--force", "--time", "0", "--volumes", &self.name]);
    }
}

#[test]
#[ignore = "needs podman and cargo-deb"]
fn the_package_is_installed_upgraded_removed_and_purged() {
    let machine = Machine::start("package");
    // A node that started by itself would create a cluster before it could join one.
    assert_eq!(
        machine.show(&["ActiveState", "UnitFileState"]),
        "inactive disabled"
    );
    assert_eq!(
        machine.succeed("stat -c '%a %U:%G' /etc/troop/troop.conf"),
        "640 root:troop\n"
    );
    for file in [
        "man/man1/troop.1.gz",
        "man/man1/troop-token-create.1.gz",
        "bash-completion/completions/troop",
        "zsh/vendor-completions/_troop",
        "fish/vendor_completions.d/troop.fish",
        "doc/troop/copyright",
        "troop/grafana-dashboard.json",
        "troop/alerts.yaml",
    ] {
        machine.succeed(&format!("test -s /usr/share/{file}"));
    }
    for (query, expected) in [("is-enabled", "disabled\n"), ("is-active", "inactive\n")] {
        let state = machine.run(&["systemctl", query, "troop.socket"]);
        assert_eq!(state.stdout, expected);
    }
    let verified = machine
        .run(&["systemd-analyze", "verify", "--man=no", "troop.service"])
        .expecting(0);
    assert_eq!(verified.stderr, "");
    // Of 100; services without restrictions have 96.
    machine.succeed("systemd-analyze security --threshold=20 troop.service");

    machine.succeed("systemctl enable troop");
    machine.start_service();
    machine.succeed("echo '# ours' >>/etc/troop/troop.conf");
    let before = machine.show(&["MainPID", "UnitFileState"]);
    machine.succeed("dpkg --install /troop.deb");
    assert_eq!(
        machine.show(&["MainPID", "UnitFileState"]),
        before,
        "an upgrade does not restart the node"
    );
    assert_eq!(machine.show(&["NeedDaemonReload"]), "no");
    machine.succeed("grep '# ours' /etc/troop/troop.conf");

    machine.succeed("dpkg --remove troop");
    assert_eq!(machine.show(&["ActiveState"]), "inactive");
    machine.succeed("test -d /var/lib/troop && test -f /etc/troop/troop.conf");
    machine.succeed("dpkg --purge troop");
    let left = "ls -d /etc/troop /var/lib/troop /var/log/troop /etc/logrotate.d/troop /etc/systemd/system/*/troop.service";
    assert_eq!(machine.run(&["sh", "-c", left]).stdout, "");
}

#[test]
#[ignore = "needs podman and cargo-deb"]
fn a_rotated_access_log_is_continued_in_a_new_file() {
    const LOG: &str = "/var/log/troop/access.log";
    let machine = Machine::start("logrotate");
    machine.succeed(&format!(
        "echo 'proxy_access_log = {LOG}' >>/etc/troop/troop.conf"
    ));
    machine.start_service();
    let proxy = SocketAddr::new(machine.address("IPAddress"), 8000);
    let find = |path: &str, file: &str| machine.run(&["grep", "--quiet", path, file]).code == Some(0);
    for path in ["/before", "/after"] {
        // The file is looked at once per second, so the first lines may still get into the old one.
        eventually(TIMEOUT, &format!("{path} in the log"), || {
            let response = send(proxy, &Request::get(path)).map_err(|error| error.to_string())?;
            assert_eq!(response.status, 404);
            find(path, LOG).then_some(()).ok_or("not there yet".to_owned())
        });
        if path == "/before" {
            machine.succeed("logrotate --force /etc/logrotate.d/troop");
        }
    }
    assert!(find("/before", &format!("{LOG}.1")));
    assert_eq!(machine.succeed(&format!("stat -c '%a %U' {LOG}")), "600 troop\n");
}

#[test]
#[ignore = "needs podman and cargo-deb"]
fn the_service_finishes_requests_keeps_its_configuration_and_reads_files_again() {
    let machine = Machine::start("service");
    machine.start_service();
    let origin = Origin::on_all_addresses("origin");
    let upstream = SocketAddr::new(machine.address("Gateway"), origin.address().port());
    let service = format!(
        "_format_version: '3.0'\nservices:\n- name: a\n  url: http://{upstream}\n  routes:\n  - paths: [/a]\n"
    );
    machine.write("/kong.yml", &service);
    machine.succeed("troop config apply /kong.yml");

    let proxy = SocketAddr::new(machine.address("IPAddress"), 8000);
    let open = thread::spawn(move || send(proxy, &Request::get("/a/held")));
    eventually(TIMEOUT, "a held request", || {
        let held = origin.held_requests();
        (held == 1).then_some(()).ok_or(held)
    });
    machine.succeed("systemctl stop --no-block troop");
    eventually(TIMEOUT, "the service stops", || {
        let state = machine.show(&["ActiveState"]);
        (state == "deactivating").then_some(()).ok_or(state)
    });
    origin.release();
    let answer = open.join().expect("no panic").expect("the whole response");
    assert_eq!(answer.status, 200);
    eventually(TIMEOUT, "the service has ended", || {
        let state = machine.show(&["ActiveState", "Result", "ExecMainStatus"]);
        (state == "inactive success 0").then_some(()).ok_or(state)
    });

    machine.start_service();
    assert_eq!(
        send(proxy, &Request::get("/a/b")).expect("a response").status,
        200
    );

    machine.write("/etc/troop/kong.yml", &service.replace("/a]", "/first]"));
    machine.succeed(
        "printf 'database = off\\ndeclarative_config = /etc/troop/kong.yml\\n' >>/etc/troop/troop.conf",
    );
    machine.succeed("systemctl restart troop");
    wait_for_route(proxy, "/first");
    machine.write("/etc/troop/kong.yml", &service.replace("/a]", "/second]"));
    machine.succeed("systemctl reload troop");
    wait_for_route(proxy, "/second");
}

#[test]
#[ignore = "needs podman and cargo-deb"]
fn systemd_knows_when_the_node_is_ready_and_a_reload_never_ends_it() {
    let machine = Machine::start("notify");
    for _ in 0..3 {
        machine.succeed("systemctl restart troop && systemctl reload troop && troop route list");
        eventually(TIMEOUT, "the reload has ended", || {
            let state = machine.show(&["ActiveState", "NRestarts", "StatusText"]);
            (state == "active 0 serving").then_some(()).ok_or(state)
        });
    }
    // The signal may come before the process can handle it.
    machine.succeed("systemctl stop troop && systemctl start --no-block troop");
    machine.succeed("until systemctl kill --kill-whom=main --signal=HUP troop; do :; done");
    machine.wait_for_health("127.0.0.1:8001");

    machine.succeed("echo 'log_level = loud' >>/etc/troop/troop.conf");
    assert_ne!(machine.run(&["systemctl", "restart", "troop"]).code, Some(0));
}

#[track_caller]
fn wait_for_route(proxy: SocketAddr, path: &str) {
    eventually(TIMEOUT, &format!("{path} is served"), || {
        let response = send(proxy, &Request::get(path)).map_err(|error| error.to_string())?;
        (response.status == 200).then_some(()).ok_or(response.text())
    });
}

#[test]
#[ignore = "needs podman and cargo-deb"]
fn a_removed_node_is_not_started_again() {
    let machine = Machine::start("removed");
    let (admin, listeners) = (
        "127.0.0.1:9001",
        "--proxy-listen 127.0.0.1:9000 --admin-listen 127.0.0.1:9001 --status-listen 127.0.0.1:9007 \
         --peer-listen 127.0.0.1:9443",
    );
    machine.succeed(&format!(
        "systemd-run --unit first troop start --data-dir /first {listeners}"
    ));
    machine.wait_for_health(admin);
    let token = ["troop", "token", "create", "--output", "json", "--admin", admin];
    let token = machine.run(&token).expecting(0).json();
    let token = token["token"].as_str().expect("a token");
    let settings = format!("\njoin = 127.0.0.1:9443\ntoken = {token}\n");
    machine.succeed(&format!("printf %s '{settings}' >>/etc/troop/troop.conf"));
    machine.start_service();
    let status = machine.run(&["troop", "status", "--output", "json"]).expecting(0);
    let id = status.json()["id"].to_string();
    machine.succeed(&format!("troop node remove {id} --admin {admin}"));
    // While systemd would start it again, the state is `activating`.
    let removed = "failed 4";
    eventually(TIMEOUT, "the service ends for good", || {
        let state = machine.show(&["ActiveState", "ExecMainStatus"]);
        (state == removed).then_some(()).ok_or(state)
    });
}
