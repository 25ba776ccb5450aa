//! Writes records in the form of feature level 9, which has [tags in place of some fields](troop_schema::former_tags).

use crate::{catalog::decode, layout, level_marks, prepared_write::encode};
use std::collections::HashSet;
use troop_schema::{
    Descriptors,
    feature_level::need_of,
    former_tags::{FormerTag, LEVEL},
};
use troop_store::{Key, Op};
use uuid::Uuid;

/// Returns the operations that store a record at feature level 9, with its index row and without its mark. Returns `None`
/// unless one of these fields is the record's only reason to need a higher level.
pub fn rewrite(key: &Key, json: &[u8], plugins: &Descriptors) -> Option<[Op; 3]> {
    let (entity, id) = key.as_record()?;
    let former = FormerTag::of_entity(entity)?;
    let id = Uuid::from_slice(id).ok()?;
    let mut record = decode(entity, json).ok()?;
    if !former.replace_field(&mut record)
        || need_of(entity, &record, plugins, false).is_some_and(|(level, _)| level >= LEVEL)
    {
        return None;
    }
    Some([
        Op::Put {
            key: key.clone(),
            value: encode(&record),
        },
        Op::Put {
            key: layout::tag_key(entity, former.tag, id.as_bytes()),
            value: Vec::new().into(),
        },
        level_marks::delete(LEVEL, entity, id),
    ])
}

/// Returns a copy of `ops` in which [`rewrite`] has replaced every write that it can, or `None` if there is no such write.
pub fn rewrite_all(ops: &[Op], plugins: &Descriptors) -> Option<Vec<Op>> {
    let mut rewritten = Vec::new();
    for op in ops {
        if let Op::Put { key, value } = op {
            rewritten.extend(rewrite(key, value, plugins).into_iter().flatten());
        }
    }
    if rewritten.is_empty() {
        return None;
    }
    let replaced: HashSet<&Key> = rewritten.iter().filter_map(key_of).collect();
    let mut all = ops.to_vec();
    all.retain(|op| key_of(op).is_none_or(|key| !replaced.contains(key)));
    all.extend(rewritten);
    Some(all)
}

fn key_of(op: &Op) -> Option<&Key> {
    match op {
        Op::Put { key, .. } | Op::Delete { key } => Some(key),
        _ => None,
    }
}
