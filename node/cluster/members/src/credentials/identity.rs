//! A node's identity: its certificate, its private key, and the CAs it trusts, starting with the certificate's issuer.
//! The constructor checks that they match. The cluster id and node id are read from the certificate and are stored
//! nowhere else.
//!
//! The JSON form has a format number that is read first, so that older versions refuse a newer format.

use crate::credentials::{
    authority::{NodeCertificate, NodeKey},
    fingerprint::Fingerprint,
    peer::{PEER_DNS_NAME, PeerIdentity, peer_identity},
    secret::Secret,
    trust::PeerVerifier,
};
use rcgen::KeyPair;
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime, pem::PemObject,
};
use serde::{Deserialize, Serialize};
use std::{ops::Range, time::Duration};
use thiserror::Error;
use troop_client::ServerCheck as _;
use uuid::Uuid;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The format in which the identity file is written. Files of format 1 have the same fields, and are read as well.
const FORMAT: u64 = 2;
const FIRST_FORMAT: u64 = 1;
/// How many former CAs a node remembers, because a join token for one of them may still be in its settings. A CA is
/// replaced only every few years.
const FORMER_AUTHORITIES_MAX: usize = 16;

#[derive(Debug, Error)]
pub enum IdentityError {
    #[error("it has format {found}; this version of troop knows up to {FORMAT}")]
    NewerFormat { found: u64 },
    #[error("it does not parse: {0}")]
    Text(#[from] serde_json::Error),
    #[error("its {0} does not parse")]
    Part(&'static str),
    #[error("its certificate names no node")]
    NotANode,
    #[error("its private key does not fit its certificate")]
    OtherKey,
    #[error("its certificate was not signed by its authority")]
    OtherAuthority(#[source] rustls::Error),
}

/// The JSON form of a node's identity.
#[derive(Serialize, Deserialize)]
struct Document {
    format: u64,
    name: String,
    certificate: String,
    /// The PEM certificate of the CA that signed the node's certificate, followed by the other CAs that the node
    /// trusts.
    ca: String,
    key: Secret<String>,
    /// The fingerprints of the cluster's former CAs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<String>,
}

/// The format number of an identity file. It is parsed before the rest of the file.
#[derive(Deserialize)]
struct Format {
    format: u64,
}

#[derive(Clone, Debug)]
pub struct NodeIdentity {
    peer: PeerIdentity,
    name: String,
    pem: NodeCertificate,
    certificate: CertificateDer<'static>,
    /// The trusted CAs, starting with the issuer of this node's certificate. The list is never empty.
    authorities: Vec<CertificateDer<'static>>,
    former: Vec<Fingerprint>,
    key_der: Secret<Vec<u8>>,
    key_pem: Secret<String>,
}

impl NodeIdentity {
    /// Fails if the certificate does not match the private key or is not signed by the CA.
    pub fn new(name: String, certificate: NodeCertificate, key: NodeKey) -> Result<Self, IdentityError> {
        Self::from_parts(name, certificate, key.into_pem())
    }

    fn from_parts(
        name: String,
        pem: NodeCertificate,
        key_pem: Secret<String>,
    ) -> Result<Self, IdentityError> {
        let certificate = certificate_of(&pem.certificate_pem, "certificate")?;
        let authorities = authorities_of(&pem.ca_pem)?;
        let pair = KeyPair::from_pem(key_pem.expose()).map_err(|_| IdentityError::Part("private key"))?;
        let peer = peer_identity(&certificate).ok_or(IdentityError::NotANode)?;
        check_key(&certificate, &pair)?;
        check_authority(&certificate, &authorities[0], peer.cluster_id)?;
        Ok(NodeIdentity {
            peer,
            name,
            pem,
            certificate,
            authorities,
            former: Vec::new(),
            key_der: Secret::new(pair.serialize_der()),
            key_pem,
        })
    }

    /// Returns this node's identity with a new certificate and key.
    pub(crate) fn renewed(&self, certificate: NodeCertificate, key: NodeKey) -> Result<Self, IdentityError> {
        let mut renewed = Self::new(self.name.clone(), certificate, key)?;
        renewed.former.clone_from(&self.former);
        let before = self.ca_fingerprint();
        if renewed.ca_fingerprint() != before {
            renewed.former.retain(|former| *former != before);
            renewed.former.push(before);
            let surplus = renewed.former.len().saturating_sub(FORMER_AUTHORITIES_MAX);
            renewed.former.drain(..surplus);
        }
        Ok(renewed)
    }

    /// Returns a copy of this identity with another node name.
    pub(crate) fn named(&self, name: &str) -> Self {
        NodeIdentity {
            name: name.to_owned(),
            ..self.clone()
        }
    }

    /// Returns a copy of this identity that trusts the CAs in `others`, in addition to the issuer of its certificate.
    pub(crate) fn trusting(&self, others: &[String]) -> Result<Self, IdentityError> {
        let issuer = pem_of(&self.pem.ca_pem).next().unwrap_or_default();
        let mut changed = self.clone();
        changed.pem.ca_pem = std::iter::once(issuer)
            .chain(others.iter().map(String::as_str))
            .map(|pem| format!("{}\n", pem.trim()))
            .collect();
        changed.authorities = authorities_of(&changed.pem.ca_pem)?;
        Ok(changed)
    }

    /// Serializes the identity as JSON, including the private key.
    pub fn to_json(&self) -> Secret<Vec<u8>> {
        let document = Document {
            format: FORMAT,
            name: self.name.clone(),
            certificate: self.pem.certificate_pem.clone(),
            ca: self.pem.ca_pem.clone(),
            key: self.key_pem.clone(),
            former: self.former.iter().map(Fingerprint::to_string).collect(),
        };
        Secret::new(serde_json::to_vec_pretty(&document).expect("invariant: strings and a number are JSON"))
    }

    pub fn from_json(text: &[u8]) -> Result<Self, IdentityError> {
        let Format { format: found } = serde_json::from_slice(text)?;
        if !(FIRST_FORMAT..=FORMAT).contains(&found) {
            return Err(IdentityError::NewerFormat { found });
        }
        let document: Document = serde_json::from_slice(text)?;
        let pem = NodeCertificate {
            certificate_pem: document.certificate,
            ca_pem: document.ca,
        };
        let former = document.former.iter().map(|former| former.parse());
        let former = former.collect::<Result<_, _>>();
        Ok(NodeIdentity {
            former: former.map_err(|_| IdentityError::Part("list of former authorities"))?,
            ..Self::from_parts(document.name, pem, document.key)?
        })
    }

    pub fn cluster_id(&self) -> Uuid {
        self.peer.cluster_id
    }

    pub fn node_id(&self) -> u64 {
        self.peer.node_id
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the cluster id and node id from the node's certificate.
    pub fn peer_identity(&self) -> PeerIdentity {
        self.peer
    }

    /// Returns the fingerprint of the cluster's CA, which join tokens contain.
    pub fn ca_fingerprint(&self) -> Fingerprint {
        Fingerprint::of_certificate(self.ca_der())
    }

    /// Whether `ca`, the fingerprint from a join token, belongs to the current or a former CA of this node's cluster.
    pub(crate) fn joined_with(&self, ca: Fingerprint) -> bool {
        self.ca_fingerprint() == ca || self.former.contains(&ca)
    }

    /// The fingerprint of the node's own certificate.
    pub(crate) fn certificate_fingerprint(&self) -> Fingerprint {
        Fingerprint::of_certificate(&self.certificate)
    }

    /// Returns the certificate of the CA that signed this node's certificate.
    pub fn ca_der(&self) -> &CertificateDer<'static> {
        &self.authorities[0]
    }

    /// Returns all CAs that this node trusts.
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// Returns the validity period of this node's certificate, in milliseconds since 1970.
    pub(crate) fn validity_ms(&self) -> Range<u64> {
        validity_ms(&self.certificate)
            .expect("invariant: the certificate was parsed when the identity was made")
    }

    /// Returns the certificate chain for TLS handshakes. It includes the CA certificate, for clients that know only the
    /// CA's fingerprint.
    pub fn certificate_chain(&self) -> Vec<CertificateDer<'static>> {
        vec![self.certificate.clone(), self.ca_der().clone()]
    }

    pub fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key_der.expose().clone()).into()
    }
}

/// Splits a PEM text into its certificates, each including its BEGIN and END lines.
fn pem_of(text: &str) -> impl Iterator<Item = &str> {
    const END: &str = "-----END CERTIFICATE-----";
    text.split_inclusive(END).filter(|pem| pem.ends_with(END))
}

fn authorities_of(text: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    const PART: &str = "authority's certificate";
    let found = pem_of(text).map(|pem| certificate_of(pem, PART));
    let found = found.collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() {
        return Err(IdentityError::Part(PART));
    }
    Ok(found)
}

/// Returns the validity period of a certificate, in milliseconds since 1970.
pub(crate) fn validity_ms(certificate: &CertificateDer<'_>) -> Result<Range<u64>, IdentityError> {
    let certificate = parsed(certificate, "certificate")?;
    let validity = certificate.validity();
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or_default() * 1_000;
    Ok(ms(validity.not_before.timestamp())..ms(validity.not_after.timestamp()))
}

fn certificate_of(pem: &str, part: &'static str) -> Result<CertificateDer<'static>, IdentityError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| IdentityError::Part(part))
}

fn check_key(certificate: &CertificateDer<'_>, key: &KeyPair) -> Result<(), IdentityError> {
    let certificate = parsed(certificate, "certificate")?;
    if certificate.public_key().subject_public_key.data == key.public_key_raw() {
        Ok(())
    } else {
        Err(IdentityError::OtherKey)
    }
}

/// Verifies that `ca` signed `certificate`. The check uses the time at which both became valid, so that a wrong system
/// clock does not invalidate the identity.
fn check_authority(
    certificate: &CertificateDer<'static>,
    ca: &CertificateDer<'static>,
    cluster_id: Uuid,
) -> Result<(), IdentityError> {
    let since = valid_since(certificate, "certificate")?.max(valid_since(ca, "authority's certificate")?);
    let name = ServerName::try_from(PEER_DNS_NAME).expect("invariant: the name is a constant host name");
    PeerVerifier::new(std::slice::from_ref(ca), cluster_id, None)
        .and_then(|verifier| verifier.check(certificate, &[], &name, since))
        .map_err(IdentityError::OtherAuthority)
}

fn valid_since(certificate: &CertificateDer<'_>, part: &'static str) -> Result<UnixTime, IdentityError> {
    let seconds = parsed(certificate, part)?.validity().not_before.timestamp();
    let seconds = u64::try_from(seconds).map_err(|_| IdentityError::Part(part))?;
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
}

fn parsed<'a>(
    certificate: &'a CertificateDer<'_>,
    part: &'static str,
) -> Result<X509Certificate<'a>, IdentityError> {
    X509Certificate::from_der(certificate)
        .map(|(_, certificate)| certificate)
        .map_err(|_| IdentityError::Part(part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::authority::Authority;
    use crate::testing::{cluster, node_of};
    use troop_stdx::clock::now_ms;

    fn identity() -> NodeIdentity {
        node_of(&cluster(1), 7)
    }

    fn edited(edit: impl Fn(&mut serde_json::Value)) -> Result<NodeIdentity, IdentityError> {
        let mut document = serde_json::from_slice(identity().to_json().expose()).unwrap();
        edit(&mut document);
        NodeIdentity::from_json(document.to_string().as_bytes())
    }

    fn certified(authority: &Authority, key: &NodeKey) -> NodeCertificate {
        let subject = PeerIdentity {
            cluster_id: authority.cluster_id(),
            node_id: 7,
            is_edge: false,
        };
        authority
            .sign(&key.csr_der().unwrap(), subject, now_ms())
            .unwrap()
    }

    #[test]
    fn an_identity_is_read_back_from_json() {
        let before = identity();
        let after = NodeIdentity::from_json(before.to_json().expose()).unwrap();
        assert_eq!(after.peer_identity(), before.peer_identity());
        assert_eq!(after.name(), "node-7");
        assert_eq!(after.certificate_chain(), before.certificate_chain());
        assert_eq!(after.private_key(), before.private_key());
        assert_eq!(after.ca_fingerprint(), before.ca_fingerprint());
    }

    #[test]
    fn a_newer_format_is_refused_whatever_else_it_contains() {
        let newer = NodeIdentity::from_json(br#"{"format": 3, "keys": ["other", "fields"]}"#);
        assert!(matches!(newer, Err(IdentityError::NewerFormat { found: 3 })));
    }

    #[test]
    fn a_file_of_the_first_format_is_read() {
        let read = edited(|document| document["format"] = FIRST_FORMAT.into()).unwrap();
        assert_eq!(read.name(), "node-7");
    }

    #[test]
    fn a_node_with_a_new_authority_still_accepts_the_token_it_joined_with() {
        let (old, new) = (cluster(1), cluster(1));
        let mut identity = node_of(&old, 7)
            .trusting(&[new.certificate_pem().to_owned()])
            .unwrap();
        assert_eq!(identity.authorities().len(), 2);
        assert!(!identity.joined_with(new.fingerprint()));
        let key = NodeKey::generate().unwrap();
        identity = identity.renewed(certified(&new, &key), key).unwrap();
        identity = NodeIdentity::from_json(identity.to_json().expose()).unwrap();
        assert_eq!(identity.authorities(), [new.certificate_der().clone()]);
        assert!(identity.joined_with(old.fingerprint()) && identity.joined_with(new.fingerprint()));
        assert!(!identity.joined_with(cluster(1).fingerprint()));
    }

    #[test]
    fn a_text_with_a_part_missing_or_broken_is_refused() {
        assert!(matches!(
            NodeIdentity::from_json(b""),
            Err(IdentityError::Text(_))
        ));
        assert!(matches!(
            edited(|d| d["key"] = serde_json::Value::Null),
            Err(IdentityError::Text(_))
        ));
        for (field, part) in [
            ("certificate", "certificate"),
            ("ca", "authority's certificate"),
            ("key", "private key"),
        ] {
            let broken = edited(|d| d[field] = "-----BEGIN".into());
            assert!(
                matches!(broken, Err(IdentityError::Part(p)) if p == part),
                "{field}"
            );
        }
    }

    #[test]
    fn a_key_of_another_certificate_is_refused() {
        let signed = certified(&cluster(1), &NodeKey::generate().unwrap());
        let other = NodeIdentity::new("a".into(), signed, NodeKey::generate().unwrap());
        assert!(matches!(other, Err(IdentityError::OtherKey)));
    }

    #[test]
    fn a_certificate_of_another_authority_is_refused() {
        let key = NodeKey::generate().unwrap();
        let mut signed = certified(&cluster(1), &key);
        signed.ca_pem = cluster(1).certificate_pem().to_owned();
        let other = NodeIdentity::new("a".into(), signed, key);
        assert!(matches!(other, Err(IdentityError::OtherAuthority(_))));
    }

    #[test]
    fn an_authority_is_not_a_node() {
        let authority = cluster(1);
        let key = NodeKey::generate().unwrap();
        let mut signed = certified(&authority, &key);
        signed.certificate_pem = authority.certificate_pem().to_owned();
        let other = NodeIdentity::new("a".into(), signed, key);
        assert!(matches!(other, Err(IdentityError::NotANode)));
    }

    #[test]
    fn debug_shows_no_key() {
        let identity = identity();
        let shown = format!("{identity:?}");
        assert!(!shown.contains("PRIVATE KEY"), "{shown}");
        assert_eq!(shown.matches("[secret]").count(), 2);
    }
}
