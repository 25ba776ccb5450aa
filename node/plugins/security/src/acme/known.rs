//! The ACME state of this node: plugin instances, certificates and pending challenges.
//! TLS handshakes and requests read it without taking a lock.

use super::{fields::LETS_ENCRYPT, instance::Instance, renewal::Lifetime, storage::StoredCertificate};
use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use instant_acme::CertificateIdentifier;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::{crypto::aws_lc_rs::default_provider, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, mpsc};
use troop_plugin_api::{CertificateSource, Records};
use troop_stdx::clock::now_s;
use x509_parser::extensions::ParsedExtension;

/// The capacity of the background task's queue. It must hold the names of all certificates, which are queued together
/// when a node starts.
pub(super) const COMMANDS_MAX: usize = CERTIFICATES_MAX + 1_024;
/// The capacity of the separate queue for names from TLS handshakes, which keeps them from displacing renewals. If it
/// is full, the name is dropped and the next handshake queues it again.
pub(super) const HANDSHAKES_MAX: usize = 1_024;
/// The maximum number of certificates in memory. Each takes a few KiB.
pub(super) const CERTIFICATES_MAX: usize = 10_000;
const CHALLENGES_MAX: usize = 1_024;
const CHALLENGE_TIME: Duration = Duration::from_secs(600);
/// The maximum number of failure reasons that are kept in memory. Further failures are only logged.
const FAILURES_MAX: usize = 1_024;
/// A certificate counts as about to expire in the last 1/45 of its lifetime, which is two of the usual 90 days.
const LAST_PART: u64 = 45;

/// Work for the background task.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Command {
    /// Makes sure that the name has a current certificate, and orders one if necessary.
    Get(String, Requester),
    /// Loads the certificate that another node has stored for this name.
    Read(String),
    /// Checks all names for missing or expiring certificates.
    CheckAll,
    /// Checks all names at an operator's request, and refreshes their renewal information from the CA even if that is
    /// not due.
    RefreshAll,
}

/// What triggered the request for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    /// A client has asked for the name in a handshake.
    Client,
    /// The periodic check: the name is configured, or has a certificate that may be due for renewal.
    Schedule,
    /// An operator has requested the certificate through the Admin API.
    Operator,
}

/// The receiving ends of the background task's queues.
pub(super) struct Inbox {
    pub commands: mpsc::Receiver<Command>,
    pub handshakes: mpsc::Receiver<String>,
}

pub(super) struct AcmeState {
    pub certificates: ArcSwap<HashMap<String, Arc<KnownCertificate>>>,
    challenges: ArcSwap<HashMap<String, Arc<Challenge>>>,
    /// The reason why this node's last order failed, for each name.
    failures: ArcSwap<HashMap<String, Arc<str>>>,
    instances: ArcSwap<Vec<Weak<Instance>>>,
    commands: mpsc::Sender<Command>,
    handshakes: mpsc::Sender<String>,
    /// The receivers of the queues. The background task takes them when it starts.
    pub inbox: std::sync::Mutex<Option<Inbox>>,
    pub records: OnceLock<Arc<dyn Records>>,
    /// Notified when challenge records may exist in DNS, so that the sweep for abandoned records runs.
    pub dns_records: Notify,
}

/// A certificate in use.
pub(super) struct KnownCertificate {
    pub key: Arc<CertifiedKey>,
    pub lifetime: Lifetime,
    /// The certificate's identifier for ACME renewal information, or `None` if the certificate has no authority key
    /// identifier.
    pub id: Option<CertificateIdentifier<'static>>,
    /// The ACME directory URL of the CA that issued the certificate, if that is known.
    directory: Option<String>,
}

impl KnownCertificate {
    pub fn is_of_another_ca(&self, instance: &Instance) -> bool {
        self.directory
            .as_ref()
            .is_some_and(|entry| *entry != instance.directory)
    }
}

struct Challenge {
    authorization: String,
    key: Option<Arc<CertifiedKey>>,
    since: Instant,
}

/// A message that the ordering node broadcasts to all nodes.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    Challenge {
        name: String,
        token: String,
        authorization: String,
    },
    Certificate(String),
    /// A challenge record is about to be published in DNS. Another node has to remove it if the sender dies.
    DnsRecord,
}

impl Default for AcmeState {
    fn default() -> Self {
        let (commands, handshakes) = (mpsc::channel(COMMANDS_MAX), mpsc::channel(HANDSHAKES_MAX));
        let inbox = Inbox {
            commands: commands.1,
            handshakes: handshakes.1,
        };
        AcmeState {
            certificates: ArcSwap::default(),
            challenges: ArcSwap::default(),
            failures: ArcSwap::default(),
            instances: ArcSwap::default(),
            commands: commands.0,
            handshakes: handshakes.0,
            inbox: std::sync::Mutex::new(Some(inbox)),
            records: OnceLock::new(),
            dns_records: Notify::new(),
        }
    }
}

impl AcmeState {
    pub fn add(&self, instance: &Arc<Instance>) {
        // If the CA has changed, the failures at the previous CA are forgotten.
        for name in self.failures.load().keys().filter(|name| instance.covers(name)) {
            if self
                .instance_for(name)
                .is_some_and(|old| old.directory != instance.directory)
            {
                self.set_failure(name, None);
            }
        }
        self.instances.rcu(|instances| {
            let alive = instances.iter().filter(|entry| entry.strong_count() > 0).cloned();
            let local = instance.local.as_ref().map(Arc::downgrade);
            alive
                .chain([Arc::downgrade(instance)])
                .chain(local)
                .collect::<Vec<_>>()
        });
        self.enqueue(Command::CheckAll);
    }

    pub fn instances(&self) -> Vec<Arc<Instance>> {
        self.instances.load().iter().filter_map(Weak::upgrade).collect()
    }

    /// The newest instance that covers a name.
    pub fn instance_for(&self, name: &str) -> Option<Arc<Instance>> {
        self.instances()
            .into_iter()
            .rev()
            .find(|instance| instance.covers(name))
    }

    /// Returns the name of the certificate that should serve a host: the configured wildcard that covers it, or else
    /// the host itself. A host that is also configured explicitly gets a separate certificate only while the wildcard's
    /// order is failing.
    pub fn certificate_name(&self, host: &str) -> String {
        let stands_for_host = |wildcard: &String| {
            let instance = self.instance_for(host);
            instance.is_some_and(|instance| {
                instance.lists(wildcard) && !(instance.lists(host) && self.is_failing(wildcard))
            })
        };
        wildcard_of(host)
            .filter(stands_for_host)
            .unwrap_or_else(|| host.to_owned())
    }

    /// Whether the first order for a name has failed, or its certificate is about to expire without having been
    /// renewed.
    fn is_failing(&self, name: &str) -> bool {
        match self
            .certificates
            .load()
            .get(name)
            .map(|entry| &entry.lifetime.valid)
        {
            Some(valid) => now_s() + valid.end.saturating_sub(valid.start) / LAST_PART >= valid.end,
            None => self.failure(name).is_some(),
        }
    }

    pub fn enqueue(&self, command: Command) {
        // If the queue is full, the command is dropped. The next periodic check makes up for it.
        _ = self.commands.try_send(command);
    }

    pub fn receive(&self, message: Option<&Bytes>) {
        let Some(message) = message else {
            return self.enqueue(Command::CheckAll);
        };
        match serde_json::from_slice(message) {
            Ok(Message::Certificate(name)) => self.enqueue(Command::Read(name)),
            Ok(Message::Challenge {
                name,
                token,
                authorization,
            }) => self.add_challenge(name, token, authorization),
            Ok(Message::DnsRecord) => self.dns_records.notify_one(),
            // An unknown message, probably from a newer version, is ignored.
            Err(_) => {}
        }
    }

    fn add_challenge(&self, name: String, token: String, authorization: String) {
        let challenge = Arc::new(Challenge {
            key: challenge_certificate(&name, &authorization),
            authorization,
            since: Instant::now(),
        });
        self.challenges.rcu(|all| {
            let current = all
                .iter()
                .filter(|(_, entry)| entry.since.elapsed() < CHALLENGE_TIME);
            let mut next: HashMap<_, _> = current
                .take(CHALLENGES_MAX)
                .map(|(key, entry)| (key.clone(), Arc::clone(entry)))
                .collect();
            // The challenge is stored under both keys. They cannot collide, because host names contain dots and tokens
            // do not.
            next.insert(token.clone(), Arc::clone(&challenge));
            next.insert(name.clone(), Arc::clone(&challenge));
            next
        });
    }

    /// Returns the key authorization for an HTTP-01 challenge token.
    pub fn authorization(&self, token: &str) -> Option<String> {
        let found = self.challenges.load().get(token).cloned();
        found.map(|challenge| challenge.authorization.clone())
    }

    /// Records why the last order for a name failed, or clears the failure if `reason` is `None`.
    pub fn set_failure(&self, name: &str, reason: Option<&str>) {
        self.failures.rcu(|all| {
            let mut next = HashMap::clone(all);
            next.remove(name);
            if let Some(reason) = reason.filter(|_| next.len() < FAILURES_MAX) {
                next.insert(name.to_owned(), reason.into());
            }
            next
        });
    }

    pub fn failure(&self, name: &str) -> Option<Arc<str>> {
        self.failures.load().get(name).cloned()
    }

    /// Parses a stored certificate and starts serving it.
    ///
    /// # Errors
    /// The certificate or its key is invalid.
    pub fn put(&self, name: &str, stored: &StoredCertificate) -> Result<(), &'static str> {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(stored.certificate.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| "not a certificate in PEM")?;
        let first = chain.first().ok_or("no certificate")?;
        let (_, parsed) = x509_parser::parse_x509_certificate(first).map_err(|_| "not a certificate")?;
        let validity = parsed.validity();
        let [begins_s, ends_s] = [validity.not_before, validity.not_after]
            .map(|time| u64::try_from(time.timestamp()).unwrap_or_default());
        let authority = parsed
            .iter_extensions()
            .find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(key) => key.key_identifier.as_ref(),
                _ => None,
            });
        let id = authority
            .map(|key| CertificateIdentifier::new(key.0.into(), parsed.raw_serial().into()).into_owned());
        let issuer = parsed.issuer().to_string();
        let directory = stored
            .directory
            .clone()
            .or_else(|| self.assumed_directory(name, &issuer, &chain));
        let key = PrivateKeyDer::from_pem_slice(stored.key.as_bytes()).map_err(|_| "not a private key")?;
        let key = default_provider()
            .key_provider
            .load_private_key(key)
            .map_err(|_| "unknown type of key")?;
        let certificate = Arc::new(KnownCertificate {
            key: Arc::new(CertifiedKey::new(chain, key)),
            lifetime: Lifetime {
                valid: begins_s..ends_s,
                ordered_s: stored.ordered_s,
                early: stored.early,
            },
            id,
            directory,
        });
        self.certificates.rcu(|all| {
            let mut next = HashMap::clone(all);
            if next.len() < CERTIFICATES_MAX || next.contains_key(name) {
                next.insert(name.to_owned(), Arc::clone(&certificate));
            }
            next
        });
        Ok(())
    }

    /// Guesses the CA of a certificate that an earlier version stored without its directory URL. It is attributed to
    /// the CA that is configured when it is first read, so that an upgrade does not reorder all certificates.
    fn assumed_directory(
        &self,
        name: &str,
        issuer: &str,
        chain: &[CertificateDer<'static>],
    ) -> Option<String> {
        if issuer.contains("(STAGING) Let's Encrypt") {
            return Some(format!("{}/directory", LETS_ENCRYPT[1]));
        }
        let known = self.certificates.load().get(name).cloned();
        known
            .filter(|known| known.key.cert.as_slice() == chain)
            .and_then(|known| known.directory.clone())
            .or_else(|| Some(self.instance_for(name)?.directory.clone()))
    }
}

/// Returns the wildcard name that covers `host`. The `*` of a certificate matches exactly one label.
fn wildcard_of(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

/// Builds the self-signed TLS-ALPN-01 certificate for a name, which contains the hash of the key authorization (RFC
/// 8737).
fn challenge_certificate(name: &str, authorization: &str) -> Option<Arc<CertifiedKey>> {
    let mut parameters = CertificateParams::new([name.to_owned()]).ok()?;
    let hash = digest(&SHA256, authorization.as_bytes());
    parameters.custom_extensions = vec![CustomExtension::new_acme_identifier(hash.as_ref())];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let certificate = parameters.self_signed(&key).ok()?;
    let key = PrivateKeyDer::try_from(key.serialize_der()).ok()?;
    let key = default_provider().key_provider.load_private_key(key).ok()?;
    Some(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}

impl CertificateSource for AcmeState {
    fn needs_instance(&self) -> bool {
        true
    }

    fn certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let (certificates, wanted) = (self.certificates.load(), self.certificate_name(name));
        if let Some(found) = certificates.get(&wanted) {
            return Some(Arc::clone(&found.key));
        }
        // No certificate is ordered for a name without a dot, or for a name that no instance covers.
        if name.contains('.') && self.instance_for(name).is_some() {
            _ = self.handshakes.try_send(wanted);
        }
        // After a configuration change, an existing exact or wildcard certificate is served until the wanted
        // certificate is issued.
        let other = certificates
            .get(name)
            .or_else(|| certificates.get(&wildcard_of(name)?));
        other.map(|other| Arc::clone(&other.key))
    }

    fn validities(&self) -> Vec<(String, Range<u64>)> {
        let certificates = self.certificates.load();
        let is_replaced = |name: &String| {
            let wanted = self.certificate_name(name);
            wanted != *name && certificates.contains_key(&wanted)
        };
        let in_use = certificates.iter().filter(|(name, _)| !is_replaced(name));
        in_use
            .map(|(name, entry)| (name.clone(), entry.lifetime.valid.clone()))
            .collect()
    }

    fn challenge(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        self.challenges.load().get(name)?.key.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_plugins_testing::TestTasks;

    #[test]
    fn with_dns_01_a_wildcard_stands_for_the_hosts_of_one_label() {
        let webhook = json!({"provider": "httpreq", "endpoint": "http://hook.test"});
        for (dns, host, expected) in [
            (&webhook, "a.shop.test", "*.shop.test"),
            (&webhook, "www.shop.test", "*.shop.test"),
            (&webhook, "a.b.shop.test", "a.b.shop.test"),
            (&webhook, "shop.test", "shop.test"),
            (&webhook, "a.shop.localhost", "a.shop.localhost"),
            (&json!(null), "a.shop.test", "a.shop.test"),
        ] {
            let config = json!({
                "domains": ["*.shop.test", "www.shop.test"], "local_domains": ["*.shop.localhost"], "dns_01": dns,
                "allow_any_domain": false, "tos_accepted": true,
            });
            let instance =
                Arc::new(Instance::configure(config.as_object().unwrap(), &TestTasks::shared()).unwrap());
            let known = AcmeState::default();
            known.add(&instance);
            assert_eq!(known.certificate_name(host), expected);
            assert_eq!(known.instance_for("*.shop.test").is_some(), dns.is_object());
            known.set_failure("*.shop.test", Some("refused"));
            let without_wildcard = if host == "www.shop.test" { host } else { expected };
            assert_eq!(known.certificate_name(host), without_wildcard);
        }
    }
}
