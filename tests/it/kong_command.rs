//! The program called as `kong`, with real nodes: a daemon that later commands find through the prefix.

use serde_json::json;
use std::{
    fs,
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
};
use tempfile::TempDir;
use troop_tests::{
    admin::Admin,
    deadline::{DEADLINE, eventually},
    permits::ProcessPermits,
    ports::Addresses,
    program::{self, Finished},
};

/// A directory with a link `kong`, a prefix, and the ports of a node.
struct Kong {
    home: TempDir,
    ports: Addresses,
    _permit: ProcessPermits,
}

impl Kong {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        symlink(program::program(), home.path().join("kong")).expect("a link can be made");
        Kong {
            home,
            ports: Addresses::free(),
            _permit: ProcessPermits::take(1),
        }
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.home.path().join("kong"));
        command.args(arguments).current_dir(self.home.path()).env_clear();
        command
            .env("KONG_PREFIX", self.path("prefix"))
            .env("KONG_PROXY_LISTEN", self.ports.proxy.to_string())
            .env("KONG_ADMIN_LISTEN", self.ports.admin.to_string())
            .env("KONG_STATUS_LISTEN", self.ports.status.to_string())
            .env("TROOP_PEER_LISTEN", self.ports.peer.to_string());
        command
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> Finished {
        program::finish(self.command(arguments))
    }

    /// Runs a command that must succeed with this output.
    #[track_caller]
    fn check(&self, arguments: &[&str], output: &str) {
        let finished = self.run(arguments).expecting(0);
        assert_eq!(finished.stdout.replace(&self.path("prefix"), "PREFIX"), output);
    }

    fn admin(&self) -> Admin {
        Admin::at(self.ports.admin)
    }
}

impl Drop for Kong {
    fn drop(&mut self) {
        // A daemon would outlive a failed test.
        if self.home.path().join("prefix/pids").exists() {
            let _ = self.command(&["stop"]).output();
        }
    }
}

#[test]
fn a_daemon_is_found_by_later_commands_and_ends_with_quit() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    kong.check(&["health"], "nginx.......running\n\nKong is healthy at PREFIX\n");
    let version = kong.admin().get("/").expecting(200).json()["version"].clone();
    kong.check(
        &["version"],
        &format!("{}\n", version.as_str().expect("a version")),
    );

    let again = kong.run(&["start"]).expecting(1);
    assert!(
        again.stderr.starts_with("Error: Kong is already running in "),
        "{again:?}"
    );
    kong.check(&["reload"], "Kong reloaded\n");
    kong.admin().get("/status").expecting(200);

    kong.check(&["quit", "--wait=1", "-t", "60"], "Kong stopped (gracefully)\n");
    let stopped = kong.run(&["health"]).expecting(1);
    assert!(
        stopped.stderr.starts_with("Error: Kong is not running at "),
        "{stopped:?}"
    );
}

#[test]
fn reload_names_what_needs_a_restart_and_fails_on_invalid_settings() {
    let kong = Kong::new();
    let conf = kong.path("kong.conf");
    fs::write(&conf, "log_level = info").expect("a file");
    kong.check(&["start", "-c", &conf], "Kong started\n");
    for (text, code, named) in [
        ("memory_limit = 8g", 0, "a restart is needed for memory_limit"),
        ("log_level = loud", 1, "log_level = 'loud'"),
    ] {
        fs::write(&conf, text).expect("a file");
        let reloaded = kong.run(&["reload"]).expecting(code);
        assert!(reloaded.stderr.contains(named), "{reloaded:?}");
    }
}

#[test]
fn a_line_without_an_equals_sign_is_a_warning_whatever_the_file_is_called() {
    let kong = Kong::new();
    let conf = kong.path("gateway.cfg");
    let text = "Settings of the shop\n; log_level = loud\ntrusted_ips = 10.0.0.1, \\\n  10.0.0.2\n";
    fs::write(&conf, text).expect("a file");
    for arguments in [&["check", &conf][..], &["start", "-c", &conf]] {
        let warnings = kong.run(arguments).expecting(0).stderr;
        assert!(
            warnings.starts_with(&format!("warning: {conf} line 1 ")),
            "{warnings}"
        );
        assert_eq!(warnings.lines().count(), 1, "{warnings}");
    }
    kong.check(&["reload"], "Kong reloaded\n");
    let trusted = kong.admin().get("/").json()["configuration"]["trusted_ips"].to_string();
    assert!(trusted.contains("10.0.0.2"), "{trusted}");
}

#[test]
fn restart_keeps_the_configuration_and_stop_ends_at_once() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    let service = json!({"name": "kept", "host": "a.test"});
    kong.admin().post("/services", &service).expecting(201);
    let pid = || fs::read_to_string(kong.path("prefix/pids/nginx.pid")).expect("a process id");
    let first = pid();
    kong.check(&["restart"], "Kong started\n");
    assert_ne!(pid(), first);
    kong.admin().get("/services/kept").expecting(200);
    kong.check(&["stop"], "Kong stopped\n");
    assert!(Admin::at(kong.ports.admin).status().is_err());
}

#[test]
fn an_import_revives_a_key_only_with_yes() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    let file =
        "_format_version: '3.0'\nconsumers:\n- {username: ann, keyauth_credentials: [{key: leaked}]}\n";
    fs::write(kong.path("new.yml"), file).expect("a file can be written");
    let imported = "parse successful, beginning import\nimport successful\n";
    kong.check(&["config", "db_import", "new.yml"], imported);
    kong.admin().delete("/key-auths/leaked").expecting(204);
    let refused = troop_tests::program::finish(kong.command(&["config", "db_import", "new.yml"]));
    assert!(
        refused.code != Some(0) && refused.stderr.contains("--yes"),
        "{refused:?}"
    );
    kong.admin().get("/key-auths/leaked").expecting(404);
    kong.check(&["config", "db_import", "new.yml", "--yes"], imported);
    kong.admin().get("/key-auths/leaked").expecting(200);
}

#[test]
fn an_import_deletes_nothing_and_an_export_overwrites_nothing() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    let service = json!({"name": "old", "host": "a.test"});
    kong.admin().post("/services", &service).expecting(201);
    let file = "_format_version: '3.0'\nservices:\n- {name: new, host: b.test}\n";
    fs::write(kong.path("new.yml"), file).expect("a file can be written");
    let imported = "parse successful, beginning import\nimport successful\n";
    kong.check(&["config", "db_import", "new.yml"], imported);
    for name in ["old", "new"] {
        kong.admin().get(&format!("/services/{name}")).expecting(200);
    }

    kong.check(&["config", "db_export"], "");
    let exported = fs::read_to_string(kong.path("kong.yml")).expect("an exported file");
    assert!(
        exported.contains("a.test") && exported.contains("b.test"),
        "{exported}"
    );
    let refused = kong.run(&["config", "db_export"]).expecting(1);
    assert!(refused.stderr.contains("kong.yml already exists"), "{refused:?}");
}

#[test]
fn a_drained_node_is_not_ready_and_goes_on_serving() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    let status = Admin::at(kong.ports.status);
    status.get("/status/ready").expecting(200);
    kong.check(&["drain"], "Kong's status successfully changed to 'draining'\n");
    status.get("/status/ready").expecting(503);
    kong.check(&["health"], "nginx.......running\n\nKong is healthy at PREFIX\n");
}

#[test]
fn the_variables_of_a_vault_are_found_through_the_running_node() {
    let kong = Kong::new();
    kong.check(&["start"], "Kong started\n");
    let vault = json!({"name": "env", "prefix": "mine", "config": {"prefix": "my_"}});
    kong.admin().post("/vaults", &vault).expecting(201);
    let get = |reference: &str| {
        let mut command = kong.command(&["vault", "get", reference]);
        command.env("MY_KEY", "value");
        program::finish(command)
    };
    assert_eq!(get("{vault://mine/key}").expecting(0).stdout, "value\n");
    let refused = get("other/key").expecting(1);
    assert!(refused.stderr.contains("404"), "{refused:?}");
}

#[test]
fn an_import_without_a_node_says_what_is_missing() {
    let kong = Kong::new();
    fs::write(kong.path("kong.yml"), "_format_version: '3.0'\n").expect("a file can be written");
    let mut command = kong.command(&["config", "db_import", "kong.yml"]);
    command.env("TROOP_ADMIN", kong.ports.admin.to_string());
    let refused = program::finish(command).expecting(1);
    assert!(
        refused.stderr.contains("needs a running node: set TROOP_ADMIN"),
        "{refused:?}"
    );
}

#[test]
fn a_daemon_that_cannot_start_says_why() {
    let kong = Kong::new();
    let _taken = std::net::TcpListener::bind(kong.ports.admin).expect("the port is free");
    let refused = kong.run(&["start"]).expecting(1);
    assert!(
        refused.stderr.starts_with("Error: the node did not start:\n"),
        "{refused:?}"
    );
    assert!(refused.stderr.contains("admin_listen"), "{refused:?}");
}

#[test]
fn in_containers_the_node_is_the_started_process() {
    let kong = Kong::new();
    let entrypoint = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/package/entrypoint.sh");
    let direct = kong.command(&[]);
    let mut command = Command::new(entrypoint);
    command
        .env_clear()
        .envs(direct.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.arg(kong.path("kong")).args(["start", "--vv"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut node = command.spawn().expect("the script can be run");
    eventually(DEADLINE, "kong health", || {
        let health = kong.run(&["health"]);
        (health.code == Some(0)).then_some(()).ok_or(health.stderr)
    });
    let pid = fs::read_to_string(kong.path("prefix/pids/nginx.pid")).expect("a process id");
    assert_eq!(pid.trim(), node.id().to_string());
    kong.check(&["quit", "-t", "60"], "Kong stopped (gracefully)\n");
    assert_eq!(node.wait().expect("it was started").code(), Some(0));
}

#[test]
fn config_parse_accepts_what_a_start_accepts() {
    let expression = "routes:\n- {name: a, expression: 'http.path == \"/a\"'}\n";
    let plugin = "plugins:\n- {name: cors}\n";
    for (variable, text, code) in [
        (("KONG_ROUTER_FLAVOR", "expressions"), expression, 0),
        (("KONG_ROUTER_FLAVOR", "traditional"), expression, 1),
        (("KONG_PLUGINS", "bundled"), plugin, 0),
        (("KONG_PLUGINS", "key-auth"), plugin, 1),
        (("KONG_PLUGINS", "bundled"), "_info: {select_tags: [a]}\n", 0),
        (("KONG_PLUGINS", "bundled"), "_info: {select_tags: a}\n", 1),
    ] {
        let kong = Kong::new();
        let file = kong.path("kong.yml");
        fs::write(&file, format!("_format_version: '3.0'\n{text}")).expect("a file can be written");
        for arguments in [&["config", "parse", "kong.yml"][..], &["start"]] {
            let mut command = kong.command(arguments);
            command
                .env(variable.0, variable.1)
                .env("KONG_DECLARATIVE_CONFIG", &file);
            let finished = program::finish(command);
            assert_eq!(finished.code, Some(code), "{variable:?} {text} {finished:?}");
        }
    }
}
