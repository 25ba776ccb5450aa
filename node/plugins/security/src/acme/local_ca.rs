//! The cluster's local CA for `local_domains`. Its root is created once and has name constraints for local names, so a
//! machine that trusts it does not trust it for any public site. Its certificates are renewed like all others.

use super::{
    authority::OrderError,
    instance::LOCAL_DIRECTORY,
    storage::{Storage, StoredCertificate},
};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use serde_json::json;
use std::time::Duration;
use troop_stdx::clock::now_s;
use troop_web::local_names::LOCAL_DOMAINS;

pub(super) const ROOT_KEY: &str = "troop:local-ca";

const DAY_S: u64 = 24 * 3_600;
/// The lifetime of the root certificate. It is long, because a new root has to be installed on every client.
const ROOT_S: u64 = 30 * 365 * DAY_S;
/// The lifetime of issued certificates. It is the same as at Let's Encrypt, for which the default of
/// `renew_threshold_days` was chosen.
const LEAF_S: u64 = 90 * DAY_S;
/// How far `notBefore` is backdated, for clients whose clocks are behind.
const BACKDATE_S: u64 = 3_600;

pub(super) async fn issue(storage: &Storage<'_>, name: &str) -> Result<StoredCertificate, OrderError> {
    let mut root: Option<StoredCertificate> = storage.get(ROOT_KEY).await?;
    if root.is_none() {
        let new = new_root(now_s())?;
        let is_first = storage.create(ROOT_KEY, &json!(new), None).await?;
        root = if is_first {
            Some(new)
        } else {
            storage.get(ROOT_KEY).await?
        };
    }
    sign(
        &root.ok_or(OrderError::Other("the local CA cannot be read"))?,
        name,
        now_s(),
    )
}

fn new_root(now_s: u64) -> Result<StoredCertificate, rcgen::Error> {
    let mut root = parameters(Vec::new(), now_s, ROOT_S)?;
    // The name includes the creation time, because trust stores tell the CAs of different clusters apart by name.
    root.distinguished_name
        .push(DnType::CommonName, format!("troop local CA {now_s}"));
    root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    root.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let all_addresses = [CidrSubnet::V4([0; 4], [0; 4]), CidrSubnet::V6([0; 16], [0; 16])];
    root.name_constraints = Some(NameConstraints {
        permitted_subtrees: LOCAL_DOMAINS
            .map(|domain| GeneralSubtree::DnsName(domain.to_owned()))
            .into(),
        excluded_subtrees: all_addresses.map(GeneralSubtree::IpAddress).into(),
    });
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(stored(root.self_signed(&key)?.pem(), &key, now_s))
}

fn sign(root: &StoredCertificate, name: &str, now_s: u64) -> Result<StoredCertificate, OrderError> {
    // A certificate must not outlast its root, because expiry warnings look only at the leaf certificate.
    if now_s + LEAF_S > root.ordered_s + ROOT_S {
        return Err(OrderError::Other(
            "the local CA expires: delete troop:local-ca from acme_storage, and trust the new CA",
        ));
    }
    let issuer = Issuer::from_ca_cert_pem(&root.certificate, KeyPair::from_pem(&root.key)?)?;
    let mut leaf = parameters(vec![name.to_owned()], now_s, LEAF_S)?;
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(stored(leaf.signed_by(&key, &issuer)?.pem(), &key, now_s))
}

fn parameters(names: Vec<String>, now_s: u64, lasts_s: u64) -> Result<CertificateParams, rcgen::Error> {
    let time = |seconds: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let mut parameters = CertificateParams::new(names)?;
    parameters.not_before = time(now_s.saturating_sub(BACKDATE_S));
    parameters.not_after = time(now_s + lasts_s);
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.distinguished_name = DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::OrganizationName, "troop");
    Ok(parameters)
}

fn stored(certificate: String, key: &KeyPair, now_s: u64) -> StoredCertificate {
    StoredCertificate {
        certificate,
        key: key.serialize_pem(),
        ordered_s: now_s,
        early: 0,
        directory: Some(LOCAL_DIRECTORY.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{
        RootCertStore, client::verify_server_cert_signed_by_trust_anchor,
        crypto::aws_lc_rs::default_provider, server::ParsedCertificate,
    };
    use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject as _};

    #[test]
    fn the_root_vouches_for_local_names_only_and_no_certificate_outlasts_it() {
        let der =
            |own: &StoredCertificate| CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap();
        let (root, mut roots) = (new_root(now_s()).unwrap(), RootCertStore::empty());
        roots.add(der(&root)).unwrap();
        let algorithms = default_provider().signature_verification_algorithms.all;
        for (name, is_trusted) in [
            ("localhost", true),
            ("a.test", true),
            ("a.example", false),
            ("192.0.2.1", false),
        ] {
            let leaf = der(&sign(&root, name, now_s()).unwrap());
            let leaf = ParsedCertificate::try_from(&leaf).unwrap();
            let result =
                verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], UnixTime::now(), algorithms);
            assert_eq!(result.is_ok(), is_trusted, "{name}: {result:?}");
        }
        assert!(sign(&root, "a.test", now_s() + ROOT_S - DAY_S).is_err());
    }
}
