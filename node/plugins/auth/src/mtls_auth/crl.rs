//! Certificate revocation lists (RFC 5280 §5). What a list names is revoked. That a certificate is missing proves
//! something only while the list is current, and if it is the complete one for that certificate.

use super::{
    der::is_signed_by,
    ocsp::{Status, http_url},
};
use rustls_pki_types::{CertificateRevocationListDer, pem::PemObject as _};
use std::collections::HashSet;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{DistributionPointName, ParsedExtension},
    oid_registry::OID_X509_EXT_DELTA_CRL_INDICATOR,
    revocation_list::CertificateRevocationList,
};

pub(super) struct RevocationList {
    /// The name, in DER.
    issuer: Vec<u8>,
    serials: HashSet<Box<[u8]>>,
    /// When the next list is due, in seconds since 1970.
    until_s: i64,
    /// `None` if it has all revoked certificates of the CA. Else only those that name one of these URLs.
    part: Option<Vec<String>>,
}

/// The first list with HTTP that a certificate names.
pub(super) fn distribution_point(certificate: &X509Certificate<'_>) -> Option<String> {
    let points = certificate
        .extensions()
        .iter()
        .filter_map(|extension| match extension.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => Some(&points.points),
            _ => None,
        });
    let names = points
        .flatten()
        .filter_map(|point| point.distribution_point.as_ref());
    names.flat_map(urls).next()
}

fn urls(name: &DistributionPointName<'_>) -> Vec<String> {
    match name {
        DistributionPointName::FullName(names) => names.iter().filter_map(http_url).collect(),
        DistributionPointName::NameRelativeToCRLIssuer(_) => Vec::new(),
    }
}

impl RevocationList {
    /// Of the configuration, which needs no signature to be believed.
    pub fn all_of_pem(text: &str) -> Result<Vec<Self>, &'static str> {
        let text = troop_text::pem(text);
        let blocks = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
        let lists: Option<Vec<_>> = blocks.map(|block| RevocationList::parse(&block.ok()?)).collect();
        lists
            .filter(|lists| !lists.is_empty())
            .ok_or("not revocation lists in PEM")
    }

    /// In DER or PEM.
    pub fn downloaded(bytes: &[u8], issuer: &X509Certificate<'_>) -> Result<Self, &'static str> {
        let decoded = bytes.trim_ascii_start().starts_with(b"-----");
        let decoded = decoded
            .then(|| CertificateRevocationListDer::from_pem_slice(bytes).ok())
            .flatten();
        let der = decoded.as_deref().unwrap_or(bytes);
        if !is_signed_by(der, issuer) {
            return Err("it is not a list that the CA has signed");
        }
        RevocationList::parse(der).ok_or("the list is malformed")
    }

    fn parse(der: &[u8]) -> Option<Self> {
        let (_, list) = x509_parser::parse_x509_crl(der).ok()?;
        let serials = list
            .iter_revoked_certificates()
            .map(|entry| entry.raw_serial().into());
        Some(RevocationList {
            issuer: list.issuer().as_raw().to_vec(),
            serials: serials.collect(),
            until_s: list.next_update().map_or(i64::MAX, |time| time.timestamp()),
            part: part(&list),
        })
    }

    pub fn is_current(&self, now_s: i64) -> bool {
        now_s <= self.until_s
    }

    /// The error says why the status stays unknown.
    pub fn status(&self, certificate: &X509Certificate<'_>, now_s: i64) -> Result<Status, &'static str> {
        let is_own_part =
            |urls: &Vec<String>| distribution_point(certificate).is_some_and(|own| urls.contains(&own));
        if self.issuer != certificate.issuer().as_raw() {
            Err("the list is of another CA")
        } else if self.serials.contains(certificate.raw_serial()) {
            Ok(Status::Revoked)
        } else if !self.is_current(now_s) {
            Err("the list has expired")
        } else if !self.part.as_ref().is_none_or(is_own_part) {
            Err("the list is not the complete one for the certificate")
        } else {
            Ok(Status::Good(self.until_s))
        }
    }
}

fn part(list: &CertificateRevocationList<'_>) -> Option<Vec<String>> {
    let mut part = None;
    for extension in list.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::IssuingDistributionPoint(point) => {
                let is_of_others = point.only_contains_ca_certs || point.only_contains_attribute_certs;
                if is_of_others || point.indirect_crl || point.only_some_reasons.is_some() {
                    return Some(Vec::new());
                }
                part = point.distribution_point.as_ref().map(urls);
            }
            _ if extension.critical || extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR => {
                return Some(Vec::new());
            }
            _ => {}
        }
    }
    part
}
