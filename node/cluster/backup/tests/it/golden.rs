//! The golden file of the format. Later versions must be able to read it.
//!
//! `TROOP_WRITE_GOLDEN=1 cargo test -p troop-backup golden` writes it. Another format needs another number in the
//! head and another file beside this one. Only the content is compared, because another version of the compressor
//! may write other bytes.

use crate::sample::snapshot;
use std::{env, fs, path::PathBuf};
use troop_backup::{SnapshotReader, verify};
use troop_store::{Revision, state::StateSummary};

#[test]
fn the_format_of_snapshot_files_is_still_read() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden/format-1.snapshot");
    let (written, contents) = snapshot(7);
    if env::var_os("TROOP_WRITE_GOLDEN").is_some() {
        fs::write(&path, &written).unwrap();
    }
    let kept = fs::read(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let read = verify(&kept[..]).unwrap();
    assert_eq!((&read.head, &read.totals), (&contents.head, &contents.totals));
    let summary = StateSummary {
        revision: Revision::new(7),
        digest: read.totals.digest,
        chain: 0x0102_0304,
        events_from: Revision::new(2),
        events_kept: 1,
    };
    assert_eq!(read.summary(), summary);
    let (mut old, mut new) = (
        SnapshotReader::open(&kept[..]).unwrap(),
        SnapshotReader::open(&written[..]).unwrap(),
    );
    while let Some(block) = new.next_block().unwrap() {
        assert_eq!(old.next_block().unwrap(), Some(block));
    }
    assert_eq!(old.next_block().unwrap(), None);
}
