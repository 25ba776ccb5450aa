//! The examples of the manual, run as they stand on the page.
//!
//! The `sh` blocks of a page are one shell session; a `text`, `json` or `http` block behind one is its
//! expected output. A page gets an empty directory and `troop` on the `PATH`, but no node and no other server. Only
//! the ports differ from the page, so that pages can be tested side by side.

mod links;
mod markdown;
mod named_files;
mod readme;
mod size;

use markdown::{Block, blocks, pages, read};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::Path,
    process::Command,
    time::Duration,
};
use troop_tests::{
    deadline::{DEADLINE, eventually, try_within, wait_for_time_left},
    permits::ProcessPermits,
    ports, program,
};

/// A page with three nodes takes 10 s on a quiet machine.
const TIMEOUT: Duration = Duration::from_secs(480);
/// Limits of the pages, with the seconds after which their counters begin anew.
const PERIODS: [(&str, u64); 5] = [
    ("hour=", 3_600),
    ("{hour:", 3_600),
    ("window_size=3600", 3_600),
    ("day=", 86_400),
    (r#""period": "day""#, 86_400),
];
/// troop's default ports.
const DEFAULT_PORTS: [u16; 5] = [8000, 8443, 8001, 8007, 7443];
/// Settings that hold the default ports.
const LISTENERS: [(&str, &str); 4] = [
    ("proxy_listen", "0.0.0.0:8000, 0.0.0.0:8443 ssl http2"),
    ("admin_listen", "127.0.0.1:8001"),
    ("status_listen", "127.0.0.1:8007"),
    ("peer_listen", "127.0.0.1:7443"),
];

macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {
        $(#[test]
        fn $name() {
            run_page($path);
        })*

        #[test]
        fn every_page_with_commands_is_tested() {
            let tested = [$($path),*];
            let missing: Vec<_> = pages()
                .into_iter()
                .filter(|page| has_commands(page) && !tested.contains(&page.as_str()))
                .collect();
            assert!(missing.is_empty(), "add these to `pages!`: {missing:?}");
        }
    };
}

pages! {
    the_readme_works: "README.md",
    start_quick_start_works: "docs/src/start/quick-start.md",
    start_https_works: "docs/src/start/https.md",
    operate_zones_works: "docs/src/operate/zones.md",
    concepts_entities_works: "docs/src/concepts/entities.md",
    concepts_plugins_works: "docs/src/concepts/plugins.md",
    concepts_revisions_works: "docs/src/concepts/revisions.md",
    guides_access_control_works: "docs/src/guides/access-control.md",
    guides_acme_works: "docs/src/guides/acme.md",
    guides_admin_api_works: "docs/src/guides/admin-api.md",
    guides_ai_budgets_works: "docs/src/guides/ai-budgets.md",
    guides_mcp_works: "docs/src/guides/mcp.md",
    guides_ai_works: "docs/src/guides/ai.md",
    guides_applications_works: "docs/src/guides/applications.md",
    guides_git_works: "docs/src/guides/git.md",
    start_other_proxies_works: "docs/src/start/other-proxies.md",
    guides_authentication_works: "docs/src/guides/authentication.md",
    guides_commands_works: "docs/src/guides/commands.md",
    guides_canary_works: "docs/src/guides/canary.md",
    guides_caching_works: "docs/src/guides/caching.md",
    guides_declarative_works: "docs/src/guides/declarative.md",
    guides_grpc_works: "docs/src/guides/grpc.md",
    guides_safe_changes_works: "docs/src/guides/safe-changes.md",
    guides_history_works: "docs/src/guides/history.md",
    reference_preview_works: "docs/src/reference/preview.md",
    guides_listeners_works: "docs/src/guides/listeners.md",
    guides_load_balancing_works: "docs/src/guides/load-balancing.md",
    guides_lua_plugins_works: "docs/src/guides/lua-plugins.md",
    guides_openid_connect_works: "docs/src/guides/openid-connect.md",
    guides_openapi_works: "docs/src/guides/openapi.md",
    guides_usage_works: "docs/src/guides/usage.md",
    guides_rate_limiting_works: "docs/src/guides/rate-limiting.md",
    guides_request_errors_works: "docs/src/guides/request-errors.md",
    guides_routing_works: "docs/src/guides/routing.md",
    guides_secrets_works: "docs/src/guides/secrets.md",
    guides_serverless_works: "docs/src/guides/serverless.md",
    guides_streams_works: "docs/src/guides/streams.md",
    guides_tls_works: "docs/src/guides/tls.md",
    guides_transformations_works: "docs/src/guides/transformations.md",
    operate_admin_security_works: "docs/src/operate/admin-security.md",
    operate_backups_works: "docs/src/operate/backups.md",
    operate_cluster_works: "docs/src/operate/cluster.md",
    operate_edges_works: "docs/src/operate/edges.md",
    operate_encryption_works: "docs/src/operate/encryption.md",
    operate_incidents_works: "docs/src/operate/incidents.md",
    operate_load_balancer_works: "docs/src/operate/load-balancer.md",
    operate_logs_works: "docs/src/operate/logs.md",
    operate_members_works: "docs/src/operate/members.md",
    operate_metrics_works: "docs/src/operate/metrics.md",
    operate_rbac_works: "docs/src/operate/rbac.md",
    operate_restart_works: "docs/src/operate/restart.md",
    operate_status_works: "docs/src/operate/status.md",
    operate_tracing_works: "docs/src/operate/tracing.md",
    operate_upgrade_works: "docs/src/operate/upgrade.md",
    kong_enterprise_works: "docs/src/kong/enterprise.md",
    kong_migrate_works: "docs/src/kong/migrate.md",
    kong_plugins_works: "docs/src/kong/plugins.md",
    kong_settings_works: "docs/src/kong/settings.md",
    reference_http_works: "docs/src/reference/http.md",
    reference_limits_works: "docs/src/reference/limits.md",
    reference_lint_works: "docs/src/reference/lint.md",
}

fn has_commands(page: &str) -> bool {
    blocks(&read(page)).iter().any(|block| block.language == "sh")
}

/// The name in the first line of a configuration file's block: `# kong.yaml`.
fn file_name(block: &Block) -> Option<&str> {
    let name = block.text.lines().next()?.strip_prefix("# ")?.trim();
    let is_name = name.contains('.') && !name.contains(' ');
    is_name.then_some(name)
}

/// Ports of the page and those that stand for them.
struct Ports(BTreeMap<u16, u16>);

impl Ports {
    fn new() -> Self {
        Ports(DEFAULT_PORTS.map(|port| (port, ports::free().port())).into())
    }

    /// Gives a free port to each number behind a colon.
    fn learn(&mut self, text: &str) {
        for (at, _) in text.match_indices(':') {
            let digits: String = text[at + 1..].chars().take_while(char::is_ascii_digit).collect();
            if let Ok(port @ 1024..) = digits.parse() {
                self.0.entry(port).or_insert_with(|| ports::free().port());
            }
        }
    }

    fn replace(&self, text: &str) -> String {
        let mut replaced = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(|char: char| char.is_ascii_digit()) {
            let (before, number) = rest.split_at(start);
            let end = number
                .find(|char: char| !char.is_ascii_digit())
                .unwrap_or(number.len());
            let (digits, behind) = number.split_at(end);
            let is_part_of_word = before.ends_with(|char: char| char.is_alphanumeric() || char == '.');
            let port = digits.parse().ok().and_then(|port: u16| self.0.get(&port));
            replaced.push_str(before);
            match port {
                Some(port) if !is_part_of_word => write!(replaced, "{port}").expect("a string takes it"),
                _ => replaced.push_str(digits),
            }
            rest = behind;
        }
        replaced + rest
    }
}

/// Kills what a page has left running, also if its test fails.
///
/// A detached node is neither a child of the shell nor in its process group. It does inherit the shell's `HOME`,
/// which is a temporary directory of this test alone.
struct Leftovers<'a> {
    home: &'a Path,
}

impl Leftovers<'_> {
    fn processes(&self) -> Vec<Pid> {
        let variable = [b"HOME=", self.home.as_os_str().as_bytes()].concat();
        let of_this_page = |process: fs::DirEntry| {
            let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
            let environment = fs::read(process.path().join("environ")).ok()?;
            let mut variables = environment.split(|byte| *byte == 0);
            variables.any(|found| found == variable).then_some(pid)
        };
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes.filter_map(of_this_page).collect()
    }
}

impl Drop for Leftovers<'_> {
    fn drop(&mut self) {
        let ended = try_within(DEADLINE, || {
            let running = self.processes();
            for pid in &running {
                // It may have ended since the list was read.
                let _ = kill_process(*pid, Signal::KILL);
            }
            if running.is_empty() { Ok(()) } else { Err(running) }
        });
        assert!(
            ended.is_ok() || std::thread::panicking(),
            "still running: {ended:?}"
        );
    }
}

fn run_page(page: &str) {
    run_examples(page, &read(page));
}

fn run_examples(page: &str, text: &str) {
    let blocks = blocks(text);
    let nodes = blocks
        .iter()
        .filter(|block| block.language == "sh")
        .map(|block| block.text.matches("troop start").count())
        .sum::<usize>();
    let _permits = ProcessPermits::take(nodes);
    for (limit, seconds) in PERIODS {
        if text.contains(limit) {
            wait_for_time_left(Duration::from_secs(seconds));
        }
    }
    let mut ports = Ports::new();
    for block in &blocks {
        ports.learn(&block.text);
    }

    let home = tempfile::tempdir().expect("a temporary directory");
    let [bin, outputs, work] = ["bin", "outputs", "work"].map(|name| home.path().join(name));
    for directory in [&bin, &outputs, &work] {
        fs::create_dir(directory).expect("a directory can be made");
    }
    // Readers download this file themselves.
    fs::write(
        work.join("GeoLite2-Country.mmdb"),
        troop_tests::countries::database(&[("192.0.2.0/24", "DE")]),
    )
    .expect("a file");
    symlink(program::program(), bin.join("troop")).expect("a link can be made");

    let mut script = String::new();
    for (number, block) in blocks.iter().enumerate() {
        let text = ports.replace(&block.text);
        if block.language == "sh" {
            let output = outputs.join(number.to_string());
            writeln!(script, "exec >{} 2>&1\n{text}", output.display()).expect("a string takes it");
        } else if let Some(name) = file_name(block) {
            let source = outputs.join(format!("{number}.file"));
            fs::write(&source, &text).expect("a file can be written");
            writeln!(
                script,
                "mkdir -p \"$(dirname {name})\"\ncp {} {name}",
                source.display()
            )
            .expect("a string takes it");
        }
    }
    let script_file = home.path().join("script");
    fs::write(&script_file, &script).expect("a file can be written");

    let mut command = Command::new("bash");
    command
        .args(["-eu", "-o", "pipefail"])
        .arg(&script_file)
        .current_dir(&work)
        .env("HOME", &work)
        .env("TROOP_ADMIN", ports.replace("127.0.0.1:8001"))
        .env(
            "PATH",
            format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default()),
        );
    // A page that sets a listener itself gets what it says.
    let sets = |name: &str| {
        let in_file = |block: &Block| file_name(block).is_some() && block.text.contains(name);
        blocks.iter().any(in_file)
    };
    for (name, value) in LISTENERS {
        if !sets(name) {
            command.env(format!("TROOP_{}", name.to_uppercase()), ports.replace(value));
        }
    }
    let _leftovers = Leftovers { home: &work };
    let finished = program::finish_within(command, TIMEOUT);
    let output_of = |number: usize| fs::read_to_string(outputs.join(number.to_string())).unwrap_or_default();
    let last = (0..blocks.len())
        .rev()
        .find(|&number| outputs.join(number.to_string()).exists());
    assert!(
        finished.code == Some(0),
        "{page}: a command of this block failed:\n{}\nIt printed:\n{}{}\nThe node:\n{}",
        last.map_or("(none)", |last| &blocks[last].text),
        last.map(output_of).unwrap_or_default(),
        finished.stderr,
        fs::read_to_string(work.join("troop-data/troop.log")).unwrap_or_default(),
    );
    for (number, pair) in blocks.windows(2).enumerate() {
        let [command, expected] = pair else { continue };
        let is_output = ["text", "json", "http"].contains(&expected.language.as_str());
        if command.language == "sh" && is_output && file_name(expected).is_none() {
            check_output(page, &ports.replace(&expected.text), &output_of(number));
        }
    }
}

/// Each line of the page occurs in the output, in their order; `…` stands for anything, and white space does
/// not count.
fn check_output(page: &str, expected: &str, output: &str) {
    let dense = |text: &str| text.split_whitespace().collect::<String>();
    let all = dense(output);
    let mut rest = all.as_str();
    for part in expected.lines().flat_map(|line| line.split('…')) {
        let part = dense(part);
        match rest.find(&part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => panic!("{page}: `{part}` is not in the output, or not in its place:\n{output}"),
        }
    }
}

#[test]
fn no_example_serves_a_directory_or_polls() {
    // A file server would publish the data directory beside it, with the Admin token.
    const FILE_SERVERS: [&str; 4] = ["http.server", "SimpleHTTPServer", "http-server", "php -S"];
    for page in pages() {
        let text = read(&page);
        for server in FILE_SERVERS {
            assert!(!text.contains(server), "{page} mentions `{server}`");
        }
        for block in blocks(&text)
            .iter()
            .filter(|block| block.language.starts_with("sh"))
        {
            let polls = block.text.split_whitespace().any(|word| word == "sleep");
            assert!(!polls, "{page} sleeps:\n{}", block.text);
        }
    }
}

#[test]
fn a_detached_node_ends_with_its_page() {
    let _permits = ProcessPermits::take(1);
    let home = tempfile::tempdir().expect("a temporary directory");
    let ports = Ports::new();
    let mut start = program::command();
    start
        .args(["start", "--detach"])
        .current_dir(home.path())
        .env("HOME", home.path());
    for (name, value) in LISTENERS {
        start.env(format!("TROOP_{}", name.to_uppercase()), ports.replace(value));
    }
    let leftovers = Leftovers { home: home.path() };
    program::finish(start).expecting(0);
    let admin = ports.replace("127.0.0.1:8001");
    program::run(&["health", "--admin", &admin]).expecting(0);
    drop(leftovers);
    // A killed process loses its environment before its sockets are closed.
    eventually(DEADLINE, "nothing listens", || {
        let health = program::run(&["health", "--admin", &admin]);
        (health.code == Some(3)).then_some(()).ok_or(health.stderr)
    });
}

#[test]
fn ports_are_replaced_and_other_numbers_stay() {
    let ports = Ports(BTreeMap::from([(8000, 1), (9000, 2)]));
    let text = "curl localhost:8000/a8000 -d 1.8000 nc -l 9000 18000";
    assert_eq!(
        ports.replace(text),
        "curl localhost:1/a8000 -d 1.8000 nc -l 2 18000"
    );
}
