//! Certificate revocation lists (RFC 5280 §6.3). A certificate that a CRL lists is revoked. An unlisted certificate is
//! good only if current CRLs that have it in their scope together cover all revocation reasons.
//! webpki's check is not used, because it refuses v1 CRLs and certificates, which OpenSSL creates by default.

use super::{
    ocsp::{CLOCK_SKEW_MAX_S, Status, http_url},
    signature::{self, Signature},
};
use rustls_pki_types::{CertificateRevocationListDer, pem::PemObject as _};
use std::{collections::HashSet, sync::Arc};
use x509_parser::{
    asn1_rs::FromDer as _,
    certificate::X509Certificate,
    extensions::{CRLDistributionPoint, DistributionPointName, GeneralName, ParsedExtension, ReasonFlags},
    oid_registry::OID_X509_EXT_DELTA_CRL_INDICATOR,
    revocation_list::CertificateRevocationList,
    x509::ReasonCode,
};

/// The bit mask of all revocation reasons. The lowest bit is unused.
const ALL_REASONS: u16 = 0x1fe;

#[derive(Clone)]
pub(super) struct RevocationList {
    /// The name of the issuer, in DER.
    issuer: Vec<u8>,
    serials: HashSet<Box<[u8]>>,
    /// `from_s` and `until_s` are the CRL's `thisUpdate` and `nextUpdate` times, in seconds since 1970.
    from_s: i64,
    until_s: i64,
    /// The CRL number as its length and its bytes, which sort numerically. It orders CRLs that were issued in the same
    /// second.
    number: Option<(usize, Vec<u8>)>,
    /// The scope of the CRL, or the reason why the CRL cannot prove any certificate to be good.
    scope: Result<Scope, &'static str>,
}

/// The certificates and revocation reasons that a CRL covers.
#[derive(Clone, Default, PartialEq)]
struct Scope {
    excludes_end_entities: bool,
    excludes_cas: bool,
    /// If set, the CRL covers only certificates that have a distribution point with one of these names.
    names: Option<Vec<String>>,
    reasons: Option<ReasonFlags>,
}

/// The revocation reasons that the CRLs checked so far have ruled out for one certificate, and the period for which
/// that holds.
#[derive(Default)]
pub(super) struct Coverage {
    reasons: u16,
    from_s: Option<i64>,
    until_s: Option<i64>,
}

/// Returns the HTTP URLs of the certificate's CRL distribution points.
pub(super) fn list_urls(certificate: &X509Certificate<'_>) -> Vec<String> {
    let points = distribution_points(certificate).iter();
    let names = points.filter_map(|point| point.distribution_point.as_ref());
    names.flat_map(full_names).filter_map(http_url).collect()
}

pub(super) fn distribution_points<'a>(
    certificate: &'a X509Certificate<'_>,
) -> &'a [CRLDistributionPoint<'a>] {
    for extension in certificate.extensions() {
        if let ParsedExtension::CRLDistributionPoints(points) = extension.parsed_extension() {
            return &points.points;
        }
    }
    &[]
}

fn full_names<'a>(name: &'a DistributionPointName<'_>) -> &'a [GeneralName<'a>] {
    match name {
        DistributionPointName::FullName(names) => names,
        DistributionPointName::NameRelativeToCRLIssuer(_) => &[],
    }
}

/// Returns the URIs and directory names of a distribution point as strings, which can be stored and compared.
fn texts(name: &DistributionPointName<'_>) -> Vec<String> {
    let names = full_names(name)
        .iter()
        .filter(|name| matches!(name, GeneralName::URI(_) | GeneralName::DirectoryName(_)));
    names.map(ToString::to_string).collect()
}

impl RevocationList {
    /// Parses the CRLs in the plugin's configuration. They are trusted without a signature check.
    pub fn all_of_pem(text: &str) -> Result<Vec<Self>, &'static str> {
        let text = troop_text::with_line_feeds(text);
        let blocks = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
        let parse = |der: &[u8]| {
            Some(RevocationList::of(
                &CertificateRevocationList::from_der(der).ok()?.1,
            ))
        };
        let lists: Option<Vec<_>> = blocks.map(|block| parse(&block.ok()?)).collect();
        lists
            .filter(|lists| !lists.is_empty())
            .ok_or("not revocation lists in PEM")
    }

    /// Reads a list in DER or PEM, and checks its signature. A list with a wrong signature is an error.
    pub fn downloaded(bytes: &[u8], issuer: &X509Certificate<'_>) -> Result<(Self, Signature), &'static str> {
        let decoded = CertificateRevocationListDer::from_pem_slice(bytes).ok();
        let der = decoded.as_deref().unwrap_or(bytes);
        let (_, parsed) = CertificateRevocationList::from_der(der).map_err(|_| "the list is malformed")?;
        let signature = signature::check(parsed.as_raw(), issuer);
        if signature == Signature::Wrong {
            return Err("it is not a list that the CA has signed");
        }
        let mut list = RevocationList::of(&parsed);
        if !issuer
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()))
        {
            list.scope = Err("the key usage of the CA lacks cRLSign");
        }
        Ok((list, signature))
    }

    fn of(list: &CertificateRevocationList<'_>) -> Self {
        let revoked = list.iter_revoked_certificates().filter(|entry| {
            entry
                .reason_code()
                .is_none_or(|(_, code)| code != ReasonCode::RemoveFromCRL)
        });
        let number = list.crl_number().map(|number| number.to_bytes_be());
        RevocationList {
            number: number.map(|bytes| (bytes.len(), bytes)),
            issuer: list.issuer().as_raw().to_vec(),
            serials: revoked.map(|entry| entry.raw_serial().into()).collect(),
            from_s: list.last_update().timestamp(),
            until_s: list.next_update().map_or(i64::MAX, |time| time.timestamp()),
            scope: Scope::of(list),
        }
    }

    /// Merges this newly downloaded CRL with `previous`, the previous CRL from the same URL. Only a later CRL with the same
    /// scope can undo a revocation, because an attacker on the network can serve any other CRL that the CA has signed.
    pub fn after(self, previous: &Arc<Self>, now_s: i64) -> Arc<Self> {
        let can_clear = |list: &Self| list.scope.is_ok() && list.from_s - CLOCK_SKEW_MAX_S <= now_s;
        let order = (self.from_s, &self.number).cmp(&(previous.from_s, &previous.number));
        let stays = can_clear(previous) && (!can_clear(&self) || order.is_lt());
        let are_alike = can_clear(previous) && can_clear(&self) && self.scope == previous.scope;
        if stays && (are_alike || self.serials.is_subset(&previous.serials)) {
            return Arc::clone(previous);
        }
        if are_alike && order.is_gt() {
            return Arc::new(self);
        }
        let joined = |mut list: Self, other: &Self| {
            let missing: Vec<_> = other.serials.difference(&list.serials).cloned().collect();
            list.serials.extend(missing);
            Arc::new(list)
        };
        match stays {
            true => joined(Self::clone(previous), &self),
            false => joined(self, previous),
        }
    }

    pub fn entries(&self) -> usize {
        self.serials.len()
    }

    pub fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        self.has_issuer_of(certificate) && self.serials.contains(certificate.raw_serial())
    }

    pub fn is_current(&self, now_s: i64) -> bool {
        (self.from_s - CLOCK_SKEW_MAX_S..=self.until_s).contains(&now_s)
    }

    pub fn has_issuer_of(&self, certificate: &X509Certificate<'_>) -> bool {
        self.issuer == certificate.issuer().as_raw()
    }

    /// Returns the certificate's status according to this CRL, or the reason why it remains unknown. `url` is where the
    /// CRL was downloaded from.
    pub fn status(
        &self,
        certificate: &X509Certificate<'_>,
        url: Option<&str>,
        coverage: &mut Coverage,
        now_s: i64,
    ) -> Result<Status, &'static str> {
        if !self.has_issuer_of(certificate) {
            return Err("the list is of another CA");
        }
        if self.revokes(certificate) {
            return Ok(Status::Revoked { from_s: self.from_s });
        }
        if !self.is_current(now_s) {
            return Err("the list has expired, or is not valid yet");
        }
        let scope = self.scope.as_ref().map_err(|reason| *reason)?;
        let until_s = self.until_s.min(coverage.until_s.unwrap_or(i64::MAX));
        coverage.reasons |= scope.reasons_for(certificate, url);
        let from_s = self.from_s.min(coverage.from_s.unwrap_or(i64::MAX));
        (coverage.from_s, coverage.until_s) = (Some(from_s), Some(until_s));
        match coverage.reasons {
            ALL_REASONS => Ok(Status::Good { from_s, until_s }),
            _ => Err("the list is not the complete one for the certificate"),
        }
    }
}

impl Scope {
    fn of(list: &CertificateRevocationList<'_>) -> Result<Self, &'static str> {
        let mut scope = Scope::default();
        let mut of_entries = list
            .iter_revoked_certificates()
            .flat_map(|entry| entry.extensions());
        if of_entries.any(|extension| extension.critical) {
            return Err("an entry of the list has a critical extension");
        }
        for extension in list.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::IssuingDistributionPoint(point) => {
                    scope = Scope {
                        excludes_end_entities: point.only_contains_ca_certs
                            || point.only_contains_attribute_certs,
                        excludes_cas: point.only_contains_user_certs || point.only_contains_attribute_certs,
                        names: point.distribution_point.as_ref().map(texts),
                        reasons: point.only_some_reasons.clone(),
                    };
                }
                _ if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR => return Err("it is a delta list"),
                _ if extension.critical => return Err("the list has an unknown critical extension"),
                _ => {}
            }
        }
        Ok(scope)
    }

    /// Returns the mask of the revocation reasons that this scope covers for the certificate.
    fn reasons_for(&self, certificate: &X509Certificate<'_>, url: Option<&str>) -> u16 {
        let is_lacking = if certificate.is_ca() {
            self.excludes_cas
        } else {
            self.excludes_end_entities
        };
        if is_lacking {
            return 0;
        }
        let bits = |reasons: &Option<ReasonFlags>| {
            reasons
                .as_ref()
                .map_or(ALL_REASONS, |listed| listed.flags & ALL_REASONS)
        };
        let names = match (&self.names, url) {
            (Some(names), _) => names.clone(),
            (None, Some(url)) => vec![GeneralName::URI(url).to_string()],
            (None, None) => return bits(&self.reasons),
        };
        let points = distribution_points(certificate).iter().filter(|point| {
            point
                .distribution_point
                .iter()
                .flat_map(texts)
                .any(|name| names.contains(&name))
        });
        bits(&self.reasons) & points.fold(0_u16, |all, point| all | bits(&point.reasons))
    }
}
