//! Feature level marks: index rows that record which things need a feature level above the base level. All marks
//! of one level share a key prefix, so one read shows whether any exist, and one postcondition ensures that none do.
//! Records get their marks when they are written. Anything that needs a level has a mark for that level and for each
//! lower level above the base level.

use std::{ops::RangeInclusive, sync::LazyLock};
use troop_schema::{Entity, Record, feature_level::need_of};
use troop_store::{
    Ensure, Key, Op, ReadView, ViewError,
    feature_level::{BASE_LEVEL, KNOWN_LEVEL},
};
use uuid::Uuid;

/// The feature levels for which marks exist.
pub const LEVELS: RangeInclusive<u32> = BASE_LEVEL + 1..=KNOWN_LEVEL;

/// The levels up to the base level for which release 0.6.0 reads marks.
const BASE_MARK_LEVELS: RangeInclusive<u32> = 4..=BASE_LEVEL;
const BASE_KIND: &str = "base";
const SCHEMA: &str = "feature_level";
const ID_BYTES: usize = 16;

static PREFIXES: LazyLock<Vec<Key>> = LazyLock::new(|| LEVELS.map(prefix_for).collect());

/// Returns the operation that marks the item `id` of type `kind` as needing feature level `level`. A transaction with
/// this operation raises the cluster's level.
pub fn put(level: u32, kind: &str, id: Uuid) -> Op {
    let (key, value) = (key(level, kind, id), Vec::new().into());
    Op::Put { key, value }
}

/// Returns the operation that deletes a mark. The cluster's feature level is lowered once the last mark of that level
/// is deleted.
pub fn delete(level: u32, kind: &str, id: Uuid) -> Op {
    Op::Delete {
        key: key(level, kind, id),
    }
}

/// Returns the operations that keep the cluster at the base level or above for good. A node of release 0.6.0 lowers the
/// level as soon as it finds no mark for it, and this release marks nothing else that needs only the base level.
pub fn put_base() -> impl Iterator<Item = Op> {
    BASE_MARK_LEVELS.map(|level| put(level, BASE_KIND, Uuid::nil()))
}

/// Whether the operations of [`put_base`] have been applied.
pub fn has_base(view: &dyn ReadView) -> Result<bool, ViewError> {
    Ok(view.get(&key(BASE_LEVEL, BASE_KIND, Uuid::nil()))?.is_some())
}

/// Whether `key` belongs to a mark of any level.
pub fn is_mark(key: &Key) -> bool {
    key.as_index().is_some_and(|(schema, ..)| schema == SCHEMA)
}

/// The operations that add the marks which the new record needs, and delete those which only the old record needed.
pub(crate) fn of_write(entity: &Entity, id: Uuid, old: Option<&Record>, new: Option<&Record>) -> Vec<Op> {
    let after = new.map_or(BASE_LEVEL, |new| level_of(entity, new, entity.is_scripted(new)));
    // An uploaded plugin may have replaced a bundled one since the old record got its marks.
    let before = old.map_or(BASE_LEVEL, |old| level_of(entity, old, false));
    let op = |level| match level <= after {
        true => put(level, entity.name(), id),
        false => delete(level, entity.name(), id),
    };
    (BASE_LEVEL + 1..=after.max(before)).map(op).collect()
}

fn level_of(entity: &Entity, record: &Record, is_scripted: bool) -> u32 {
    let need = need_of(entity.name(), record, entity.descriptors(), is_scripted);
    need.map_or(BASE_LEVEL, |(level, _)| level)
}

/// Parses the key of a mark into its feature level and the type and id of the marked item. Returns `None` for any other
/// key, and for a mark whose level is not among [`LEVELS`].
pub fn marked(mark: &Key) -> Option<(u32, &str, Uuid)> {
    let (level, tail) = LEVELS
        .into_iter()
        .find_map(|level| Some((level, mark.strip_prefix(prefix(level))?)))?;
    let (kind, id) = tail.split_at(tail.len().checked_sub(ID_BYTES)?);
    Some((level, str::from_utf8(kind).ok()?, Uuid::from_slice(id).ok()?))
}

/// The prefix of the marks of everything that needs this level or a higher one.
pub fn prefix(level: u32) -> &'static Key {
    &PREFIXES[(level.clamp(*LEVELS.start(), KNOWN_LEVEL) - LEVELS.start()) as usize]
}

/// Whether anything needs this level or a higher one.
pub fn any(view: &dyn ReadView, level: u32) -> Result<bool, ViewError> {
    Ok(!view.scan(prefix(level), None, 1)?.is_empty())
}

/// Returns a postcondition that nothing needs this feature level or a higher one.
pub fn none(level: u32) -> Ensure {
    Ensure::PrefixEmpty(prefix(level).clone())
}

fn key(level: u32, kind: &str, id: Uuid) -> Key {
    Key::from_bytes([prefix_for(level).as_bytes(), kind.as_bytes(), id.as_bytes()].concat())
}

fn prefix_for(level: u32) -> Key {
    Key::index(SCHEMA, &level.to_string(), &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marks_of_the_base_level_have_the_keys_that_the_previous_release_looks_for() {
        let keys = put_base().map(|op| match op {
            Op::Put { key, .. } => key,
            other => panic!("{other:?}"),
        });
        let expected = ["4", "5", "6", "7", "8", "9"].map(|level| {
            let parts = [
                &b"\x02feature_level\0"[..],
                level.as_bytes(),
                b"\0base",
                &[0; ID_BYTES],
            ];
            Key::from_bytes(parts.concat())
        });
        assert_eq!(Vec::from_iter(keys), expected);
        assert!(expected.iter().all(|key| is_mark(key) && marked(key).is_none()));
    }
}
