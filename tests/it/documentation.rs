//! The examples of the manual, run as they stand on the page.
//!
//! The `sh` blocks of a page are one shell session; a `text`, `json` or `http` block behind one is its
//! expected output. Only the ports differ from the page, so that pages can be tested side by side.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use troop_tests::{deadline::wait_for_time_left, origin::Origin, permits::ProcessPermits, ports, program};

/// A page with three nodes takes 10 s on a quiet machine.
const TIMEOUT: Duration = Duration::from_secs(480);
/// Limits of the pages, with the seconds after which their counters begin anew.
const PERIODS: [(&str, u64); 3] = [(".minute=", 60), (".hour=", 3_600), (".day=", 86_400)];
/// The program's default ports.
const DEFAULT_PORTS: [u16; 5] = [8000, 8443, 8001, 8007, 7443];
/// Where the pages say that an HTTP server listens.
const BACKEND_PORT: u16 = 9000;
/// Settings that hold the default ports.
const LISTENERS: [(&str, &str); 4] = [
    ("proxy_listen", "0.0.0.0:8000, 0.0.0.0:8443 ssl http2"),
    ("admin_listen", "127.0.0.1:8001"),
    ("status_listen", "127.0.0.1:8007"),
    ("peer_listen", "127.0.0.1:7443"),
];
/// Starts the node that a page takes for granted, and waits for it.
const START_NODE: &str =
    "troop start >node.log 2>&1 &\nuntil troop health >/dev/null 2>&1; do sleep 0.1; done\n";

macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {
        $(#[test]
        fn $name() {
            run_page($path);
        })*

        #[test]
        fn every_page_with_commands_is_tested() {
            let tested = [$($path),*];
            let missing: Vec<_> = pages_with_commands()
                .into_iter()
                .filter(|page| !tested.contains(&page.as_str()))
                .collect();
            assert!(missing.is_empty(), "add these to `pages!`: {missing:?}");
        }
    };
}

pages! {
    the_readme_works: "README.md",
    the_introduction_works: "docs/src/introduction.md",
    the_quick_start_works: "docs/src/start/quick-start.md",
    the_page_on_the_console_works: "docs/src/guides/console.md",
    the_page_on_clusters_works: "docs/src/operate/cluster.md",
    the_page_on_edges_works: "docs/src/operate/edges.md",
    the_page_on_backups_works: "docs/src/operate/backups.md",
    the_page_on_encryption_works: "docs/src/operate/encryption.md",
    the_page_on_members_works: "docs/src/operate/members.md",
    the_page_on_failures_works: "docs/src/operate/troubleshooting.md",
    the_page_on_the_admin_api_works: "docs/src/guides/admin-api.md",
    the_page_on_access_works: "docs/src/operate/rbac.md",
    the_page_on_safe_writes_works: "docs/src/guides/safe-writes.md",
    the_page_on_routing_works: "docs/src/guides/routing.md",
    the_page_on_balancing_works: "docs/src/guides/load-balancing.md",
    the_page_on_listeners_works: "docs/src/operate/listeners.md",
    the_page_on_tls_works: "docs/src/guides/tls.md",
    the_page_on_limits_works: "docs/src/reference/limits.md",
    the_page_on_streams_works: "docs/src/guides/streams.md",
    the_page_on_history_works: "docs/src/guides/history.md",
    the_page_on_files_works: "docs/src/guides/declarative.md",
    the_page_on_moving_works: "docs/src/kong/migrate.md",
    the_page_on_differences_works: "docs/src/kong/differences.md",
    the_page_on_plugins_works: "docs/src/concepts/plugins.md",
    the_page_on_integrations_works: "docs/src/guides/serverless.md",
    the_page_on_ai_plugins_works: "docs/src/guides/ai.md",
    the_page_on_openid_connect_works: "docs/src/guides/openid-connect.md",
    the_page_on_lua_plugins_works: "docs/src/guides/lua-plugins.md",
    the_page_on_observing_works: "docs/src/operate/logs.md",
}

/// A fenced block of a page.
struct Block {
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut open: Option<Block> = None;
    for line in page.lines() {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (None, Some(language)) => {
                open = Some(Block {
                    language: language.trim().to_owned(),
                    text: String::new(),
                });
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (Some(block), None) => {
                block.text.push_str(line);
                block.text.push('\n');
            }
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "a block without an end");
    blocks
}

/// Pages of the manual that hold a block for the shell.
fn pages_with_commands() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned()];
    for entry in fs::read_dir(root().join("docs/src")).expect("the manual is there") {
        let name = entry.expect("a directory can be read").file_name();
        let name = name.to_str().expect("pages have plain names");
        if Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "md")
        {
            pages.push(format!("docs/src/{name}"));
        }
    }
    let has_commands = |page: &String| {
        let text = fs::read_to_string(root().join(page)).expect("a page can be read");
        blocks(&text).iter().any(|block| block.language == "sh")
    };
    pages.into_iter().filter(has_commands).collect()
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
    fn new(backend: u16) -> Self {
        let mut ports: BTreeMap<u16, u16> = DEFAULT_PORTS.map(|port| (port, ports::free().port())).into();
        ports.insert(BACKEND_PORT, backend);
        Ports(ports)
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

fn run_page(page: &str) {
    let text = fs::read_to_string(root().join(page)).expect("the page is there");
    let blocks = blocks(&text);
    let nodes = blocks
        .iter()
        .filter(|block| block.language == "sh")
        .map(|block| block.text.matches("troop start").count())
        .sum::<usize>();
    let _permits = ProcessPermits::take(nodes.max(1));
    for (limit, seconds) in PERIODS {
        if text.contains(limit) {
            wait_for_time_left(Duration::from_secs(seconds));
        }
    }
    let backend = Origin::start("backend");
    let mut ports = Ports::new(backend.address().port());
    for block in &blocks {
        ports.learn(&block.text);
    }

    let home = tempfile::tempdir().expect("a temporary directory");
    let [bin, outputs, work] = ["bin", "outputs", "work"].map(|name| home.path().join(name));
    for directory in [&bin, &outputs, &work] {
        fs::create_dir(directory).expect("a directory can be made");
    }
    symlink(program::program(), bin.join("troop")).expect("a link can be made");

    let mut script = String::from("trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n");
    if nodes == 0 {
        script.push_str(START_NODE);
    }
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
        fs::read_to_string(work.join("node.log")).unwrap_or_default(),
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
fn ports_are_replaced_and_other_numbers_stay() {
    let ports = Ports(BTreeMap::from([(8000, 1), (9000, 2)]));
    let text = "curl localhost:8000/a8000 -d 1.8000 http.server 9000 18000";
    assert_eq!(
        ports.replace(text),
        "curl localhost:1/a8000 -d 1.8000 http.server 2 18000"
    );
}
