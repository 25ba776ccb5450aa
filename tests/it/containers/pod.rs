//! Containers with the restrictions that Kubernetes puts on the containers of a pod: one user, a read-only root, no
//! capabilities, and directories that outlive the container. This machine reaches them without published ports.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::Path,
};
use tempfile::TempDir;
use troop_tests::{
    deadline::eventually,
    program::{Finished, finish_within},
    wire::{Request, send},
};

use super::podman::{TIMEOUT, command, podman, remove, run_name};

pub(super) const USER: u32 = 1000;

/// A network on which containers find each other by name. Containers whose names begin with its name end with it.
pub(super) struct Network {
    pub(super) name: String,
}

impl Network {
    #[track_caller]
    pub(super) fn new(name: &str) -> Self {
        let name = run_name(name);
        podman(&["network", "create", &name]).expecting(0);
        Network { name }
    }

    pub(super) fn container(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    /// The address of a port of a container.
    #[track_caller]
    pub(super) fn address(&self, name: &str, port: u16) -> SocketAddr {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = podman(&["inspect", "--format", format, &self.container(name)]).expecting(0);
        let address: Result<IpAddr, _> = address.stdout.trim().parse();
        SocketAddr::new(address.unwrap_or_else(|error| panic!("{name}: {error}")), port)
    }

    pub(super) fn log(&self, name: &str) -> String {
        let log = podman(&["logs", &self.container(name)]);
        log.stdout + &log.stderr
    }

    /// Waits until a probe succeeds.
    #[track_caller]
    pub(super) fn wait_probe(&self, name: &str, port: u16, path: &str) {
        eventually(TIMEOUT, &format!("{name} answers {path} with 200"), || {
            let response = send(self.address(name, port), &Request::get(path));
            match response {
                Ok(response) if response.status == 200 => Ok(()),
                other => Err(format!("{other:?}\n{}", self.log(name))),
            }
        });
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove(&self.name);
    }
}

/// The container of a pod that does not run yet.
pub(super) struct PodContainer<'a> {
    pub(super) network: &'a Network,
    pub(super) name: &'a str,
    pub(super) image: &'a str,
    pub(super) environment: Vec<(String, String)>,
    /// Directories of this machine, and their paths in the container.
    pub(super) mounts: Vec<(&'a Path, &'a str)>,
}

impl PodContainer<'_> {
    /// Runs it in the background.
    #[track_caller]
    pub(super) fn start(&self, arguments: &[&str]) {
        self.run(&["--detach"], arguments).expecting(0);
    }

    /// Runs it to its end.
    #[track_caller]
    pub(super) fn finish(&self, arguments: &[&str]) -> Finished {
        self.run(&[], arguments)
    }

    #[track_caller]
    fn run(&self, options: &[&str], arguments: &[&str]) -> Finished {
        let mut run = command("podman", &["run", "--read-only", "--read-only-tmpfs=false"]);
        run.args(["--cap-drop=ALL", "--security-opt=no-new-privileges"]);
        run.arg(format!("--user={USER}:{USER}"));
        run.args(["--name", &self.network.container(self.name)]);
        run.args(["--hostname", self.name, "--network", &self.network.name]);
        for (name, value) in &self.environment {
            run.arg("--env").arg(format!("{name}={value}"));
        }
        for (directory, path) in &self.mounts {
            run.arg("--volume").arg(format!("{}:{path}", directory.display()));
        }
        run.args(options).arg(self.image).args(arguments);
        finish_within(run, TIMEOUT)
    }
}

/// A new volume of type `emptyDir`.
pub(super) fn empty_dir() -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mode = fs::Permissions::from_mode(0o777);
    fs::set_permissions(directory.path(), mode).expect("our own directory");
    directory
}
