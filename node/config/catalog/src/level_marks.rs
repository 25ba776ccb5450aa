//! Feature level marks: index rows that record which things need a feature level above the automatic level. All marks
//! of one level share a key prefix, so one read shows whether any exist, and one postcondition ensures that none do.
//! Records get their marks when they are written. Anything that needs a level has a mark for that level and for each
//! lower level down to 4.

use std::{ops::RangeInclusive, sync::LazyLock};
use troop_schema::{
    Entity, Record,
    feature_level::{highest_marked, need_of},
};
use troop_store::{
    Ensure, Key, Op, ReadView, ViewError,
    feature_level::{AUTOMATIC_LEVEL, CLAIMS_LEVEL, KNOWN_LEVEL},
};
use uuid::Uuid;

/// The feature levels for which marks exist.
pub const LEVELS: RangeInclusive<u32> = CLAIMS_LEVEL..=KNOWN_LEVEL;

const ID_BYTES: usize = 16;

static PREFIXES: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let names: [&str; (KNOWN_LEVEL - AUTOMATIC_LEVEL) as usize] = ["4", "5", "6", "7", "8", "9", "10"];
    names.map(|name| Key::index("feature_level", name, &[])).into()
});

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

/// Returns the feature level that `record` needs, which is the level of the highest mark that it gets when it is
/// written.
pub fn level_of(entity: &Entity, record: &Record) -> u32 {
    let need = need_of(
        entity.name(),
        record,
        entity.descriptors(),
        entity.is_scripted(record),
    );
    need.map_or(AUTOMATIC_LEVEL, |(level, _)| level)
}

/// The operations that add the marks which the new record needs, and delete those which only the old record needed.
pub(crate) fn of_write(entity: &Entity, id: Uuid, old: Option<&Record>, new: Option<&Record>) -> Vec<Op> {
    let after = new.map_or(AUTOMATIC_LEVEL, |new| level_of(entity, new));
    let before = old.and_then(|old| highest_marked(entity.name(), old, entity.descriptors()));
    let before = before.unwrap_or(AUTOMATIC_LEVEL);
    let op = |level| match level <= after {
        true => put(level, entity.name(), id),
        false => delete(level, entity.name(), id),
    };
    (CLAIMS_LEVEL..=after.max(before)).map(op).collect()
}

/// Parses the key of a mark into its feature level and the type and id of the marked item. Returns `None` for any other
/// key.
pub fn marked(mark: &Key) -> Option<(u32, &str, Uuid)> {
    let (level, tail) = LEVELS
        .into_iter()
        .find_map(|level| Some((level, mark.strip_prefix(prefix(level))?)))?;
    let (kind, id) = tail.split_at(tail.len().checked_sub(ID_BYTES)?);
    Some((level, str::from_utf8(kind).ok()?, Uuid::from_slice(id).ok()?))
}

/// The prefix of the marks of everything that needs this level or a higher one.
pub fn prefix(level: u32) -> &'static Key {
    &PREFIXES[(level.clamp(CLAIMS_LEVEL, KNOWN_LEVEL) - CLAIMS_LEVEL) as usize]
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
    Key::from_bytes([prefix(level).as_bytes(), kind.as_bytes(), id.as_bytes()].concat())
}
