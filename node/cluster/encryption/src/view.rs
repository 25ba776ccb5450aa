//! A view that returns the rows and the history in plain text, on top of a view in which they may be encrypted.

use crate::{
    data_key::number_in,
    key_ring::{Form, KeyRing, Keys},
    stored_row::{has_secret_value, split, values_at},
};
use bytes::Bytes;
use std::{cell::OnceCell, sync::Arc};
use troop_store::{
    Event, EventBody, EventDecoder, History, Key, ReadView, Revision, Row, StateError, ViewError,
};

pub struct DecryptedView<'a> {
    view: &'a dyn ReadView,
    keys: &'a Keys,
    /// The key ring, which is read on first use, because a cluster without encryption seldom needs it.
    ring: OnceCell<Arc<KeyRing>>,
}

/// Returns whether an event has no encrypted value, so that it can be passed on without a view of the store.
pub(crate) fn is_plain(event: &Event) -> bool {
    match &event.body {
        EventBody::Crud {
            entity, old_entity, ..
        } => entity
            .iter()
            .chain(old_entity)
            .all(|value| number_in(value).is_none()),
        EventBody::Broadcast { data, .. } => number_in(data).is_none(),
    }
}

impl<'a> DecryptedView<'a> {
    pub fn new(view: &'a dyn ReadView, keys: &'a Keys) -> Self {
        DecryptedView {
            view,
            keys,
            ring: OnceCell::new(),
        }
    }

    pub(crate) fn ring(&self) -> Result<&KeyRing, ViewError> {
        if let Some(ring) = self.ring.get() {
            return Ok(ring);
        }
        let ring = self.keys.ring(self.view)?;
        Ok(self.ring.get_or_init(|| ring))
    }

    /// Decrypts a stored row, and returns its original key and value.
    pub(crate) fn decrypted(&self, key: Key, row: Row) -> Result<(Key, Row), ViewError> {
        let Some(number) = number_in(&row.value) else {
            return Ok((key, row));
        };
        let values_at = values_at(&key);
        if values_at.is_none() && !has_secret_value(&key) {
            return Ok((key, row));
        }
        let plain = self.opened(number, key.as_bytes(), &row.value)?;
        let Some(at) = values_at else {
            let value = plain.into();
            return Ok((key, Row { value, ..row }));
        };
        let (end, value) = split(&plain).ok_or_else(|| damaged(&key))?;
        let key = Key::from_bytes([&key.as_bytes()[..at], end].concat());
        let value = Bytes::copy_from_slice(value);
        Ok((key, Row { value, ..row }))
    }

    fn opened(&self, number: u32, place: &[u8], value: &[u8]) -> Result<Vec<u8>, ViewError> {
        let plain = self.ring()?.data_key(number)?.open(place, value);
        plain.ok_or_else(|| damaged(&Key::from_bytes(place.to_vec())))
    }

    /// Decrypts a value in an event. A value in plain text is returned unchanged.
    fn decoded_value(&self, place: &[u8], value: Bytes) -> Result<Bytes, ViewError> {
        match number_in(&value) {
            None => Ok(value),
            Some(number) => Ok(self.opened(number, place, &value)?.into()),
        }
    }

    /// Looks up an index row under each data key in use. Returns the position of the matching data key in `forms()`,
    /// the stored key, and the row.
    fn find(&self, key: &Key) -> Result<Option<(usize, Key, Row)>, ViewError> {
        let ring = self.ring()?;
        for (at, form) in ring.forms().into_iter().enumerate() {
            let stored = ring.stored_key(key, form)?;
            if let Some(row) = self.view.get(&stored)? {
                return Ok(Some((at, stored, row)));
            }
        }
        Ok(None)
    }

    /// Returns the position of an index row's data key in `forms()`, and its stored key. If the row does not exist,
    /// returns the values that a new row would get.
    pub(crate) fn position(&self, key: &Key) -> Result<(usize, Key), ViewError> {
        if let Some((at, stored, _)) = self.find(key)? {
            return Ok((at, stored));
        }
        let ring = self.ring()?;
        Ok((0, ring.stored_key(key, ring.stored.current)?))
    }

    /// Scans index rows by a prefix that contains values. It scans the rows under each data key in turn.
    fn scan_values(
        &self,
        prefix: &Key,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<Vec<(Key, Row)>, ViewError> {
        let ring = self.ring()?;
        let forms: Vec<Form> = ring.forms();
        let (first, mut after) = match after {
            None => (0, None),
            Some(after) => {
                let (first, stored) = self.position(after)?;
                (first, Some(stored))
            }
        };
        let mut rows = Vec::new();
        for form in &forms[first..] {
            let prefix = ring.stored_key(prefix, *form)?;
            let found = self
                .view
                .scan(&prefix, after.take().as_ref(), limit - rows.len())?;
            for (key, row) in found {
                rows.push(self.decrypted(key, row)?);
            }
            if rows.len() == limit {
                break;
            }
        }
        Ok(rows)
    }
}

fn damaged(place: &Key) -> StateError {
    StateError::Encrypted(format!(
        "the value of {place:?} cannot be decrypted: it is damaged, or was copied from elsewhere"
    ))
}

impl ReadView for DecryptedView<'_> {
    fn revision(&self) -> Revision {
        self.view.revision()
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, ViewError> {
        let found = match values_at(key) {
            Some(_) => self.find(key)?.map(|(_, stored, row)| (stored, row)),
            None => self.view.get(key)?.map(|row| (key.clone(), row)),
        };
        let found = found
            .map(|(stored, row)| self.decrypted(stored, row))
            .transpose()?;
        Ok(found.map(|(_, row)| row))
    }

    fn scan(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> Result<Vec<(Key, Row)>, ViewError> {
        if values_at(prefix).is_some() {
            return self.scan_values(prefix, after, limit);
        }
        let stored = after.filter(|after| values_at(after).is_some());
        let stored = stored.map(|after| self.position(after)).transpose()?;
        let after = stored.as_ref().map(|(_, key)| key).or(after);
        let rows = self.view.scan(prefix, after, limit)?;
        rows.into_iter()
            .map(|(key, row)| self.decrypted(key, row))
            .collect()
    }

    fn history(&self) -> History<'_> {
        self.view.history().decoded_by(self)
    }
}

impl EventDecoder for DecryptedView<'_> {
    fn decoded(&self, event: Event) -> Result<Event, StateError> {
        let body = match event.body {
            EventBody::Crud {
                schema,
                operation,
                id,
                entity,
                old_entity,
            } => {
                let key = Key::record(&schema, &id);
                let decoded = |value: Option<Bytes>| {
                    let value = value.map(|value| self.decoded_value(key.as_bytes(), value));
                    value.transpose()
                };
                EventBody::Crud {
                    entity: decoded(entity)?,
                    old_entity: decoded(old_entity)?,
                    schema,
                    operation,
                    id,
                }
            }
            EventBody::Broadcast {
                channel,
                data,
                not_before_ms,
            } => {
                let data = self.decoded_value(channel.as_bytes(), data)?;
                EventBody::Broadcast {
                    channel,
                    data,
                    not_before_ms,
                }
            }
        };
        Ok(Event { body, ..event })
    }
}
