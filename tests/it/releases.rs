//! The two promises to users of earlier releases: what a release offered is still there, and what it stored opens whole.

use std::{
    fs,
    path::{Path, PathBuf},
};
use troop_tests::{
    node::Node,
    permits::ProcessPermits,
    program,
    release::{self, data, interface, ledger, plugin_api, trusted_time, voter_change},
    removals,
    shifted_clock::ShiftedClock,
};

#[test]
fn everything_that_a_release_offered_is_still_there() {
    let root = release::source_root();
    let latest = fs::read_to_string(release::latest_file()).expect("the latest release");
    let recorded = release::folder(latest.trim()).join("interface.txt");
    let recorded = fs::read_to_string(recorded).expect("a recorded interface");
    assert!(recorded.contains("command troop start\n"));
    let offered = recorded.lines().map(str::to_owned).collect();
    let mut current = interface::of(program::program(), &root);
    interface::add_unlisted(program::program(), &offered, &mut current);
    let changelog = fs::read_to_string(root.join("CHANGELOG.md")).expect("the changelog");
    let disagreements = removals::disagreements(&changelog, &offered, &current);
    assert!(disagreements.is_empty(), "{}", disagreements.join("\n"));
}

#[test]
fn no_type_of_the_plugin_api_has_a_new_member_that_plugins_would_have_to_name() {
    let latest = fs::read_to_string(release::latest_file()).expect("the latest release");
    let recorded = release::folder(latest.trim()).join("interface.txt");
    let recorded = fs::read_to_string(recorded).expect("a recorded interface");
    let was_offered = |item: &str| recorded.contains(&format!("plugin-api {item}\n"));
    let mut required = plugin_api::items(&release::source_root()).required;
    for member in ["LogRecord::status", "Source::Gateway", "Plugin::configure"] {
        assert!(required.contains(member), "{member}: {required:?}");
    }
    required.retain(|member| {
        let (owner, _) = member.split_once("::").expect("a member of a type");
        was_offered(owner) && !was_offered(member)
    });
    assert!(
        required.is_empty(),
        "these break plugins of the latest release; add a method or a default instead: {required:?}"
    );
}

#[test]
fn the_data_directory_of_every_release_opens_whole() {
    let _permits = ProcessPermits::take(1);
    for (archive, contents) in recorded(".tar.gz") {
        let mut node = node_for(&archive);
        data::unpack(&archive, &node);
        // What the first start has migrated must open again.
        for _ in 0..2 {
            node.kill();
            node.start();
            node.wait_healthy();
        }
        data::check(&node, &contents, false);
    }
}

#[test]
fn the_snapshot_of_every_release_is_restored_whole() {
    let _permits = ProcessPermits::take(1);
    for (snapshot, contents) in recorded(".snapshot") {
        let mut node = node_for(&snapshot);
        let path = snapshot.to_str().expect("text");
        node.run_with_settings("snapshot restore", &[path]).expecting(0);
        node.start();
        node.wait_healthy();
        data::check(&node, &contents, true);
    }
}

#[test]
fn a_change_of_the_voters_that_a_release_began_is_understood_in_a_copy_of_its_directory() {
    let _permits = ProcessPermits::take(1);
    let folders = release::folders().into_iter();
    let mut archives: Vec<_> = folders
        .map(|folder| folder.join(voter_change::FILE_NAME))
        .collect();
    archives.retain(|archive| archive.exists());
    assert!(!archives.is_empty(), "no change of the voters is recorded");
    for archive in archives {
        voter_change::check(&archive);
    }
}

#[test]
fn the_ledger_in_the_data_directory_of_a_release_shows_the_same_counts_and_counts_on() {
    let (_permits, clock) = (ProcessPermits::take(1), ShiftedClock::compile());
    for (archive, reports) in recorded_ledgers(".tar.gz") {
        let mut node = node_for(&archive);
        clock.set(&mut node, ledger::REOPENED_AT_S);
        data::unpack(&archive, &node);
        // What the first start has migrated must open again.
        for _ in 0..2 {
            node.start();
            node.wait_healthy();
            ledger::check_reports(&node, &reports, false);
            assert_eq!(node.stop(), Some(0));
        }
        node.start();
        node.wait_healthy();
        ledger::check_counting(&node);
    }
}

#[test]
fn the_ledger_in_the_snapshot_of_a_release_shows_the_same_counts_and_counts_on() {
    let (_permits, clock) = (ProcessPermits::take(1), ShiftedClock::compile());
    for (snapshot, reports) in recorded_ledgers(".snapshot") {
        let mut node = node_for(&snapshot);
        clock.set(&mut node, ledger::REOPENED_AT_S);
        let path = snapshot.to_str().expect("text");
        node.run_with_settings("snapshot restore", &[path]).expecting(0);
        node.start();
        node.wait_healthy();
        ledger::check_reports(&node, &reports, true);
        ledger::check_counting(&node);
    }
}

#[test]
fn the_ledger_of_a_release_loses_only_what_has_expired_in_the_next_month() {
    let (_permits, clock) = (ProcessPermits::take(1), ShiftedClock::compile());
    for (archive, reports) in recorded_ledgers(".tar.gz") {
        let mut node = node_for(&archive);
        data::unpack(&archive, &node);
        ledger::check_next_month(&mut node, &clock, &reports);
    }
}

#[test]
fn the_trusted_time_of_a_release_outlasts_a_clock_that_is_a_month_ahead() {
    let (_permits, clock) = (ProcessPermits::take(1), ShiftedClock::compile());
    let mut checked = 0;
    for (archive, _) in recorded_ledgers(".tar.gz") {
        let mut node = node_for(&archive);
        data::unpack(&archive, &node);
        if trusted_time::is_stored(&node) {
            ledger::check_trusted_time(&mut node, &clock);
            checked += 1;
        }
    }
    assert!(checked > 0, "no trusted time is recorded");
}

/// The configurations of all releases in files with this ending, each with the file that lists its contents.
fn recorded(ending: &str) -> Vec<(PathBuf, PathBuf)> {
    recorded_where(ending, |path| {
        !path.ends_with(voter_change::FILE_NAME) && !ledger::is_in(path)
    })
}

/// The ledgers of all releases in files with this ending, each with the file that has its reports.
fn recorded_ledgers(ending: &str) -> Vec<(PathBuf, PathBuf)> {
    recorded_where(ending, ledger::is_in)
}

fn recorded_where(ending: &str, is_wanted: fn(&Path) -> bool) -> Vec<(PathBuf, PathBuf)> {
    let files = release::folders()
        .into_iter()
        .flat_map(|folder| release::files_in(&folder));
    let found: Vec<_> = files
        .filter(|path| is_wanted(path))
        .filter_map(|path| {
            let contents = format!("{}.json", path.to_str()?.strip_suffix(ending)?);
            Some((path, PathBuf::from(contents)))
        })
        .collect();
    assert!(!found.is_empty(), "no {ending} is recorded");
    found
}

fn node_for(file: &Path) -> Node {
    let name = file.file_name().expect("a name").to_string_lossy();
    let key = name.starts_with("encrypted").then_some(data::ENCRYPTION_KEY);
    Node::new("released", key.as_slice())
}
