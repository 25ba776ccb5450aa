//! A file that was cut or changed is never used.

use crate::sample::snapshot;
use troop_backup::{SnapshotError, verify};

#[test]
fn a_whole_file_is_verified() {
    let (file, contents) = snapshot(7);
    assert_eq!(verify(&file[..]).unwrap(), contents);
    assert_eq!(contents.bytes, file.len() as u64);
    assert_eq!(
        (
            contents.totals.blocks,
            contents.totals.rows,
            contents.totals.events
        ),
        (3, 3, 1)
    );
}

#[test]
fn a_file_cut_anywhere_is_refused() {
    let (file, _) = snapshot(7);
    for length in 0..file.len() {
        assert!(
            verify(&file[..length]).is_err(),
            "{length} of {} bytes",
            file.len()
        );
    }
    let in_a_block = verify(&file[..file.len() / 2]).unwrap_err();
    assert!(matches!(in_a_block, SnapshotError::Cut { .. }), "{in_a_block}");
}

#[test]
fn a_flipped_bit_anywhere_is_found() {
    let (file, _) = snapshot(7);
    for at in 0..file.len() {
        for bit in [0, 7] {
            let mut changed = file.clone();
            changed[at] ^= 1 << bit;
            assert!(verify(&changed[..]).is_err(), "bit {bit} of byte {at}");
        }
    }
}

#[test]
fn more_than_the_file_is_refused() {
    let (mut file, _) = snapshot(7);
    file.push(b'\n');
    let error = verify(&file[..]).unwrap_err().to_string();
    assert!(error.contains("follows its end"), "{error}");
}

#[test]
fn other_files_and_newer_formats_are_told_apart() {
    for other in ["", "_format_version: '3.0'\n", "{}\n", "{\"a\":1}"] {
        let error = verify(other.as_bytes()).unwrap_err();
        assert!(matches!(error, SnapshotError::Foreign), "{other:?}: {error}");
    }
    let newer = verify(&b"{\"troop_snapshot\":2,\"parts\":[]}\n"[..]).unwrap_err();
    assert!(matches!(newer, SnapshotError::Newer { found: 2 }), "{newer}");
}
