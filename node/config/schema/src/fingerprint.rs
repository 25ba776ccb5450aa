//! The fingerprint of a credential: a hash of the fields that decide whom it admits, which are its secrets and the fields that
//! are declared with [`Field::identifying`]. Sessions, streams and tokens record it, and end when it changes. Cookies and the
//! ids of tokens carry it across releases, so the fingerprint of a stored credential must never change.

use crate::{entity::Entity, field::Field, masking_rule::Masking, record::Record};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The field that holds a fingerprint which the credential had while its secret was stored in another form.
pub const KEPT: &str = "kept_fingerprint";

pub(crate) fn kept_field() -> Field {
    Field::string().state().since(10).masked(Masking::Whole).describe(
        "Keeps the application's tokens valid. troop sets it when `hash_secret` changes and the secret stays \
         the same, and removes it when the secret changes. Responses leave it out.",
    )
}

impl Field {
    /// Declares that the field of a credential decides whom it admits, although it is no secret. A change of the field ends
    /// everything that was obtained with the credential.
    pub(crate) fn identifying(mut self) -> Self {
        self.is_identifying = true;
        self
    }
}

impl Entity {
    /// Keeps what was obtained with the secret of `stored` valid if `sent` has the same secret: puts the stored hash back into
    /// `record`, because another salt would change the fingerprint, and keeps the fingerprint unless `sent` removes it.
    pub fn keep_grants_of_same_secret(&self, sent: &Record, record: &mut Record, stored: &Record) {
        if !self.hashes() {
            return;
        }
        let mut kept = sent.clone();
        if self.keep_hash(&mut kept, stored) {
            record.extend(
                kept.into_iter()
                    .filter(|(name, value)| sent.get(name) != Some(value)),
            );
        }
        if sent.get(KEPT) != Some(&Value::Null) {
            self.keep_fingerprint(record, stored);
        }
    }

    /// Lets `record`, which replaces `stored`, keep its fingerprint if only the hashing of the secret has changed.
    /// Both records are in their stored form.
    pub fn keep_fingerprint(&self, record: &mut Record, stored: &Record) {
        let hash = self.transformation().and_then(|transform| transform.hash);
        let Some(in_form_of) = hash.and_then(|hash| hash.in_form_of) else {
            return;
        };
        let own = self.hash_of_fields(record);
        let is_same = |one: &Record| self.hash_of_fields(one) == self.hash_of_fields(stored);
        if is_same(record) {
            match stored.get(KEPT) {
                Some(kept) => record.insert(KEPT.to_owned(), kept.clone()),
                None => record.remove(KEPT),
            };
            return;
        }
        if !in_form_of(record, stored).is_some_and(|other| is_same(&other)) {
            // A file that restores a former secret brings the fingerprint that was kept for it.
            if self.fingerprint(record) == own {
                record.remove(KEPT);
            }
            return;
        }
        match self.fingerprint(stored) {
            kept if kept == own => record.remove(KEPT),
            kept => record.insert(KEPT.to_owned(), format!("{own:016x}:{kept:016x}").into()),
        };
    }

    /// Returns whether two stored records of a credential that can hash its secret admit the same client.
    pub fn has_same_secret(&self, one: &Record, other: &Record) -> bool {
        self.hashes() && self.admission().is_some() && self.fingerprint(one) == self.fingerprint(other)
    }

    /// A kept fingerprint names the fields for which it was kept. So it lapses with a new secret, whichever way that is written.
    pub(crate) fn fingerprint(&self, record: &Record) -> u64 {
        let own = self.hash_of_fields(record);
        let kept = record.get(KEPT).and_then(Value::as_str).and_then(|text| {
            let kept = text.strip_prefix(&format!("{own:016x}:"))?;
            u64::from_str_radix(kept, 16).ok()
        });
        kept.unwrap_or(own)
    }

    fn hash_of_fields(&self, record: &Record) -> u64 {
        let identifying = self.shape().fields().filter(|(_, field)| field.is_identifying);
        let secrets = self.proofs(record).into_iter().map(|(name, _)| name);
        let names = identifying.map(|(name, _)| name).chain(secrets);
        let fields: BTreeMap<&str, &Value> = names
            .filter_map(|name| Some((name, record.get(name).filter(|value| !value.is_null())?)))
            .collect();
        let text = json!(Vec::from_iter(fields)).to_string();
        let (high, low) = Uuid::new_v5(&Uuid::NAMESPACE_OID, text.as_bytes()).as_u64_pair();
        high ^ low
    }
}
