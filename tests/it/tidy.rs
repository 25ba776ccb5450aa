//! Rules for the source tree: layers, manifests, names of files, length of functions, tests named in the guarantees,
//! releases named in the manual.
//!
//! Files are read as plain text. The root manifest lists the members, each below the comment with the number
//! of its layer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use troop_tests::{program, release};

/// A longer function usually has several jobs.
const FUNCTION_MAX_LINES: usize = 100;

/// A function with no more statements than this is a table, and may have any length.
const TABLE_MAX_STATEMENTS: usize = 10;

/// Functions that are older than the limit. The list only gets shorter.
const LONG_FUNCTIONS: [&str; 3] = [
    "node/control/admin/tests/it/access_rules.rs: with_entities",
    "node/control/cli/src/command/config.rs: run",
    "tests/it/stream_proxying.rs: stream_sessions_are_reported_by_plugins_metrics_and_access_log",
];

/// Generic names.
const GENERIC_NAMES: [&str; 8] = [
    "util", "utils", "helper", "helpers", "common", "misc", "manager", "mod",
];

#[test]
fn imports_go_strictly_down_the_layers() {
    let workspace = Workspace::read();
    for member in &workspace.members {
        for import in member.workspace_imports(&["dependencies", "build-dependencies"]) {
            let below = workspace.layer_of(&import);
            assert!(
                below < member.layer,
                "{} (layer {}) imports {import} (layer {below}); move the shared code to a lower layer",
                member.name,
                member.layer
            );
        }
    }
}

/// The folders below `node/`, lowest first.
const FOLDERS: [&str; 6] = ["base", "config", "cluster", "proxy", "plugins", "control"];

#[test]
fn a_folder_of_the_node_imports_only_lower_folders() {
    let members = Workspace::read().members;
    let rank = |member: &Member| {
        let folder = member.path.strip_prefix("node/")?.split('/').next()?;
        let rank = FOLDERS.iter().position(|own| *own == folder);
        Some(rank.unwrap_or_else(|| panic!("node/{folder} is not among the folders")))
    };
    for member in members.iter().filter(|member| rank(member).is_some()) {
        let imports = member.workspace_imports(&["dependencies", "build-dependencies"]);
        for imported in members.iter().filter(|other| imports.contains(&other.name)) {
            let (own, other) = (&member.path, &imported.path);
            assert!(rank(imported) <= rank(member), "{own} imports {other}");
        }
    }
}

/// The bodies of the Admin API change often, and every plugin would be compiled again each time.
#[test]
fn no_bundled_plugin_depends_on_the_types_of_the_admin_api() {
    let members = Workspace::read().members;
    let mut chains = vec![vec!["troop-plugins".to_owned()]];
    let mut seen = BTreeSet::new();
    while let Some(chain) = chains.pop() {
        let member = members.iter().find(|member| Some(&member.name) == chain.last());
        for import in member.expect("a member").workspace_imports(&["dependencies"]) {
            assert_ne!(import, "troop-api-types", "through {chain:?}");
            if seen.insert(import.clone()) {
                chains.push([chain.clone(), vec![import]].concat());
            }
        }
    }
    assert!(seen.contains("troop-schema"), "{seen:?}");
}

/// Workspaces of their own, in no layer.
const OUTSIDE: [&str; 1] = ["proto/generator"];

/// Crates that may import the replicated store itself. All others use the store trait.
const STORE_USERS: [&str; 6] = [
    "troop-cluster",
    "troop-replica",
    "troop",
    "troop-tests",
    "troop-benches",
    "troop-simulation",
];

/// The product code that may propose a transaction itself: the store, the cluster's own rows, and the writer.
const PROPOSERS: [&str; 5] = [
    "raft-store/",
    "node/cluster/encryption/",
    "node/cluster/members/",
    "node/config/writer/",
    "node/control/replica/src/encryption.rs",
];

#[test]
fn only_the_writer_and_the_cluster_hold_a_store_that_takes_transactions() {
    for (path, text) in sources() {
        let is_product = path.starts_with("node/") && path.contains("/src/");
        let is_allowed = !is_product || PROPOSERS.iter().any(|allowed| path.starts_with(allowed));
        assert!(
            is_allowed || !text.contains("WritableStore"),
            "{path} goes around the plan"
        );
    }
}

#[test]
fn only_listed_crates_import_the_raft_store() {
    for member in &Workspace::read().members {
        let sections = ["dependencies", "dev-dependencies", "build-dependencies"];
        let names_it = member
            .workspace_imports(&sections)
            .iter()
            .any(|import| import == "troop-raft-store");
        assert!(
            !names_it || STORE_USERS.contains(&member.name.as_str()),
            "{}",
            member.name
        );
    }
}

/// What opens a connection, looks up a name, or sets up the client side of TLS or HTTP.
const OUTGOING: [&str; 13] = [
    "TcpStream::connect",
    "TcpSocket::new",
    "UdpSocket::bind",
    "UnixStream::connect",
    "UnixDatagram::unbound",
    "lookup_host",
    "to_socket_addrs",
    "hickory_resolver",
    "ClientConfig::builder",
    "TlsConnector",
    "ServerCertVerifier for",
    "client::conn::",
    "client::legacy",
];

const MAY_CONNECT: [&str; 6] = [
    "node/base/client/",
    "node/base/dns/",
    // It writes only to the local socket that systemd has given to the process, and must not await.
    "node/base/runtime/src/service_manager.rs",
    "node/proxy/backends/",
    "node/proxy/gateway/",
    "node/cluster/members/",
];

#[test]
fn only_the_client_the_gateway_and_the_peer_network_open_connections() {
    let mut found = Vec::new();
    for (path, text) in sources() {
        let is_program = path.starts_with("node/") || path.starts_with("raft-store/");
        let is_test = path.contains("/test") || path.contains("/examples/");
        if !is_program || is_test || MAY_CONNECT.iter().any(|allowed| path.starts_with(allowed)) {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let used = OUTGOING.iter().filter(|call| code.contains(**call));
        found.extend(used.map(|call| format!("{path}: {call}")));
    }
    assert!(
        found.is_empty(),
        "call other servers through troop-client: {found:#?}"
    );
}

/// What reasons about a configuration asks the descriptors of plugins.
const WITHOUT_PLUGIN_NAMES: [&str; 9] = [
    "node/config/access/src/",
    "node/config/lint/src/",
    "node/config/model/src/",
    "node/control/admin/src/guards/",
    "node/proxy/backends/src/",
    "node/proxy/compiled/src/",
    "node/proxy/gateway/src/",
    "node/proxy/http/src/",
    "node/proxy/impact/src/",
];

/// They are also fields of routes, or words from which the preview guesses what the plugin of somebody else does.
const ALSO_OTHER_WORDS: [&str; 5] = ["cors", "redirect", "jwt", "oidc", "rate-limiting"];

#[test]
fn the_model_and_its_readers_know_no_plugin_by_name() {
    let sources = sources();
    let plugins = sources
        .iter()
        .filter(|(path, text)| path.starts_with("node/plugins/") && text.contains("const DESCRIPTOR"));
    let names =
        plugins.filter_map(|(path, _)| Some(path.rsplit_once('/')?.1.strip_suffix(".rs")?.replace('_', "-")));
    let names: Vec<String> = names
        .filter(|name| !ALSO_OTHER_WORDS.contains(&name.as_str()))
        .collect();
    assert!(names.len() > 40, "{names:?}");
    let mut found = Vec::new();
    for (path, text) in sources.iter().filter(|(path, _)| !path.contains("tests")) {
        if WITHOUT_PLUGIN_NAMES.iter().any(|folder| path.starts_with(folder)) {
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let used = names.iter().filter(|name| code.contains(&format!("\"{name}\"")));
            found.extend(used.map(|name| format!("{path}: {name}")));
        }
    }
    assert!(found.is_empty(), "say it in the plugin's descriptor: {found:#?}");
}

#[test]
fn every_crate_is_listed_in_a_layer() {
    let workspace = Workspace::read();
    let mut found = Vec::new();
    walk(&root(), &mut |path| {
        if path.file_name().is_some_and(|name| name == "Cargo.toml") {
            found.push(relative(path.parent().expect("a file has a directory")));
        }
    });
    found.retain(|path| !path.is_empty() && !OUTSIDE.contains(&path.as_str()));
    found.sort();
    let mut listed: Vec<_> = workspace
        .members
        .iter()
        .map(|member| member.path.clone())
        .collect();
    listed.sort();
    assert_eq!(found, listed);
}

/// The crates that do not forbid `unsafe`. Only the first is part of the program.
const WITH_UNSAFE: [&str; 2] = ["troop-lua-native", "troop-simulation"];

#[test]
fn every_crate_uses_the_workspace_lints_and_has_no_features() {
    for member in Workspace::read().members {
        let lints = member.sections.get("lints").cloned().unwrap_or_default();
        assert!(
            lints.contains(&"workspace = true".to_owned()) || WITH_UNSAFE.contains(&member.name.as_str()),
            "{}: no [lints] workspace = true",
            member.name
        );
        assert!(
            !member.sections.contains_key("features"),
            "{}: workspace crates must not have cargo features",
            member.name
        );
    }
}

#[test]
fn every_dependency_is_named_once_in_the_root_manifest() {
    for member in Workspace::read().members {
        for (section, lines) in &member.sections {
            if !section.ends_with("dependencies") {
                continue;
            }
            for line in lines {
                let shared = line.contains(".workspace = true") || line.contains("workspace = true,");
                assert!(shared, "{} [{section}]: {line}", member.name);
            }
        }
    }
}

#[test]
fn dependencies_have_the_same_features_for_the_binary_and_for_all_tests() {
    let crates = |selection: &str| {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--locked", "--prefix=none", "--format={p} {f}", selection])
            .current_dir(root());
        program::finish(tree).expecting(0).stdout.replace(" (*)", "")
    };
    let (of_binary, of_all) = (crates("--package=troop"), crates("--workspace"));
    assert!(of_binary.contains("\ntokio v"), "{of_binary}");
    let of_all: BTreeSet<_> = of_all.lines().collect();
    let twice: BTreeSet<_> = of_binary.lines().filter(|line| !of_all.contains(line)).collect();
    assert!(
        twice.is_empty(),
        "add their other features to the dev-dependencies in node/Cargo.toml: {twice:#?}"
    );
}

#[test]
fn no_comment_has_a_doctest() {
    for (path, text) in sources() {
        let comments = text
            .lines()
            .map(str::trim)
            .filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
        let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
        for language in fences.step_by(2) {
            assert_eq!(
                language, "text",
                "{path}: `./ci test` runs no doctests; write a test"
            );
        }
    }
}

#[test]
fn every_source_file_starts_with_a_header() {
    for (path, text) in sources() {
        assert!(text.starts_with("//!"), "{path} does not start with //!");
    }
}

/// Their results must be the same on every node.
#[test]
fn pure_logic_does_not_read_the_clock() {
    let pure = [
        "node/config/catalog/src/",
        "node/config/model/src/",
        "node/config/schema/src/",
        "node/config/router/src/",
        "raft-store/txn/src/",
    ];
    let mut checked = sources();
    checked.retain(|(path, _)| pure.iter().any(|folder| path.starts_with(folder)));
    assert!(!checked.is_empty());
    for (path, text) in checked {
        let reads = ["clock::", "::clock", "SystemTime::now"]
            .iter()
            .any(|call| text.contains(call));
        assert!(!reads, "{path} reads the clock; pass the time in");
    }
}

/// The `http` crate refuses a string that is not ASCII, and most callers would then drop the header silently.
#[test]
fn header_values_are_made_from_bytes() {
    let of_node = sources()
        .into_iter()
        .filter(|(path, _)| path.starts_with("node/"));
    for (path, text) in of_node.filter(|(path, _)| !path.ends_with("stdx/src/header_value.rs")) {
        for conversion in ["HeaderValue::from_str", "HeaderValue::try_from"] {
            assert!(!text.contains(conversion), "{path}: use troop_stdx::header_value");
        }
    }
}

#[test]
fn no_new_function_is_too_long() {
    let mut found = Vec::new();
    // The code in `proto` is generated.
    for (path, text) in sources()
        .iter()
        .filter(|(path, _)| !path.starts_with("proto/src/"))
    {
        found.extend(long_functions(text).iter().map(|name| format!("{path}: {name}")));
    }
    found.sort();
    assert_eq!(found, LONG_FUNCTIONS, "split a function by its jobs");
}

/// As rustfmt writes them, a function ends with a brace at the indentation of its first line.
fn long_functions(text: &str) -> Vec<&str> {
    let lines: Vec<&str> = text.lines().collect();
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let long = lines.iter().enumerate().filter_map(|(at, first)| {
        let (qualifiers, rest) = first.split_once("fn ")?;
        let is_qualifier = |word: &str| word.starts_with("pub") || ["async", "const"].contains(&word);
        let is_last = |line: &&str| indentation(line) == indentation(first) && line.ends_with(['}', ';']);
        let length = lines[at..].iter().position(is_last)? + 1;
        let statements = lines[at..at + length].iter().filter(|line| line.ends_with(';'));
        let is_long = length > FUNCTION_MAX_LINES && statements.count() > TABLE_MAX_STATEMENTS;
        let is_function = qualifiers.split_whitespace().all(is_qualifier);
        rest.split(['(', '<']).next().filter(|_| is_function && is_long)
    });
    long.collect()
}

#[test]
fn no_file_has_a_generic_name() {
    for (path, _) in sources() {
        let stem = Path::new(&path)
            .file_stem()
            .and_then(|stem| stem.to_str())
            .unwrap_or_default();
        assert!(
            !GENERIC_NAMES.contains(&stem),
            "{path}: name it after its subject"
        );
    }
}

#[test]
fn every_test_named_in_the_guarantees_exists() {
    let page = read(&root().join("docs/internals/guarantee-tests.md"));
    let named = page
        .lines()
        .filter_map(|line| line.strip_prefix("* `")?.strip_suffix('`'));
    let sources = sources();
    for name in named {
        let definition = format!("fn {name}(");
        assert!(
            sources.iter().any(|(_, text)| text.contains(&definition)),
            "the guarantees name a missing test: {name}"
        );
    }
}

#[test]
fn every_guarantee_names_a_test() {
    let unwrapped = |path: &str| read(&root().join(path)).replace("\n\n", "¶").replace('\n', " ");
    let tests = unwrapped("docs/internals/guarantee-tests.md");
    let page = unwrapped("docs/src/concepts/guarantees.md");
    let guarantees = page
        .split("¶**")
        .skip(1)
        .filter_map(|text| text.split("**").next());
    let guarantees = Vec::from_iter(guarantees);
    assert!(!guarantees.is_empty());
    for guarantee in guarantees {
        assert!(
            tests.contains(&format!("¶**{guarantee}**¶* `")),
            "docs/internals/guarantee-tests.md names no test for: {guarantee}"
        );
    }
}

const PAGE_ABOUT_UPGRADING: &str = "docs/src/operate/upgrade.md";

/// The generated pages bring the help texts and the descriptions of settings and fields under this rule.
#[test]
fn only_the_page_about_upgrading_names_a_release() {
    let releases = names_of_releases();
    let mut pages = vec![root().join("README.md")];
    walk(&root().join("docs/src"), &mut |path| {
        let is_text = path
            .extension()
            .is_some_and(|kind| kind == "md" || kind == "yaml");
        if is_text && relative(path) != PAGE_ABOUT_UPGRADING {
            pages.push(path.to_owned());
        }
    });
    assert!(pages.len() > 100, "{pages:?}");
    let mut found = Vec::new();
    for page in pages {
        // The chart pulls the image with the tag of its own version.
        let text = read(&page).replace(concat!("/troop:", env!("CARGO_PKG_VERSION")), "");
        let named = releases_named_in(&text, &releases);
        found.extend(named.iter().map(|name| format!("{}: {name}", relative(&page))));
    }
    assert!(
        found.is_empty(),
        "describe today's product, and put upgrade steps into CHANGELOG.md: {found:#?}"
    );
}

#[test]
fn a_release_is_recognized_by_its_version_or_its_commit() {
    let releases = names_of_releases();
    for (text, expected) in [
        ("Nodes of 0.5.0.", vec!["0.5.0"]),
        ("(since v0.3.0)", vec!["0.3.0"]),
        ("as in troop\n0.1 and Release 0.4", vec!["0.1", "0.4"]),
        ("steps.md#from-91f41cf-to-020", vec!["91f41cf"]),
        ("commit 2152601d", vec!["2152601d"]),
        ("10.0.5.0/24 and 0.5 seconds", vec![]),
        ("`kong-pdk` 0.6.0 and Kong 3.9.1", vec![]),
    ] {
        assert_eq!(releases_named_in(text, &releases), expected, "{text}");
    }
}

/// Returns the versions in the headings of the changelog, and the commits of the recorded releases.
fn names_of_releases() -> Vec<String> {
    let changelog = read(&root().join("CHANGELOG.md"));
    let versions = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## ")?.split(' ').next())
        .filter(|name| name.contains('.'));
    let mut names: Vec<String> = versions.map(str::to_owned).collect();
    for folder in release::folders() {
        names.push(folder.file_name().expect("a name").display().to_string());
    }
    names
}

/// A version that follows a name in backticks belongs to that program, and one that follows "troop" or "release" is always ours.
fn releases_named_in<'a>(text: &'a str, releases: &[String]) -> Vec<&'a str> {
    let mut named = Vec::new();
    let mut previous = "";
    for chunk in text.split_whitespace() {
        let follows_program = previous.ends_with('`');
        let follows_troop = ["troop", "release"].contains(&previous.to_lowercase().as_str());
        for word in chunk.split(|c: char| !c.is_alphanumeric() && c != '.') {
            let word = word.trim_matches('.').trim_start_matches('v');
            let is_version = word.contains('.') && word.chars().all(|c| c.is_ascii_digit() || c == '.');
            let is_named = if is_version {
                follows_troop || (!follows_program && releases.iter().any(|release| release == word))
            } else {
                releases.iter().any(|commit| word.starts_with(commit))
            };
            if is_named {
                named.push(word);
            }
        }
        previous = chunk;
    }
    named
}

/// The root manifest with all its members.
struct Workspace {
    members: Vec<Member>,
}

struct Member {
    path: String,
    name: String,
    layer: u32,
    sections: BTreeMap<String, Vec<String>>,
}

impl Workspace {
    fn read() -> Workspace {
        let manifest = read(&root().join("Cargo.toml"));
        let mut members = Vec::new();
        let mut layer = None;
        for line in manifest
            .lines()
            .map(str::trim)
            .skip_while(|line| *line != "members = [")
            .skip(1)
        {
            if line == "]" {
                break;
            }
            if let Some(comment) = line.strip_prefix("# layer ") {
                layer = comment
                    .split(':')
                    .next()
                    .and_then(|number| number.trim().parse().ok());
            } else if let Some(path) = line.strip_prefix('"').and_then(|rest| rest.split('"').next()) {
                let layer = layer.unwrap_or_else(|| panic!("{path} is below no layer comment"));
                members.push(Member::read(path, layer));
            }
        }
        assert!(!members.is_empty(), "the root manifest lists no members");
        Workspace { members }
    }

    fn layer_of(&self, name: &str) -> u32 {
        let member = self.members.iter().find(|member| member.name == name);
        member.unwrap_or_else(|| panic!("{name} is not a member")).layer
    }
}

impl Member {
    fn read(path: &str, layer: u32) -> Member {
        let manifest = read(&root().join(path).join("Cargo.toml"));
        let mut sections: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut section = String::new();
        for line in manifest
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            match line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                Some(name) => section = name.trim_matches(['[', ']']).to_owned(),
                None => sections.entry(section.clone()).or_default().push(line.to_owned()),
            }
        }
        let package = sections.get("package").cloned().unwrap_or_default();
        let name = package
            .iter()
            .find_map(|line| line.strip_prefix("name = "))
            .expect("a package has a name");
        Member {
            path: path.to_owned(),
            name: name.trim_matches('"').to_owned(),
            layer,
            sections,
        }
    }

    /// Imports of crates of this workspace in these sections.
    fn workspace_imports(&self, sections: &[&str]) -> Vec<String> {
        let lines = sections
            .iter()
            .filter_map(|section| self.sections.get(*section))
            .flatten();
        let names = lines.filter_map(|line| line.split(['.', ' ', '=']).next());
        names
            .filter(|name| *name == "troop" || name.starts_with("troop-"))
            .map(str::to_owned)
            .collect()
    }
}

/// Every Rust file of the tree: path below the root, and text.
fn sources() -> Vec<(String, String)> {
    let mut found = Vec::new();
    walk(&root(), &mut |path| {
        if path.extension().is_some_and(|extension| extension == "rs") {
            found.push((relative(path), read(path)));
        }
    });
    assert!(!found.is_empty(), "no sources found");
    found
}

fn walk(directory: &Path, visit: &mut dyn FnMut(&Path)) {
    let entries =
        std::fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    for path in entries.map(|entry| entry.expect("a readable directory").path()) {
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        if path.is_dir() && !name.starts_with('.') && name != "target" && !name.starts_with("troop-data") {
            walk(&path, visit);
        } else if path.is_file() {
            visit(&path);
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this crate is in the root")
        .to_owned()
}

/// The path relative to the root.
fn relative(path: &Path) -> String {
    path.strip_prefix(root())
        .expect("a path below the root")
        .display()
        .to_string()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
