//! What CAs have said: the latest list from each URL, and the certificates that were found revoked. All of it was
//! signed, so it holds for every instance of the plugin and outlasts their changes. Unlike a cache, it forgets only
//! at its limits, and then what is of least use. Only checks in the background take its locks.

use super::{crl::RevocationList, ocsp::Status};
use aws_lc_rs::digest::{Context, SHA256};
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use x509_parser::certificate::X509Certificate;

/// About 100 bytes each.
const REVOKED_MAX: usize = 100_000;

const LISTS_MAX: usize = 1024;

/// Of all lists together: twenty of the largest size.
const ENTRIES_MAX: usize = 8_000_000;

type Digest = [u8; 32];

#[derive(Default)]
pub(super) struct Memory {
    /// When the CA last said that a certificate is revoked. Certificates that expire first come first.
    revoked: Mutex<BTreeMap<(i64, Digest), i64>>,
    /// With the time of the download.
    lists: Mutex<HashMap<Digest, (i64, Arc<RevocationList>)>>,
}

impl Memory {
    /// Notes what a server says, and returns it unless the CA has since said that the certificate is revoked.
    pub fn weigh(
        &self,
        own: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        said: Status,
        now_s: i64,
    ) -> Result<Status, &'static str> {
        let (key, mut revoked) = (key_of(own, issuer), locked(&self.revoked));
        match (&said, revoked.get(&key).copied()) {
            // A statement with a time in the future must not outweigh all that follow it.
            (Status::Revoked { from_s }, known_s) => {
                revoked.insert(key, now_s.min(*from_s).max(known_s.unwrap_or(i64::MIN)));
                if revoked.len() > REVOKED_MAX {
                    revoked.pop_first();
                }
            }
            (Status::Good { from_s, .. }, Some(known_s)) if *from_s <= known_s => {
                return Err("the answer is not later than the revocation");
            }
            (Status::Good { .. }, _) => _ = revoked.remove(&key),
        }
        Ok(said)
    }

    pub fn revocation(&self, own: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> Option<Status> {
        let from_s = *locked(&self.revoked).get(&key_of(own, issuer))?;
        Some(Status::Revoked { from_s })
    }

    pub fn list(&self, url: &str, issuer: &X509Certificate<'_>) -> Option<Arc<RevocationList>> {
        let lists = locked(&self.lists);
        lists
            .get(&digest(issuer, url.as_bytes()))
            .map(|(_, list)| Arc::clone(list))
    }

    /// Takes in a downloaded list, and returns the one that counts from now on. It may take long.
    pub fn add_list(
        &self,
        url: &str,
        issuer: &X509Certificate<'_>,
        list: RevocationList,
        now_s: i64,
    ) -> Arc<RevocationList> {
        // One at a time, so that of two downloads neither is lost; readers do not wait for the comparison.
        static ADDING: Mutex<()> = Mutex::new(());
        let _turn = locked(&ADDING);
        let list = match self.list(url, issuer) {
            Some(held) => list.after(&held, now_s),
            None => Arc::new(list),
        };
        let mut lists = locked(&self.lists);
        lists.insert(digest(issuer, url.as_bytes()), (now_s, Arc::clone(&list)));
        while lists.len() > LISTS_MAX
            || lists.values().map(|(_, list)| list.entries()).sum::<usize>() > ENTRIES_MAX
        {
            let oldest = lists
                .iter()
                .min_by_key(|(_, (at_s, list))| (list.is_current(now_s), *at_s));
            let Some(key) = oldest.map(|(key, _)| *key) else {
                break;
            };
            lists.remove(&key);
        }
        list
    }
}

/// Not by the bytes of the certificate: its holder can write an ECDSA signature in another way.
fn key_of(own: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> (i64, Digest) {
    (
        own.validity().not_after.timestamp(),
        digest(issuer, own.raw_serial()),
    )
}

/// The name and key of a CA stay when its certificate is renewed. Both are in DER, which has their lengths.
fn digest(issuer: &X509Certificate<'_>, name: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in [issuer.subject().as_raw(), issuer.public_key().raw, name] {
        context.update(part);
    }
    let mut digest = [0; 32];
    digest.copy_from_slice(context.finish().as_ref());
    digest
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
