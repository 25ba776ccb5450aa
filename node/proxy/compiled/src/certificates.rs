//! The server certificates that are presented to clients, selected by SNI.
//!
//! SNIs refer to certificates by id, so replacing a certificate does not touch its SNIs. Names are compared byte by
//! byte, so a client that does not send lower case gets the default certificate.

use crate::{
    records::SniRecord,
    vaults::{Vaults, is_reference},
};
use imbl::HashMap;
use rustls::crypto::CryptoProvider;
use std::{
    ops::Range,
    sync::{Arc, LazyLock},
};
use troop_backends::{CertifiedKeys, certified_keys::certified_key};
use troop_entities::CertificateRecord;
use uuid::Uuid;

/// The SNI of the default certificate.
const ANY: &str = "*";

/// A start reads this many private keys, which takes a tenth of a second, before it defers the others.
const READ_AT_START_MAX: usize = 1_000;

type ReadKeys = Box<dyn FnOnce() -> Arc<CertifiedKeys> + Send>;

#[derive(Clone)]
enum Keys {
    Read(Arc<CertifiedKeys>),
    /// The keys are read at their first use, or by [`Certificates::read_deferred`].
    Deferred(Arc<LazyLock<Arc<CertifiedKeys>, ReadKeys>>),
}

impl Keys {
    fn get(&self) -> &Arc<CertifiedKeys> {
        match self {
            Keys::Read(keys) => keys,
            Keys::Deferred(keys) => LazyLock::force(keys),
        }
    }

    fn if_read(&self) -> Option<&Arc<CertifiedKeys>> {
        match self {
            Keys::Read(keys) => Some(keys),
            Keys::Deferred(keys) => LazyLock::get(keys),
        }
    }
}

#[derive(Clone, Default)]
pub struct Certificates {
    keys: HashMap<Uuid, Keys>,
    /// The id of the SNI entity and the id of its certificate, by server name.
    names: HashMap<Arc<str>, (Uuid, Uuid)>,
    /// The server name of each SNI entity, by its id.
    snis: HashMap<Uuid, Arc<str>>,
    /// The records of the certificates that contain vault references.
    pub vault_dependents: HashMap<Uuid, Arc<CertificateRecord>>,
}

impl Certificates {
    /// Adds or replaces a certificate. On an error the certificate is still added, but as unusable. The error message
    /// contains no secret.
    pub fn put(
        &mut self,
        record: &Arc<CertificateRecord>,
        vaults: &Vaults,
        provider: &CryptoProvider,
    ) -> Result<(), String> {
        let id = record.id;
        let compiled = compile_keys(record, vaults, provider);
        // Track the record even if it failed to compile, because the vault that it needs may be created later.
        if record.texts().any(is_reference) {
            self.vault_dependents.insert(id, Arc::clone(record));
        } else {
            self.vault_dependents.remove(&id);
        }
        let (keys, result) = match compiled {
            Ok(keys) => (keys, Ok(())),
            Err(reason) => (CertifiedKeys::UNUSABLE, Err(reason)),
        };
        self.keys.insert(id, Keys::Read(Arc::new(keys)));
        result
    }

    /// Adds a new certificate without reading its keys, if there are many certificates. Returns whether it did.
    pub(crate) fn defer(&mut self, record: &Arc<CertificateRecord>, provider: &Arc<CryptoProvider>) -> bool {
        if self.keys.len() < READ_AT_START_MAX || record.texts().any(is_reference) {
            return false;
        }
        let (id, record, provider) = (record.id, Arc::clone(record), Arc::clone(provider));
        let read: ReadKeys = Box::new(move || {
            Arc::new(compile_keys(&record, &Vaults::default(), &provider).unwrap_or(CertifiedKeys::UNUSABLE))
        });
        self.keys
            .insert(id, Keys::Deferred(Arc::new(LazyLock::new(read))));
        true
    }

    /// Reads the deferred keys one by one, and yields for each certificate whether it is usable.
    pub(crate) fn read_deferred(&self) -> impl Iterator<Item = bool> {
        let deferred = self
            .keys
            .values()
            .filter(|keys| matches!(keys, Keys::Deferred(_)));
        deferred.map(|keys| keys.get().is_usable())
    }

    pub fn put_unusable(&mut self, id: Uuid) {
        self.keys
            .insert(id, Keys::Read(Arc::new(CertifiedKeys::UNUSABLE)));
    }

    pub fn remove(&mut self, id: Uuid) {
        self.keys.remove(&id);
        self.vault_dependents.remove(&id);
    }

    /// Adds or updates an SNI, which maps a server name to a certificate.
    pub fn put_sni(&mut self, record: SniRecord) {
        self.remove_sni(record.id);
        self.snis.insert(record.id, Arc::clone(&record.name));
        self.names.insert(record.name, (record.id, record.certificate.id));
    }

    pub fn remove_sni(&mut self, id: Uuid) {
        let Some(name) = self.snis.remove(&id) else {
            return;
        };
        // Within one batch of changes, another SNI may already have taken over this name.
        if self.names.get(&name).is_some_and(|(holder, _)| *holder == id) {
            self.names.remove(&name);
        }
    }

    /// Returns each server name with the validity period of its certificate, in Unix seconds.
    pub fn validities(&self) -> impl Iterator<Item = (&str, Range<u64>)> {
        self.names.iter().filter_map(|(name, (_, certificate))| {
            let certified_keys = self.keys.get(certificate)?.if_read()?;
            Some((&**name, certified_keys.validity_s()?))
        })
    }

    /// Returns the keys of a certificate, or an unusable placeholder if there is no such certificate.
    pub fn certified_keys(&self, id: Uuid) -> Arc<CertifiedKeys> {
        let found = self.keys.get(&id).map(Keys::get).cloned();
        found.unwrap_or_else(|| Arc::new(CertifiedKeys::UNUSABLE))
    }

    /// Returns the certificate for an SNI, or the default certificate for `None` or an unknown name.
    /// Kong: the lookup tries the exact name, then `*` in place of the first label, then `*` in place of the last
    /// label, and finally the name `*`. The first label is only replaced if at least two labels follow, so that no
    /// certificate covers a whole top-level domain.
    pub fn find(&self, name: Option<&str>) -> Option<&Arc<CertifiedKeys>> {
        if self.names.is_empty() {
            return None;
        }
        name.and_then(|name| self.find_name(name, |_| true))
            .or_else(|| self.named(ANY))
    }

    /// Returns the most specific certificate that covers `name` and is valid at `now_s`. The default certificate is
    /// left out, because it need not cover the name.
    pub fn find_valid(&self, name: &str, now_s: u64) -> Option<&Arc<CertifiedKeys>> {
        self.find_name(name, |keys| keys.is_usable() && !keys.is_out_of_date(now_s))
    }

    fn find_name(
        &self,
        name: &str,
        is_wanted: impl Fn(&CertifiedKeys) -> bool,
    ) -> Option<&Arc<CertifiedKeys>> {
        let named = |name: &str| self.named(name).filter(|keys| is_wanted(keys));
        let by_suffix = || {
            let (_, rest) = name.split_once('.').filter(|(_, rest)| rest.contains('.'))?;
            named(&format!("*.{rest}"))
        };
        let by_prefix = || {
            let (front, _) = name.rsplit_once('.')?;
            named(&format!("{front}.*"))
        };
        named(name).or_else(by_suffix).or_else(by_prefix)
    }

    fn named(&self, name: &str) -> Option<&Arc<CertifiedKeys>> {
        let (_, certificate) = self.names.get(name)?;
        self.keys.get(certificate).map(Keys::get)
    }
}

fn compile_keys(
    record: &CertificateRecord,
    vaults: &Vaults,
    provider: &CryptoProvider,
) -> Result<CertifiedKeys, String> {
    let resolved = |(field, text): (&str, &str)| {
        if is_reference(text) {
            vaults.resolve(field, text).map_err(|error| error.to_string())
        } else {
            Ok(text.to_owned())
        }
    };
    let pair = |cert: (&str, &str), key: (&str, &str)| {
        // Resolve both before checking either, so that the key is fetched from its vault even while the certificate is
        // missing.
        let (cert_text, key_text) = (resolved(cert), resolved(key));
        certified_key(&cert_text?, &key_text?, provider).map_err(|error| {
            let references = [cert, key].into_iter().filter(|(_, text)| is_reference(text));
            references.fold(error.to_string(), |reason, (field, text)| {
                format!("{reason} (with {field} = {text})")
            })
        })
    };
    let first = pair(("cert", &record.cert), ("key", &record.key));
    let Some((cert, key)) = record.cert_alt.as_deref().zip(record.key_alt.as_deref()) else {
        return Ok(CertifiedKeys::new(first?));
    };
    let other = pair(("cert_alt", cert), ("key_alt", key));
    Ok(CertifiedKeys::from_keys([first?, other?]).expect("invariant: two certificates are given"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::crypto::aws_lc_rs::default_provider;
    use troop_entities::Reference;

    /// Builds a set in which certificate 1 serves `names`, and certificate 2 serves `*`.
    fn certificates_for(names: &[&str]) -> Certificates {
        let mut certificates = Certificates::default();
        for (number, names) in [(1, names), (2, &["*"])] {
            let id = Uuid::from_u128(number);
            let made = rcgen::generate_simple_self_signed(["x".to_owned()]).expect("a certificate");
            let (cert, key) = (made.cert.pem(), made.signing_key.serialize_pem());
            let record = CertificateRecord {
                id,
                cert,
                key,
                cert_alt: None,
                key_alt: None,
            };
            certificates
                .put(&Arc::new(record), &Vaults::default(), &default_provider())
                .expect("a certificate");
            for name in names {
                certificates.put_sni(SniRecord {
                    id: Uuid::new_v5(&Uuid::NAMESPACE_DNS, name.as_bytes()),
                    name: (*name).into(),
                    certificate: Reference { id },
                });
            }
        }
        certificates
    }

    #[test]
    fn a_deferred_key_is_read_at_its_first_use_and_a_damaged_one_is_found() {
        let (mut certificates, provider) = (Certificates::default(), Arc::new(default_provider()));
        let made = rcgen::generate_simple_self_signed(["x".to_owned()]).unwrap();
        let record = |id, key| {
            Arc::new(CertificateRecord {
                id,
                cert: made.cert.pem(),
                key,
                cert_alt: None,
                key_alt: None,
            })
        };
        let good = record(Uuid::max(), made.signing_key.serialize_pem());
        assert!(!certificates.defer(&good, &provider));
        (1..=READ_AT_START_MAX).for_each(|number| certificates.put_unusable(Uuid::from_u128(number as u128)));
        assert!(certificates.defer(&good, &provider));
        certificates.put_sni(SniRecord {
            id: good.id,
            name: "x".into(),
            certificate: Reference { id: good.id },
        });
        assert_eq!(certificates.validities().count(), 0);
        assert!(certificates.find(Some("x")).unwrap().is_usable());
        assert_eq!(certificates.validities().count(), 1);
        assert!(certificates.defer(&record(Uuid::nil(), "damaged".to_owned()), &provider));
        assert_eq!(
            certificates
                .read_deferred()
                .filter(|is_usable| !is_usable)
                .count(),
            1
        );
    }

    #[track_caller]
    fn check(names: &[&str], sni: Option<&str>, own: bool) {
        let certificates = certificates_for(names);
        let found = certificates.find(sni).expect("a certificate");
        let first = certificates.certified_keys(Uuid::from_u128(1));
        assert_eq!(Arc::ptr_eq(found, &first), own, "{names:?} {sni:?}");
    }

    #[test]
    fn a_name_finds_its_certificate_exactly_or_by_pattern() {
        check(&["a.test"], Some("a.test"), true);
        check(&["a.test"], Some("b.test"), false);
        check(&["a.test"], None, false);
        check(&["*.w.test"], Some("x.w.test"), true);
        check(&["*.w.test"], Some("y.x.w.test"), false);
        check(&["*.w.test"], Some("w.test"), false);
        check(&["*.test"], Some("w.test"), false);
        check(&["p.*"], Some("p.com"), true);
        check(&["p.*"], Some("q.p.com"), false);
        check(&["a.test"], Some("A.test"), false);
    }

    #[test]
    fn without_a_default_certificate_an_unknown_name_has_none() {
        assert!(Certificates::default().find(Some("a.test")).is_none());
        let mut certificates = certificates_for(&["a.test"]);
        certificates.remove_sni(Uuid::new_v5(&Uuid::NAMESPACE_DNS, b"*"));
        assert!(certificates.find(Some("b.test")).is_none());
        assert!(certificates.find(Some("a.test")).is_some());
    }

    #[test]
    fn a_name_stays_with_the_last_sni_that_took_it() {
        let mut certificates = certificates_for(&["a.test"]);
        let sni_id = |name: &str| Uuid::new_v5(&Uuid::NAMESPACE_DNS, name.as_bytes());
        // Remove the default SNI, whose certificate would match every name.
        certificates.remove_sni(sni_id("*"));
        certificates.put_sni(SniRecord {
            id: Uuid::from_u128(9),
            name: "a.test".into(),
            certificate: Reference {
                id: Uuid::from_u128(2),
            },
        });
        certificates.remove_sni(sni_id("a.test"));
        assert!(certificates.find(Some("a.test")).is_some());
        certificates.remove_sni(Uuid::from_u128(9));
        assert!(certificates.find(Some("a.test")).is_none());
    }

    #[test]
    fn the_most_specific_name_wins() {
        let mut certificates = certificates_for(&["x.w.test"]);
        let wider = SniRecord {
            id: Uuid::from_u128(9),
            name: "*.w.test".into(),
            certificate: Reference {
                id: Uuid::from_u128(2),
            },
        };
        certificates.put_sni(wider);
        let first = certificates.certified_keys(Uuid::from_u128(1));
        let is_first = |certificates: &Certificates, name| {
            Arc::ptr_eq(certificates.find(Some(name)).expect("one"), &first)
        };
        assert!(is_first(&certificates, "x.w.test"));
        assert!(!is_first(&certificates, "y.w.test"));
        certificates.remove(Uuid::from_u128(1));
        assert!(
            !is_first(&certificates, "x.w.test"),
            "its names use the next certificate"
        );
    }
}
