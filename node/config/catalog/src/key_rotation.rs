//! Rotates the API keys of a consumer in one write: it creates a key, and lets the other keys expire or deletes them.

use crate::{
    catalog::{Catalog, Parent, Selector},
    error::CatalogError,
    layout,
    page::PageQuery,
    prepared_write::PreparedWrite,
};
use serde_json::{Value, json};
use troop_schema::{IS_REPLACED, Record, WriteContext, is_replaced, ttl::TTL};
use troop_store::ReadView;
use uuid::Uuid;

pub const API_KEYS: &str = "keyauth_credentials";
/// The most keys that one rotation replaces. It keeps the write as small as a batch.
pub const ROTATED_KEYS_MAX: usize = 5_000;

impl Catalog {
    /// Returns the valid keys of a consumer, but at most one more than [`ROTATED_KEYS_MAX`].
    pub fn keys_of(
        &self,
        view: &dyn ReadView,
        consumer: Uuid,
        now_ms: u64,
    ) -> Result<Vec<Record>, CatalogError> {
        let parent = Some(Parent {
            field: "consumer",
            id: consumer,
        });
        let (mut query, mut keys) = (
            PageQuery {
                parent,
                ..PageQuery::default()
            },
            Vec::new(),
        );
        loop {
            let page = self.page(view, API_KEYS, &query, now_ms)?;
            keys.extend(page.data);
            query.offset = page.offset;
            if query.offset.is_none() || keys.len() > ROTATED_KEYS_MAX {
                keys.truncate(ROTATED_KEYS_MAX + 1);
                return Ok(keys);
            }
        }
    }

    /// Creates the key `new`, and ends the keys `old` after `overlap_s`. It never extends the life of a key, and marks
    /// those that stay for now. The record of the write is the new key, with the additional member `replaced`.
    pub fn rotate_keys(
        &self,
        view: &dyn ReadView,
        (old, new): (&[Record], Record),
        overlap_s: u64,
        context: &mut WriteContext<'_>,
    ) -> Result<PreparedWrite, CatalogError> {
        let (mut write, mut replaced) = (self.insert(view, API_KEYS, new, context)?, Vec::new());
        for key in old {
            let id = layout::id_of(key).unwrap_or_default();
            let (selector, left_s) = (Selector::Id(id), key.get(TTL).and_then(Value::as_u64));
            let sooner_s = left_s.filter(|left_s| *left_s <= overlap_s);
            if overlap_s == 0 {
                self.delete(view, API_KEYS, &selector, context.now_ms())?
                    .into_iter()
                    .for_each(|deletion| write.add(deletion));
            } else if sooner_s.is_none() || !is_replaced(key) {
                let mut changes = Record::from_iter([(IS_REPLACED.to_owned(), true.into())]);
                changes.extend(sooner_s.is_none().then(|| (TTL.to_owned(), overlap_s.into())));
                write.add(self.update(view, API_KEYS, &selector, changes, context)?);
            } else if let Some(found) = self.find(view, API_KEYS, &selector, context.now_ms())? {
                // A key that is being revoked must not get a successor.
                write.guard_revision(layout::record(API_KEYS, id), found.revision);
            }
            replaced.push(
                json!({"id": id.to_string(), "ttl": sooner_s.unwrap_or(overlap_s), "previous_ttl": left_s}),
            );
        }
        write.record.insert("replaced".to_owned(), replaced.into());
        Ok(write)
    }
}
