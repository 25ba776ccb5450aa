//! A compose file with the gateway, whose route `/hello` leads to a backend in the test, and what every such
//! gateway must do: serve, keep its configuration when the file is edited, and finish open requests at its end.

use std::{fs, net::SocketAddr, os::unix::fs::PermissionsExt, thread};
use tempfile::TempDir;
use troop_tests::{
    deadline::eventually,
    origin::Origin,
    permits::ProcessPermits,
    ports,
    program::{Finished, finish_within},
    response::Response,
    wire::{Connection, Request, send},
};

use super::podman::{TIMEOUT, command, image, path, podman, postgres_image, remove, run_name};
use crate::import::read;

/// How containers reach this machine.
pub(super) const HOST: &str = "host.containers.internal";
/// Longer than `drain_timeout`.
const STOP_SECONDS: &str = "60";

pub(super) struct Project {
    name: String,
    /// Files that containers see, and the compose file.
    files: TempDir,
    pub(super) proxy: SocketAddr,
    pub(super) proxy_tls: SocketAddr,
    pub(super) admin: SocketAddr,
    backend: Origin,
    _permit: ProcessPermits,
}

/// Starts the containers of `tests/compose/NAME.yml` with these files, and checks what every gateway must do.
/// `also` runs when the gateway is healthy and before the first request.
#[track_caller]
pub(super) fn check(name: &str, files: &[(&str, &str)], also: impl FnOnce(&Project)) {
    let project = Project::new(name, files);
    project.up();
    also(&project);
    project.wait_served("/hello");

    project.edit();
    project.remove_containers();
    project.up();
    let level = project.exec(&["printenv", "KONG_LOG_LEVEL"]);
    assert_eq!(level.stdout, "info\n", "the container is not a new one");
    project.wait_served("/hello");

    project.stop_during_a_request();
}

impl Project {
    fn new(name: &str, files: &[(&str, &str)]) -> Self {
        let project = Project {
            _permit: ProcessPermits::take(2),
            name: run_name(name),
            files: tempfile::tempdir().expect("a temporary directory"),
            proxy: ports::free(),
            proxy_tls: ports::free(),
            admin: ports::free(),
            backend: Origin::on_all_addresses("backend"),
        };
        let readable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(project.files.path(), readable).expect("our own directory");
        project.write("compose.yml", &compose_file(&format!("{name}.yml")));
        project.write("kong.yml", &compose_file("kong.yml"));
        for (name, text) in files {
            project.write(name, text);
        }
        project
    }

    /// Writes a file that containers see. `backend.test` in it becomes the address of the backend.
    pub(super) fn write(&self, name: &str, text: &str) {
        let backend = format!("{HOST}:{}", self.backend_port());
        let text = text.replace("backend.test", &backend);
        fs::write(self.files.path().join(name), text).expect("a file can be written");
    }

    pub(super) fn backend_port(&self) -> u16 {
        self.backend.address().port()
    }

    /// Changes a variable, as people do.
    fn edit(&self) {
        let path = self.files.path().join("compose.yml");
        let text = fs::read_to_string(&path).expect("the file was written");
        let edited = text.replace("KONG_LOG_LEVEL: notice", "KONG_LOG_LEVEL: info");
        assert_ne!(edited, text, "the file has no KONG_LOG_LEVEL: notice");
        fs::write(path, edited).expect("a file can be written");
    }

    #[track_caller]
    fn compose(&self, arguments: &[&str]) -> Finished {
        let mut compose = command("podman-compose", &["--project-name", &self.name, "--file"]);
        compose.arg(self.files.path().join("compose.yml")).args(arguments);
        if self.has("POSTGRES_IMAGE") {
            compose.env("POSTGRES_IMAGE", postgres_image());
        }
        compose
            .env("KONG_IMAGE", image())
            .env("FILES", self.files.path())
            .env("CERTIFICATE", read("deck/shop.crt"))
            .env("CERTIFICATE_KEY", in_base64("deck/shop.key"))
            .env("PROXY_PORT", self.proxy.port().to_string())
            .env("TLS_PORT", self.proxy_tls.port().to_string())
            .env("ADMIN_PORT", self.admin.port().to_string());
        finish_within(compose, TIMEOUT)
    }

    fn has(&self, words: &str) -> bool {
        let text = fs::read_to_string(self.files.path().join("compose.yml"));
        text.is_ok_and(|text| text.contains(words))
    }

    /// Starts the containers, and waits until the gateway is healthy.
    #[track_caller]
    fn up(&self) {
        self.compose(&["up", "--detach"]).expecting(0);
        eventually(TIMEOUT, &format!("{}: `kong health`", self.name), || {
            match self.exec(&["kong", "health"]) {
                health if health.code == Some(0) => Ok(()),
                health => Err(format!("{}\n{}", health.stderr, self.log())),
            }
        });
    }

    /// podman-compose does not notice that a file was edited, and leaves volumes without a name behind.
    fn remove_containers(&self) {
        let filter = format!("name=^{}", self.name);
        let found = podman(&["ps", "--all", "--quiet", "--filter", &filter]).expecting(0);
        let found: Vec<_> = found.stdout.split_whitespace().collect();
        let remove = ["rm", "--force", "--volumes", "--time", STOP_SECONDS];
        podman(&[&remove[..], &found].concat()).expecting(0);
    }

    pub(super) fn container(&self, service: &str) -> String {
        format!("{}_{service}_1", self.name)
    }

    pub(super) fn log(&self) -> String {
        let log = podman(&["logs", &self.container("kong")]);
        log.stdout + &log.stderr
    }

    /// Runs a command in the gateway's container.
    #[track_caller]
    pub(super) fn exec(&self, arguments: &[&str]) -> Finished {
        podman(&[&["exec", &self.container("kong")], arguments].concat())
    }

    #[track_caller]
    pub(super) fn fetch(&self, request: &Request) -> Response {
        send(self.proxy, request).expect("the proxy answers")
    }

    /// Waits until the backend answers requests for this path.
    #[track_caller]
    pub(super) fn wait_served(&self, path: &str) {
        eventually(TIMEOUT, &format!("{}: {path} is served", self.name), || {
            let response = send(self.proxy, &Request::get(path)).map_err(|error| error.to_string())?;
            match response.header("X-Origin") {
                Some("backend") => Ok(()),
                _ => Err(format!("{response:?}\n{}", self.log())),
            }
        });
    }

    #[track_caller]
    fn stop_during_a_request(&self) {
        let mut open = Connection::open(self.proxy).expect("the proxy listens");
        open.send(&Request::get("/hello/held"))
            .expect("the request is sent");
        eventually(TIMEOUT, "the backend holds the request", || {
            let held = self.backend.held_requests();
            if held == 1 { Ok(()) } else { Err(held) }
        });
        let container = self.container("kong");
        let mut idle = idle_connection(self.proxy);
        let stop = thread::spawn(move || podman(&["stop", "--time", STOP_SECONDS, &container]));
        assert!(idle.is_closed(), "the node drains");
        self.backend.release();
        open.receive("GET")
            .expect("the open request is answered")
            .expecting(200);
        stop.join().expect("podman runs").expecting(0);
        assert_eq!(exit_code(&self.container("kong")), "0", "{}", self.log());
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        remove(&self.name);
    }
}

pub(super) fn compose_file(name: &str) -> String {
    let path = path("tests/compose").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A connection that the node closes when it begins to drain. A single node goes on accepting new ones.
#[track_caller]
pub(super) fn idle_connection(address: SocketAddr) -> Connection {
    let mut idle = Connection::open(address).expect("the proxy listens");
    idle.exchange(&Request::get("/hello")).expect("a response");
    idle
}

pub(super) fn exit_code(container: &str) -> String {
    let code = podman(&["inspect", "--format", "{{.State.ExitCode}}", container]);
    code.expecting(0).stdout.trim().to_owned()
}

fn in_base64(name: &str) -> String {
    let file = path("tests/clients").join(name);
    let mut base64 = command("base64", &["--wrap=0"]);
    base64.arg(file);
    finish_within(base64, TIMEOUT).expecting(0).stdout
}
