//! The keys of a node's ledger. They are derived from the cluster's data keys, but the ledger stores them itself: the
//! cluster forgets a data key once the configuration no longer needs it, and does not wait for any node's ledger.

use crate::{
    cipher::{Secret, derive},
    data_key::{DataKey, number_in},
    key_ring::Keys,
    operator_key::OperatorKey,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troop_store::{ReadView, ViewError};

#[derive(Default)]
pub struct LedgerKeys {
    stored: Stored,
    keys: BTreeMap<u32, DataKey>,
}

/// The keys as they are stored, in JSON. Later versions may add fields.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    /// The key for new values, or `None` for plain text.
    current: Option<u32>,
    /// The fingerprint of the operator's key that encrypts `keys`. After encryption was turned off, there is none, and the
    /// keys are in hexadecimal, so that the operator's key can be removed at once.
    operator: Option<String>,
    keys: BTreeMap<u32, String>,
}

impl LedgerKeys {
    /// Reads the result of [`LedgerKeys::to_bytes`].
    ///
    /// # Errors
    /// Says which operator's key is missing, or that the bytes are damaged.
    pub fn read(bytes: &[u8], operator: &Keys) -> Result<Self, String> {
        const DAMAGED: &str = "its keys are damaged";
        let stored: Stored = serde_json::from_slice(bytes).map_err(|_| DAMAGED)?;
        let wrapping = stored.operator.as_ref().map(|wanted| {
            find(operator, wanted).ok_or_else(|| {
                format!("it is encrypted with the key {wanted}, which is neither encryption_key nor encryption_key_previous")
            })
        });
        let (wrapping, mut keys) = (wrapping.transpose()?, BTreeMap::new());
        for (&number, text) in &stored.keys {
            let secret = match wrapping {
                Some(wrapping) => wrapping.unwrap(number, text),
                None => hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok()),
            };
            keys.insert(number, DataKey::new(number, secret.ok_or(DAMAGED)?));
        }
        Ok(LedgerKeys { stored, keys })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(&self.stored).expect("invariant: numbers and strings are JSON")
    }

    /// Returns the keys that fit the cluster's encryption in `view`, or `None` if these keys do.
    ///
    /// # Errors
    /// The view cannot be read or decrypted.
    pub fn following(&self, operator: &Keys, view: &dyn ReadView) -> Result<Option<Self>, ViewError> {
        let ring = operator.ring(view)?;
        let data_key = ring
            .stored
            .current
            .map(|number| ring.data_key(number))
            .transpose()?;
        let current = data_key.map(|data_key| {
            // The cluster's own numbers can repeat after a restore.
            let [a, b, c, d, ..] = derive(&data_key.secret, "troop data key: number in the ledger");
            (
                u32::from_be_bytes([a, b, c, d]),
                derive(&data_key.secret, "troop data key: ledger"),
            )
        });
        let wrapping = current.and(find(operator, &ring.stored.operator));
        let (number, fingerprint) = (
            current.map(|(number, _)| number),
            wrapping.map(OperatorKey::fingerprint),
        );
        if (number, fingerprint) == (self.stored.current, self.stored.operator.as_deref()) {
            return Ok(None);
        }
        let secrets = || {
            self.keys
                .iter()
                .map(|(number, key)| (*number, key.secret))
                .chain(current)
        };
        let text = |(number, secret): (u32, Secret)| {
            (
                number,
                wrapping.map_or_else(|| hex::encode(secret), |key| key.wrap(number, &secret)),
            )
        };
        Ok(Some(LedgerKeys {
            stored: Stored {
                current: number,
                operator: fingerprint.map(str::to_owned),
                keys: secrets().map(text).collect(),
            },
            keys: secrets()
                .map(|(number, secret)| (number, DataKey::new(number, secret)))
                .collect(),
        }))
    }

    /// Returns the number of the key for new values, or `None` if they are stored as plain text.
    pub fn current(&self) -> Option<u32> {
        self.stored.current
    }

    /// Whether a stored value has the form that a new one would get.
    pub fn is_current(&self, stored: &[u8]) -> bool {
        number_in(stored) == self.stored.current
    }

    /// Encrypts the value of the row `place`. Returns `None` if values are stored as plain text.
    pub fn seal(&self, place: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        Some(self.keys.get(&self.stored.current?)?.seal(place, plain).into())
    }

    /// Returns the plain text of a stored value, or `None` if it is damaged.
    pub fn open(&self, place: &[u8], stored: Vec<u8>) -> Option<Vec<u8>> {
        match number_in(&stored) {
            Some(number) => self.keys.get(&number)?.open(place, &stored),
            None => Some(stored),
        }
    }
}

fn find<'a>(operator: &'a Keys, fingerprint: &str) -> Option<&'a OperatorKey> {
    operator.operator.iter().find_map(|key| key.spelling(fingerprint))
}
