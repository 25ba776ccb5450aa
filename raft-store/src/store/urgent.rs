//! Decides which transactions a leader still accepts while its disk is nearly full: those that free space, and those
//! that shut a client out.

use troop_store::{
    ChangeNote, Key, Op,
    key::{GUARDS_TABLE, RESPONSE_AGES_TABLE, RESPONSES_TABLE},
};

/// Whether `ops` only delete, or write entities of the kinds in `urgent_entities`. They may also write one successor of the
/// entities that they delete, as the rotation of a leaked key does.
pub(super) fn is_urgent(ops: &[Op], urgent_entities: &[&str]) -> bool {
    let mut changes_entity = false;
    let mut has_other_rows = false;
    let mut has_successor = false;
    for op in ops {
        match op {
            Op::Delete { key } => changes_entity |= key.as_record().is_some(),
            Op::Put { key, .. } => match key.as_record() {
                Some((entity, _)) if urgent_entities.contains(&entity) => changes_entity = true,
                Some((entity, _)) if !has_successor && deletes_entity(ops, entity) => has_successor = true,
                Some(_) => return false,
                // A guard promises to undo the change, which the full disk would prevent.
                None if is_in(key, GUARDS_TABLE) => return false,
                // Any request may have an idempotency key, also one that deletes no entity.
                None if is_in(key, RESPONSES_TABLE) || is_in(key, RESPONSE_AGES_TABLE) => {}
                None => has_other_rows = true,
            },
            Op::Emit { channel, .. } => has_other_rows |= channel != ChangeNote::CHANNEL,
            Op::CompactEvents { .. } => {}
            Op::Unstage { .. } | Op::Rewrite { .. } => return false,
        }
    }
    // The change of an entity comes with small rows, such as indexes and the id of a deleted consumer.
    changes_entity || !has_other_rows
}

fn deletes_entity(ops: &[Op], kind: &str) -> bool {
    let is_of_kind = |key: &Key| key.as_record().is_some_and(|(entity, _)| entity == kind);
    ops.iter()
        .any(|op| matches!(op, Op::Delete { key } if is_of_kind(key)))
}

fn is_in(key: &Key, table: &str) -> bool {
    key.strip_prefix(&Key::system(table, &[])).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: Key) -> Op {
        Op::Put {
            key,
            value: "1".into(),
        }
    }

    #[test]
    fn deletions_and_blocks_are_urgent_with_the_rows_that_come_with_them() {
        let delete = |key| Op::Delete { key };
        let deletion = || delete(Key::record("consumers", b"a"));
        let block = || put(Key::record("blocks", b"a"));
        let successor = || put(Key::record("consumers", b"b"));
        let index = || put(Key::index("blocks", "tags", b"a"));
        let system = |table| put(Key::system(table, b"a"));
        for (ops, expected) in [
            (vec![deletion()], true),
            (vec![deletion(), index(), system(RESPONSES_TABLE)], true),
            (vec![block(), index(), system("marks")], true),
            (vec![system(RESPONSES_TABLE), system(RESPONSE_AGES_TABLE)], true),
            (vec![deletion(), put(Key::record("services", b"a"))], false),
            (vec![block(), put(Key::record("services", b"a"))], false),
            (vec![deletion(), system(GUARDS_TABLE)], false),
            (
                vec![delete(Key::system("tokens", b"old")), system("tokens")],
                false,
            ),
            (vec![index()], false),
            (vec![successor(), deletion(), index()], true),
            (vec![successor(), successor(), deletion()], false),
            (vec![successor()], false),
        ] {
            assert_eq!(is_urgent(&ops, &["blocks"]), expected, "{ops:?}");
        }
    }
}
