//! The containers that Kong's Helm chart starts, with its commands, variables, mounts and probes.

use std::{fs, os::unix::fs::chown, thread};
use tempfile::TempDir;
use troop_tests::{
    deadline::eventually,
    origin::Origin,
    permits::ProcessPermits,
    program::finish_within,
    wire::{Connection, Request, send},
};

use super::{
    pod::{Network, PodContainer, USER, empty_dir},
    podman::{TIMEOUT, command, image, podman, postgres_image},
    project::{HOST, compose_file, exit_code, idle_connection},
};

const KONG_TABLES: &str = include_str!("../../kong_tables/3.9.sql");
const PROXY: u16 = 8000;
const STATUS: u16 = 8100;

/// What the chart sets in every container.
const ENVIRONMENT: [(&str, &str); 18] = [
    ("KONG_ROUTER_FLAVOR", "traditional"),
    ("KONG_PREFIX", "/kong_prefix/"),
    ("KONG_NGINX_DAEMON", "off"),
    ("KONG_NGINX_WORKER_PROCESSES", "2"),
    (
        "KONG_PROXY_LISTEN",
        "0.0.0.0:8000, [::]:8000, 0.0.0.0:8443 http2 ssl, [::]:8443 http2 ssl",
    ),
    ("KONG_STATUS_LISTEN", "0.0.0.0:8100, [::]:8100"),
    (
        "KONG_ADMIN_LISTEN",
        "127.0.0.1:8444 http2 ssl, [::1]:8444 http2 ssl",
    ),
    ("KONG_STREAM_LISTEN", "off"),
    ("KONG_CLUSTER_LISTEN", "off"),
    ("KONG_PORT_MAPS", "80:8000, 443:8443"),
    ("KONG_LUA_PACKAGE_PATH", "/opt/?.lua;/opt/?/init.lua;;"),
    ("KONG_PROXY_ACCESS_LOG", "/dev/stdout"),
    ("KONG_PROXY_ERROR_LOG", "/dev/stderr"),
    ("KONG_PROXY_STREAM_ACCESS_LOG", "/dev/stdout basic"),
    ("KONG_ADMIN_ACCESS_LOG", "/dev/stdout"),
    ("KONG_ADMIN_ERROR_LOG", "/dev/stderr"),
    ("KONG_STATUS_ACCESS_LOG", "off"),
    // Kubernetes sets it for a service of the name `kong-proxy`.
    ("KONG_PROXY_PORT_80_TCP", "tcp://10.0.0.1:80"),
];

/// A pod of the chart. Its containers share the volumes.
struct Pod {
    network: Network,
    prefix: TempDir,
    tmp: TempDir,
    /// The configuration without a database.
    dbless: TempDir,
    backend: Origin,
    environment: Vec<(&'static str, &'static str)>,
    _permit: ProcessPermits,
}

impl Pod {
    fn new(name: &str, environment: &[(&'static str, &'static str)]) -> Self {
        Pod {
            _permit: ProcessPermits::take(2),
            network: Network::new(name),
            prefix: empty_dir(),
            tmp: empty_dir(),
            dbless: empty_dir(),
            backend: Origin::on_all_addresses("backend"),
            environment: [&ENVIRONMENT, environment].concat(),
        }
    }

    /// A file for the gateway or for Postgres, with the address of the backend.
    fn file(&self, name: &str) -> String {
        let backend = format!("{HOST}:{}", self.backend.address().port());
        compose_file(name).replace("backend.test", &backend)
    }

    fn container<'a>(&'a self, name: &'a str) -> PodContainer<'a> {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        PodContainer {
            network: &self.network,
            name,
            image: image(),
            environment: self.environment.iter().map(own).collect(),
            mounts: vec![
                (self.prefix.path(), "/kong_prefix/"),
                (self.tmp.path(), "/tmp"),
                (self.dbless.path(), "/kong_dbless/"),
            ],
        }
    }

    /// Starts the container `proxy` after the init container that every pod has.
    #[track_caller]
    fn start(&self) {
        let pids = self.prefix.path().join("pids");
        fs::create_dir_all(&pids).expect("a directory");
        fs::write(pids.join("nginx.pid"), "1\n").expect("a file of an ended container");
        chown(&pids, Some(USER), Some(USER)).expect("these tests run as root");
        let clear = ["rm", "-vrf", "/kong_prefix/pids"];
        self.container("clear-stale-pid").finish(&clear).expecting(0);
        assert!(!pids.exists(), "the stale file is still there");

        self.container("proxy").start(&[]);
        self.network.wait_probe("proxy", STATUS, "/status");
        self.network.wait_probe("proxy", STATUS, "/status/ready");
        let response = send(self.network.address("proxy", PROXY), &Request::get("/hello"));
        response.expect("the proxy answers").expecting(200);
    }

    /// What Kubernetes does at the end of a pod: the command before the stop, then the image's signal.
    #[track_caller]
    fn stop_during_a_request(&self) {
        let proxy = self.network.address("proxy", PROXY);
        let mut open = Connection::open(proxy).expect("the proxy listens");
        open.send(&Request::get("/hello/held"))
            .expect("the request is sent");
        eventually(TIMEOUT, "the backend holds the request", || {
            let held = self.backend.held_requests();
            if held == 1 { Ok(()) } else { Err(held) }
        });
        let container = self.network.container("proxy");
        let mut idle = idle_connection(proxy);
        let quit = thread::spawn({
            let container = container.clone();
            move || podman(&["exec", &container, "kong", "quit", "--wait=15"])
        });
        // Load balancers send requests for some seconds more.
        send(proxy, &Request::get("/hello"))
            .expect("the proxy accepts connections while it waits")
            .expecting(200);
        assert!(idle.is_closed(), "the node drains");
        self.backend.release();
        open.receive("GET")
            .expect("the open request is answered")
            .expecting(200);
        // The command ends with the container, so its exit code is that of a killed one.
        quit.join().expect("podman runs");
        podman(&["stop", "--time", "15", &container]).expecting(0);
        assert_eq!(exit_code(&container), "0", "{}", self.network.log("proxy"));
    }
}

#[test]
#[ignore = "needs podman"]
fn a_pod_without_a_database_becomes_ready_and_drains() {
    let settings = [
        ("KONG_DATABASE", "off"),
        ("KONG_DECLARATIVE_CONFIG", "/kong_dbless/kong.yml"),
    ];
    let pod = Pod::new("chart", &settings);
    fs::write(pod.dbless.path().join("kong.yml"), pod.file("kong.yml")).expect("a file");
    pod.start();
    pod.stop_during_a_request();
}

#[test]
#[ignore = "needs podman"]
fn a_pod_with_postgres_waits_for_it_and_serves_its_configuration() {
    let settings = [
        ("KONG_DATABASE", "postgres"),
        ("KONG_PG_HOST", "postgresql"),
        ("KONG_PG_PORT", "5432"),
        ("KONG_PG_PASSWORD", "kong-password"),
    ];
    let pod = Pod::new("chart-postgres", &settings);
    let wait = "export KONG_NGINX_DAEMON=on KONG_PREFIX=$(mktemp -d)\n\
        until kong start; do echo 'no database yet'; sleep 1; done\n\
        kong stop";
    thread::scope(|scope| {
        let waiting = scope.spawn(|| pod.container("wait-for-db").finish(&["/bin/bash", "-c", wait]));
        let tables = pod.tmp.path().join("kong.sql");
        fs::write(&tables, format!("{KONG_TABLES}\n{}", pod.file("kong.sql"))).expect("a file");
        let mut postgres = command("podman", &["run", "--detach", "--network", &pod.network.name]);
        postgres.args(["--name", &pod.network.container("postgresql")]);
        postgres.args(["--network-alias", "postgresql"]);
        for variable in [
            "POSTGRES_USER=kong",
            "POSTGRES_DB=kong",
            "POSTGRES_PASSWORD=kong-password",
        ] {
            postgres.args(["--env", variable]);
        }
        let tables = format!("{}:/docker-entrypoint-initdb.d/kong.sql:ro", tables.display());
        postgres.args(["--volume", &tables, postgres_image()]);
        finish_within(postgres, TIMEOUT).expecting(0);
        let waited = waiting.join().expect("podman runs").expecting(0);
        assert!(waited.stdout.ends_with("Kong stopped\n"), "{waited:?}");
    });
    for (job, command) in [
        ("init-migrations", "bootstrap"),
        ("pre-upgrade-migrations", "up"),
        ("post-upgrade-migrations", "finish"),
    ] {
        let migrations = ["kong", "migrations", command];
        pod.container(job).finish(&migrations).expecting(0);
    }
    pod.start();
    assert!(!pod.network.log("proxy").contains("kong-password"));
}
