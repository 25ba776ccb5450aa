//! `troop snapshot …` on files, without a node.

use super::*;
use std::{fs::File, path::Path};
use troop_backup::{Head, SnapshotWriter, format::FORMAT};
use troop_store::state::StateSummary;

/// Writes an empty snapshot file.
fn write(path: &Path) {
    let head = Head {
        format: FORMAT,
        cluster: "c".to_owned(),
        revision: 1,
        taken_at_ms: 0,
        version: "1".to_owned(),
        router_flavor: Flavor::default().as_str().to_owned(),
        lacks_usage: false,
    };
    let file = File::create(path).unwrap();
    let writer = SnapshotWriter::new(file, head, &StateSummary::default()).unwrap();
    writer.finish().unwrap();
}

#[test]
fn the_results_for_several_files_are_yaml_documents_of_their_own() {
    let directory = tempfile::tempdir().unwrap();
    let paths = ["a", "b"].map(|name| directory.path().join(name));
    paths.iter().for_each(|path| write(path));
    let [one, other] = paths.each_ref().map(|path| path.to_str().unwrap());
    let result = run_command(&["snapshot", "verify", "--output", "yaml", one, other]);
    assert_eq!(result.code, exit::OK, "{}", result.errors);
    let documents: Vec<&str> = result.output.split("---\n").collect();
    assert_eq!(documents.len(), 2, "{}", result.output);
    assert!(
        documents[0].contains(one) && documents[1].contains(other),
        "{}",
        result.output
    );
}
