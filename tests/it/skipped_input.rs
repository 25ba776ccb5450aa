//! Entities are not deleted because a file, or a part of one, was left out without a word.

use rustix::process::Signal;
use serde_json::json;
use std::{
    fs,
    os::unix::fs::{FileExt, symlink},
    path::PathBuf,
};
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    node::Node,
    program::{self, Finished},
};

struct Files(TempDir);

impl Files {
    /// Each file has one service with a name of its own.
    fn with(paths: &[&str]) -> Self {
        let files = Files(tempfile::tempdir().expect("a directory"));
        for (at, path) in paths.iter().enumerate() {
            files.write(path, &service(&format!("s{at}")));
        }
        files
    }

    fn path(&self, path: &str) -> String {
        self.0.path().join(path).display().to_string()
    }

    fn write(&self, path: &str, text: &str) {
        let path = PathBuf::from(self.path(path));
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect("a file");
    }

    fn link(&self, path: &str, target: &str) {
        symlink(target, self.path(path)).expect("a link");
    }

    fn validate(&self, path: &str) -> Finished {
        program::run(&["config", "validate", &self.path(path), "--output", "json"])
    }

    /// Checks how many services are read, and what is named as skipped.
    #[track_caller]
    fn check(&self, folder: &str, services: usize, skipped: &[&str]) {
        let validated = self.validate(folder).expecting(0);
        assert_eq!(validated.json()["records"], services, "{validated:?}");
        let start = format!("troop: warning: skipped {}/", self.path(folder));
        let lines = validated.stderr.lines();
        let named = lines.map(|line| Some(line.strip_prefix(&start)?.split_once(": ")?.0));
        assert_eq!(
            named.collect::<Option<Vec<_>>>().as_deref(),
            Some(skipped),
            "{validated:?}"
        );
    }

    #[track_caller]
    fn check_refused(&self, path: &str, reason: &str) {
        let refused = self.validate(path).expecting(1);
        assert!(refused.stderr.contains(reason), "{refused:?}");
    }
}

fn service(name: &str) -> String {
    format!("_format_version: '3.0'\nservices:\n- name: {name}\n  host: a.test\n")
}

fn services(node: &Node) -> usize {
    node.admin().get("/services").json()["data"]
        .as_array()
        .map_or(0, Vec::len)
}

#[test]
fn apply_keeps_the_services_of_a_file_that_is_renamed_or_moved_behind_a_link() {
    let node = Node::single(&[]);
    let files = Files::with(&["d/a.yml", "d/b.yml", "d/team/c.yml"]);
    let apply = || node.run_command(&["config", "apply", &files.path("d")]);
    apply().expecting(0);
    fs::rename(files.path("d/b.yml"), files.path("d/B.YML")).unwrap();
    fs::rename(files.path("d/team"), files.path("elsewhere")).unwrap();
    files.link("d/team", "../elsewhere");
    assert_eq!(apply().expecting(0).stdout, "nothing to change\n");
    fs::remove_dir_all(files.path("elsewhere")).unwrap();
    assert!(
        apply()
            .expecting(1)
            .stderr
            .contains("d/team: the link to ../elsewhere is broken")
    );
    assert_eq!(services(&node), 3);
}

#[test]
fn extensions_count_in_any_letter_case_and_other_entries_are_named() {
    let read = ["d/a.YAML", "d/b.Yml", "d/c.JSON", "d/folder.yml/e.yaml"];
    let others = ["d/.hidden.yml", "d/.old/f.yml", "d/g.yml.txt", "d/h"];
    let files = Files::with(&[read, others].concat());
    fs::create_dir(files.path("d/empty")).unwrap();
    files.check("d", 4, &[".hidden.yml", ".old", "empty", "g.yml.txt", "h"]);
}

#[test]
fn links_in_a_circle_or_to_the_same_place_add_nothing() {
    let files = Files::with(&["d/a.yml", "d/sub/b.yml", "outside.yml"]);
    files.link("d/same.yml", "a.yml");
    files.link("d/sub/back", "..");
    files.link("d/twice", "sub");
    files.link("d/up", "..");
    files.check("d", 2, &["same.yml", "sub/back", "twice", "up"]);
}

#[test]
fn a_mount_of_kubernetes_is_read_once_without_warnings() {
    let files = Files::with(&["d/..2026_01_01/a.yml", "d/..2026_01_01/sub/b.yml"]);
    files.link("d/..data", "..2026_01_01");
    files.link("d/a.yml", "..data/a.yml");
    files.link("d/sub", "..data/sub");
    files.check("d", 2, &[]);
}

#[test]
fn an_entry_that_cannot_be_read_is_an_error() {
    let files = Files::with(&[
        "broken/a.yml",
        "circle/a.yml",
        "pipe/a.yml",
        "empty/a.yml",
        "none/a.txt",
    ]);
    files.link("broken/b.yml", "gone.yml");
    files.check_refused("broken", "b.yml: the link to gone.yml is broken");
    files.link("circle/b", "b");
    files.check_refused("circle", "b: the link to b is broken");
    rustix::fs::mkfifoat(rustix::fs::CWD, files.path("pipe/b.yml"), rustix::fs::Mode::RUSR).unwrap();
    files.check_refused("pipe", "b.yml: it is no regular file");
    files.write("empty/b.yml", "");
    files.check_refused("empty", "b.yml: the file is empty");
    files.check_refused("none", "a.txt: its name does not end with");
}

#[test]
fn a_file_over_the_limit_is_refused_also_if_its_variables_make_it_shorter() {
    let files = Files::with(&[]);
    let start = "_format_version: '3.0'\n_comment: a${{ env \"DECK_EMPTY\" }}\n";
    files.write("a.yml", &format!("{start}#"));
    // The comment is a hole in the file, so it is not written to the disk.
    let file = fs::File::options().write(true).open(files.path("a.yml")).unwrap();
    file.write_all_at(b"\nservices: [{host: a.test}]\n", 257 << 20)
        .unwrap();
    let mut validate = program::command();
    validate
        .args(["config", "validate", &files.path("a.yml")])
        .env("DECK_EMPTY", "");
    let refused = program::finish(validate).expecting(1);
    assert!(refused.stderr.contains("limit"), "{refused:?}");
}

#[test]
fn a_duplicate_key_that_drops_entities_deletes_none() {
    let node = Node::single(&[]);
    let files = Files::with(&["d/a.yml", "d/b.yml"]);
    node.run_command(&["config", "apply", &files.path("d")])
        .expecting(0);
    let apply = |text: &str| {
        files.write("joined", text);
        node.run_command(&["config", "apply", &files.path("joined")])
    };
    for (text, key) in [
        (service("s0") + &service("s1"), "services"),
        (
            r#"{"_format_version": "3.0", "services": [{"name": "s0", "host": "a.test"}], "services": []}"#
                .to_owned(),
            "services",
        ),
        (
            service("s0") + "_info: {select_tags: [team]}\n_info: {}\n",
            "_info",
        ),
    ] {
        let refused = apply(&text).expecting(1);
        assert!(
            refused.stderr.contains(&format!("{key}: given twice")),
            "{refused:?}"
        );
    }
    assert_eq!(services(&node), 2);
    // A single value that is given twice hides no entity.
    apply(&(service("s0") + "  host: b.test\n")).expecting(0);
    assert_eq!(services(&node), 1);
}

#[test]
fn a_node_names_what_it_leaves_out_of_its_declarative_config_also_at_a_reload() {
    let files = Files::with(&["kong.yml"]);
    let node = Node::single(&[
        ("database", "off"),
        ("declarative_config", &files.path("kong.yml")),
        ("declarative_config_string", r#"{"_format_version": "3.0"}"#),
    ]);
    assert!(node.log().contains("declarative_config_string is ignored"));
    for (text, warning) in [
        (
            service("a") + "---\n" + &service("b"),
            "only the first YAML document",
        ),
        (service("a") + &service("b"), "services: given twice"),
    ] {
        files.write("kong.yml", &text);
        node.signal(Signal::HUP);
        eventually(DEADLINE, warning, || {
            node.log().contains(warning).then_some(()).ok_or("not logged")
        });
    }
}

#[test]
fn an_import_fails_if_a_list_breaks_off() {
    let node = Node::single(&[]);
    let first = json!({"data": [], "offset": "b", "next": "/services?offset=b"});
    for (status, second, reason) in [
        (404, json!({"message": "Not found"}), "404"),
        (200, json!({"message": "log in first"}), "has no list"),
        (200, first.clone(), "names itself"),
        (
            200,
            json!({"data": [], "next": "/services?page=3"}),
            "without an offset",
        ),
    ] {
        let first = first.clone();
        let kong = HttpServer::start(move |request| {
            let (status, body) = match request.target.as_str() {
                "/" => (200, json!({"version": "3.9.1"})),
                target if target.contains("offset=b") => (status, second.clone()),
                target if target.starts_with("/services?") => (200, first.clone()),
                _ => (200, json!({"data": []})),
            };
            (status, Vec::new(), body.to_string())
        });
        let import = node.run_command(&["import", "--from", &format!("http://{}", kong.address())]);
        assert!(import.expecting(1).stderr.contains(reason), "{reason}");
    }
}

#[test]
fn plugin_add_names_the_files_of_the_plugin_that_it_does_not_upload() {
    let files = Files::with(&[
        "p/handler.lua",
        "p/schema.lua",
        "p/DAOS.LUA",
        "p/rules/deny.json",
        "README.md",
    ]);
    files.link("p/lib", "gone");
    let uploaded = r#"{"name": "p", "version": "1.0.0", "priority": 1, "revision": 1}"#;
    let node = HttpServer::start(|request| match request.method.as_str() {
        "PUT" => (200, Vec::new(), uploaded.to_owned()),
        _ => (404, Vec::new(), r#"{"message": "Not found"}"#.to_owned()),
    });
    let added = program::run(&[
        "plugin",
        "add",
        &files.path(""),
        "--admin",
        &node.address().to_string(),
    ]);
    let stderr = added.expecting(0).stderr;
    let named: Vec<_> = stderr
        .lines()
        .filter_map(|line| line.split(": ").nth(2))
        .collect();
    assert_eq!(
        named,
        ["skipped DAOS.LUA", "skipped lib", "skipped rules/deny.json"]
    );
}
