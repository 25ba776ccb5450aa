//! Idempotency keys: a write that is sent twice is applied once, and both requests get the same response. The key and
//! the response are stored in the write's own transaction, so a retry may go to any node, even after a leader change.
//! Keys are scoped to their sender, and reusing a key for a different request is an error. Responses are removed after
//! [`KEPT_MS`] ([`stale_rows`]). Error responses are not stored, because a rejected request changed nothing.

use crate::{error::ChangeError, roles::Role};
use serde_json::{Value, json};
use troop_schema::Record;
use troop_stdx::clock::now_ms;
use troop_store::{
    Guard, Key, Op, ReadView, Revision, Row, ViewError,
    key::{RESPONSE_AGES_TABLE, RESPONSES_TABLE},
};
use uuid::Uuid;

/// How long a response is kept for retries. One hour covers any automatic retry and most manual ones. At 300 such
/// writes a second and 500 bytes per response, this takes half a gigabyte of disk.
pub const KEPT_MS: u64 = 60 * 60 * 1_000;
/// The UUID namespaces for idempotency keys, change sets and requests. The values are arbitrary, but must never change.
const KEYS: Uuid = Uuid::from_u128(0x2f6b_91d0_47ce_4c57_9d13_8a0e_5b7f_c264);
const CHANGE_SETS: Uuid = Uuid::from_u128(0x5d0e_7c1b_2a94_4f6e_b3d8_94c7_1f60_e2a5);
const REQUESTS: Uuid = Uuid::from_u128(0xb18c_0e7a_63f5_4d92_8f41_d95e_1c20_7a3b);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The id of the row that the first sender to use this key gets. Release 0.6.0 looks there first, and a retry
    /// may reach such a node.
    shared: Uuid,
    /// The id of the sender-specific row, which is used if another sender already occupies the shared row.
    per_sender: Uuid,
    request: Uuid,
}

#[derive(Clone, Debug, PartialEq)]
pub struct StoredResponse {
    pub record: Record,
    /// The response's warnings, in the Admin API's JSON form. The value is null if an earlier release stored the
    /// response.
    pub warnings: Value,
    pub revision: Revision,
}

impl IdempotencyKey {
    /// Creates an idempotency key for one sender. `request` must contain everything that distinguishes one write from
    /// another, so that reuse of the key is detected.
    pub fn new(key: &[u8], sender: &str, request: &[u8]) -> Self {
        let shared = Uuid::new_v5(&KEYS, key);
        IdempotencyKey {
            shared,
            per_sender: Uuid::new_v5(&shared, sender.as_bytes()),
            request: Uuid::new_v5(&REQUESTS, request),
        }
    }

    /// Returns the response stored for this key, if any. Fails if the sender has used the key for a different request,
    /// or if the response may contain secrets that the role is no longer allowed to see.
    pub fn stored_response(
        &self,
        view: &dyn ReadView,
        role: &Role,
    ) -> Result<Option<StoredResponse>, ChangeError> {
        let row = match view.get(&row_of(self.per_sender))? {
            Some(per_sender) => Some(per_sender),
            None => view
                .get(&row_of(self.shared))?
                .filter(|row| !self.is_of_another_sender(row)),
        };
        let Some(row) = row else {
            return Ok(None);
        };
        let stored: Value = serde_json::from_slice(&row.value).unwrap_or_default();
        if stored["request"] != json!(self.request.to_string()) {
            return Err(ChangeError::KeyReused);
        }
        if stored["secrets"] == true && !sees_secrets(role) {
            return Err(ChangeError::Forbidden(format!(
                "this write was made at revision {}, but its response may have secrets that the role '{}' no longer sees",
                row.modified, role.name
            )));
        }
        Ok(Some(StoredResponse {
            record: stored["record"].as_object().cloned().unwrap_or_default(),
            warnings: stored["warnings"].clone(),
            revision: row.modified,
        }))
    }

    /// Returns the preconditions and operations that store this key and the response that `role` receives. They must be
    /// committed together with the write.
    pub fn rows(
        &self,
        view: &dyn ReadView,
        (record, warnings): (&Record, Value),
        role: &Role,
    ) -> Result<([Guard; 2], Vec<Op>), ChangeError> {
        let key = row_of(self.shared);
        let (used, unchanged) = match view.get(&key)?.filter(|row| self.is_of_another_sender(row)) {
            Some(Row {
                modified: revision, ..
            }) => (self.per_sender, Guard::RevisionIs { key, revision }),
            None => (self.shared, Guard::Absent(key)),
        };
        let guards = [unchanged, Guard::Absent(row_of(self.per_sender))];
        let response = json!({
            "request": self.request.to_string(),
            "sender": self.per_sender.to_string(),
            "secrets": sees_secrets(role),
            "record": record,
            "warnings": warnings,
        });
        let rows = [
            (row_of(used), response.to_string()),
            (age_row(now_ms(), used), String::new()),
        ];
        let ops = rows.map(|(key, value)| Op::Put {
            key,
            value: value.into(),
        });
        Ok((guards, ops.into()))
    }

    /// Returns whether the stored response in `row` belongs to a different sender. Earlier releases did not store the
    /// sender, so their rows match every sender.
    fn is_of_another_sender(&self, row: &Row) -> bool {
        let stored: Value = serde_json::from_slice(&row.value).unwrap_or_default();
        stored["sender"]
            .as_str()
            .is_some_and(|sender| sender != self.per_sender.to_string())
    }
}

fn sees_secrets(role: &Role) -> bool {
    role.limits().is_none_or(|rights| rights.secrets)
}

/// Returns the operations that record that a change set was applied. The record is kept for [`KEPT_MS`].
pub(crate) fn applied_rows(change_set: &str, now_ms: u64) -> Vec<Op> {
    let key = Uuid::new_v5(&CHANGE_SETS, change_set.as_bytes());
    let rows = [row_of(key), age_row(now_ms, key)];
    let put = |key| Op::Put {
        key,
        value: Vec::new().into(),
    };
    rows.map(put).into()
}

/// The revision at which a change set was applied.
pub fn applied_at(view: &dyn ReadView, change_set: &str) -> Result<Option<Revision>, ViewError> {
    let key = Uuid::new_v5(&CHANGE_SETS, change_set.as_bytes());
    Ok(view.get(&row_of(key))?.map(|row| row.modified))
}

/// Returns whether `op` writes one of the rows by which a retried request is recognized.
pub(crate) fn stores_response(op: &Op) -> bool {
    let is_in = |key: &Key, table: &str| key.strip_prefix(&Key::system(table, &[])).is_some();
    matches!(op, Op::Put { key, .. } if is_in(key, RESPONSES_TABLE) || is_in(key, RESPONSE_AGES_TABLE))
}

fn row_of(key: Uuid) -> Key {
    Key::system(RESPONSES_TABLE, key.as_bytes())
}

fn age_row(at_ms: u64, key: Uuid) -> Key {
    let tail = [&at_ms.to_be_bytes()[..], key.as_bytes()].concat();
    Key::system(RESPONSE_AGES_TABLE, &tail)
}

/// Returns the keys of the rows that belong to expired responses, for at most `limit` responses.
pub fn stale_rows(view: &dyn ReadView, now_ms: u64, limit: usize) -> Result<Vec<Key>, ViewError> {
    let ages = Key::system(RESPONSE_AGES_TABLE, &[]);
    let mut rows = Vec::new();
    for (age, _) in view.scan(&ages, None, limit)? {
        let tail = age.strip_prefix(&ages).unwrap_or_default();
        let Some((at_ms, key)) = tail.split_first_chunk() else {
            continue;
        };
        if u64::from_be_bytes(*at_ms).saturating_add(KEPT_MS) > now_ms {
            break; // Rows are sorted by age, so the rest are newer.
        }
        rows.extend(Uuid::from_slice(key).ok().map(row_of));
        rows.push(age);
    }
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_belongs_to_one_request() {
        let one = IdempotencyKey::new(b"k", "a", b"{}");
        assert_eq!(IdempotencyKey::new(b"k", "a", b"{}"), one);
        let other = IdempotencyKey::new(b"k", "a", b"{ }");
        assert_eq!(other.per_sender, one.per_sender);
        assert_ne!(other.request, one.request);
        assert_ne!(IdempotencyKey::new(b"l", "a", b"{}").per_sender, one.per_sender);
        assert_ne!(IdempotencyKey::new(b"k", "b", b"{}").per_sender, one.per_sender);
    }
}
