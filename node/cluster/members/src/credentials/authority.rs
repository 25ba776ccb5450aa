//! The cluster's certificate authority (CA). It signs a certificate for each admitted node, and takes only the public
//! key from the signing request.
//!
//! Nodes renew their certificates long before they expire ([`crate::duties::certificates`]). A removed node is locked
//! out by the membership check on every call, not by the expiry of its certificate.

use crate::credentials::{
    fingerprint::Fingerprint,
    peer::{PEER_DNS_NAME, PeerIdentity},
    secret::Secret,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber, date_time_ymd,
    string::Ia5String,
};
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer, pem::PemObject};
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use thiserror::Error;
use troop_store::codec;
use uuid::Uuid;

const DAY: Duration = Duration::from_hours(24);
/// The CA is valid for a long time, because it cannot be replaced while any node is down.
const AUTHORITY_VALIDITY: Duration = DAY.saturating_mul(20 * 365);
const NODE_VALIDITY: Duration = DAY.saturating_mul(365);
/// How far the start of a certificate's validity is backdated. The clocks of a new cluster's machines rarely agree to
/// the minute.
const BACKDATE: Duration = Duration::from_hours(1);
/// The range from 2025-01-01 to 2200-01-01. A clock outside this range was never set, and certificates issued by that
/// clock would count as expired once it is corrected.
const PLAUSIBLE_CLOCK_MS: std::ops::Range<u64> = 1_735_689_600_000..7_258_118_400_000;
const STORED_VERSION: u8 = 1;

#[derive(Debug, Error)]
pub enum AuthorityError {
    #[error("this machine's clock is years off ({now_ms} ms since 1970): set it, then try again")]
    Clock { now_ms: u64 },
    #[error("could not make a key or certificate")]
    Make(#[source] rcgen::Error),
    /// The certificate signing request does not parse, or is not signed with the key that it contains.
    #[error("the certificate request is not valid")]
    Request(#[source] rcgen::Error),
    #[error("the certificate request is for a key that is not ECDSA P-256")]
    RequestKey,
    #[error("{subject} is not a node of cluster {cluster_id}")]
    OtherCluster {
        /// The node to be certified.
        subject: PeerIdentity,
        /// The cluster of this authority.
        cluster_id: Uuid,
    },
    #[error(
        "the stored authority has format {found}; this version of troop knows up to {STORED_VERSION}: upgrade this node"
    )]
    NewerFormat { found: u8 },
    #[error("the stored authority is damaged: {0}")]
    Damaged(String),
}

/// A node's certificate and the CA certificate, both as PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCertificate {
    pub certificate_pem: String,
    pub ca_pem: String,
}

/// The CA as it is serialized in the store, after a version byte.
#[derive(Serialize, Deserialize)]
struct Stored {
    cluster_id: Uuid,
    certificate_pem: String,
    key_pem: Secret<String>,
}

/// The cluster's certificate authority, including its private key.
#[derive(Clone)]
pub struct Authority {
    cluster_id: Uuid,
    certificate_pem: String,
    certificate: CertificateDer<'static>,
    issuer: Arc<Issuer<'static, KeyPair>>,
}

impl Authority {
    /// Creates the authority of a new cluster.
    pub fn create(cluster_id: Uuid, now_ms: u64) -> Result<Self, AuthorityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(AuthorityError::Make)?;
        let mut params = base_params(now_ms, AUTHORITY_VALIDITY)?;
        params
            .distinguished_name
            .push(DnType::CommonName, format!("troop cluster {cluster_id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(AuthorityError::Make)?;
        Ok(Authority {
            cluster_id,
            certificate_pem: certificate.pem(),
            certificate: certificate.into(),
            issuer: Arc::new(Issuer::new(params, key)),
        })
    }

    /// Signs a certificate for `subject` with the public key in `csr_der`.
    pub fn sign(
        &self,
        csr_der: &[u8],
        subject: PeerIdentity,
        now_ms: u64,
    ) -> Result<NodeCertificate, AuthorityError> {
        if subject.cluster_id != self.cluster_id {
            return Err(AuthorityError::OtherCluster {
                subject,
                cluster_id: self.cluster_id,
            });
        }
        let request = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr_der))
            .map_err(AuthorityError::Request)?;
        if *request.public_key.algorithm() != PKCS_ECDSA_P256_SHA256 {
            return Err(AuthorityError::RequestKey);
        }
        let certificate = node_params(subject, now_ms)?
            .signed_by(&request.public_key, &self.issuer)
            .map_err(AuthorityError::Make)?;
        Ok(NodeCertificate {
            certificate_pem: certificate.pem(),
            ca_pem: self.certificate_pem.clone(),
        })
    }

    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    pub fn certificate_der(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the fingerprint of the CA certificate, which join tokens contain.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of_certificate(&self.certificate)
    }

    /// Serializes the CA for the store, including its private key.
    pub fn to_bytes(&self) -> Secret<Vec<u8>> {
        let stored = Stored {
            cluster_id: self.cluster_id,
            certificate_pem: self.certificate_pem.clone(),
            key_pem: Secret::new(self.issuer.key().serialize_pem()),
        };
        let mut bytes = vec![STORED_VERSION];
        bytes.extend(codec::pack(&stored).expect("invariant: two PEM texts are far below the codec's limit"));
        Secret::new(bytes)
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AuthorityError> {
        // The duties of a node read the authority every second, and parsing a key includes a multiplication on the curve.
        static LAST: Mutex<Option<(Vec<u8>, Authority)>> = Mutex::new(None);
        let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, authority)) = last.as_ref().filter(|(known, _)| known == bytes) {
            return Ok(authority.clone());
        }
        let authority = Authority::parse(bytes)?;
        *last = Some((bytes.to_vec(), authority.clone()));
        Ok(authority)
    }

    fn parse(bytes: &[u8]) -> Result<Self, AuthorityError> {
        let (version, payload) = bytes
            .split_first()
            .ok_or_else(|| AuthorityError::Damaged("it is empty".into()))?;
        if *version != STORED_VERSION {
            return Err(AuthorityError::NewerFormat { found: *version });
        }
        let stored: Stored = codec::unpack(payload).map_err(damaged)?;
        let certificate =
            CertificateDer::from_pem_slice(stored.certificate_pem.as_bytes()).map_err(damaged)?;
        let key = KeyPair::from_pem(stored.key_pem.expose()).map_err(damaged)?;
        Ok(Authority {
            cluster_id: stored.cluster_id,
            issuer: Arc::new(Issuer::from_ca_cert_der(&certificate, key).map_err(damaged)?),
            certificate_pem: stored.certificate_pem,
            certificate,
        })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Authority(cluster {}, {:?})",
            self.cluster_id,
            self.fingerprint()
        )
    }
}

/// The private key of a new node, before it has a certificate.
pub struct NodeKey(KeyPair);

impl NodeKey {
    pub fn generate() -> Result<Self, AuthorityError> {
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map(NodeKey)
            .map_err(AuthorityError::Make)
    }

    /// Returns a certificate signing request: the public key, signed with the private key to prove that the sender has
    /// it.
    pub fn csr_der(&self) -> Result<Vec<u8>, AuthorityError> {
        let request = CertificateParams::default()
            .serialize_request(&self.0)
            .map_err(AuthorityError::Make)?;
        Ok(request.der().to_vec())
    }

    /// The private key as PKCS#8 PEM.
    pub fn into_pem(self) -> Secret<String> {
        Secret::new(self.0.serialize_pem())
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey([secret])")
    }
}

fn node_params(subject: PeerIdentity, now_ms: u64) -> Result<CertificateParams, AuthorityError> {
    let mut params = base_params(now_ms, NODE_VALIDITY)?;
    params
        .distinguished_name
        .push(DnType::CommonName, format!("troop node {}", subject.node_id));
    params.subject_alt_names = vec![
        SanType::URI(ascii(subject.to_string())),
        SanType::DnsName(ascii(PEER_DNS_NAME.into())),
    ];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Returns certificate parameters with the validity period and a random serial number. The caller adds the names.
fn base_params(now_ms: u64, validity: Duration) -> Result<CertificateParams, AuthorityError> {
    if !PLAUSIBLE_CLOCK_MS.contains(&now_ms) {
        return Err(AuthorityError::Clock { now_ms });
    }
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms);
    let mut params = CertificateParams::default();
    params.not_before = now - BACKDATE;
    params.not_after = now + validity;
    params.distinguished_name = rcgen::DistinguishedName::new();
    let mut serial: [u8; 16] = rand::random();
    // Fix the top two bits, so that the serial number is always positive and of full length (RFC 5280, 4.1.2.2).
    serial[0] = serial[0] & 0x7f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

fn ascii(name: String) -> Ia5String {
    Ia5String::try_from(name).expect("invariant: names of nodes are ASCII")
}

fn damaged(error: impl fmt::Display) -> AuthorityError {
    AuthorityError::Damaged(error.to_string())
}

#[cfg(test)]
mod tests;
