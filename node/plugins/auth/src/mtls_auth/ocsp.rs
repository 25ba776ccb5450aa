//! Requests and responses of OCSP (RFC 6960). A response counts only if the CA signed it, or a responder that the CA
//! has appointed.

use super::der::{self, Element, SEQUENCE, is_signed_by, is_valid_at};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    oid_registry::OID_PKIX_ACCESS_DESCRIPTOR_OCSP,
};
use yasna::models::ObjectIdentifier;

const SHA_1: [u64; 6] = [1, 3, 14, 3, 2, 26];

/// How much the clocks of node and responder may differ. OpenSSL allows the same.
const CLOCKS_DIFFER_MAX_S: i64 = 300;

/// For a response that names no end. Without one, a recorded "good" would hold for ever.
const AGE_MAX_S: i64 = 3_600;

/// Certificates in a response that may be the responder's.
const RESPONDERS_MAX: usize = 4;

/// Tags: the statuses, and the optional parts that are read here.
const GOOD: u8 = 0x80;
const REVOKED: u8 = 0xa1;
const OPTIONAL: u8 = 0xa0;

pub(super) enum Status {
    /// Until then, in seconds since 1970.
    Good(i64),
    Revoked,
}

/// Which certificate is meant.
pub(super) struct Question {
    /// SHA-1 of the issuer's name and of its key: the only hash that all responders know.
    name_hash: Vec<u8>,
    key_hash: Vec<u8>,
    serial: Vec<u8>,
}

/// The first responder with HTTP that a certificate names.
pub(super) fn responder(certificate: &X509Certificate<'_>) -> Option<String> {
    let accesses =
        certificate
            .extensions()
            .iter()
            .filter_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityInfoAccess(access) => Some(&access.accessdescs),
                _ => None,
            });
    let own = accesses
        .flatten()
        .filter(|access| access.access_method == OID_PKIX_ACCESS_DESCRIPTOR_OCSP);
    own.map(|access| &access.access_location).find_map(http_url)
}

pub(super) fn http_url(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::URI(url) if url.starts_with("http://") || url.starts_with("https://") => {
            Some((*url).to_owned())
        }
        _ => None,
    }
}

impl Question {
    pub fn about(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> Self {
        let hash = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().to_vec();
        Question {
            name_hash: hash(certificate.issuer().as_raw()),
            key_hash: hash(&issuer.public_key().subject_public_key.data),
            serial: certificate.raw_serial().to_vec(),
        }
    }

    pub fn to_request(&self) -> Vec<u8> {
        let id = yasna::construct_der(|out| {
            out.write_sequence(|id| {
                id.next().write_sequence(|algorithm| {
                    algorithm.next().write_oid(&ObjectIdentifier::from_slice(&SHA_1));
                    algorithm.next().write_null();
                });
                id.next().write_bytes(&self.name_hash);
                id.next().write_bytes(&self.key_hash);
                id.next()
                    .write_tagged_implicit(yasna::tags::TAG_INTEGER, |serial| {
                        serial.write_bytes(&self.serial)
                    });
            });
        });
        let wrapped = |inner: Vec<u8>, _| {
            yasna::construct_der(|out| out.write_sequence(|all| all.next().write_der(&inner)))
        };
        ["Request", "requestList", "TBSRequest", "OCSPRequest"]
            .into_iter()
            .fold(id, wrapped)
    }

    /// The error says why the status stays unknown.
    pub fn read_response(
        &self,
        response: &[u8],
        issuer: &X509Certificate<'_>,
        now_s: i64,
    ) -> Result<Status, &'static str> {
        let signed = signed_part(response).ok_or("the responder refused, or its response is malformed")?;
        if !is_trusted(signed, issuer, now_s) {
            return Err("the response is not signed by the CA or its responder");
        }
        // The parts in front of the list have other tags.
        let list = signed
            .child(0)
            .and_then(|data| data.children().find(|part| part.tag == SEQUENCE));
        let mut answers = list.into_iter().flat_map(Element::children);
        let answer = answers.find(|answer| answer.child(0).is_some_and(|id| self.has_id(id)));
        let answer = answer.ok_or("the response is about another certificate")?;
        match answer.child(1).map(|status| status.tag) {
            Some(REVOKED) => Ok(Status::Revoked),
            Some(GOOD) => good_until(answer, now_s)
                .map(Status::Good)
                .ok_or("the response is not current"),
            _ => Err("the responder does not know the certificate"),
        }
    }

    fn has_id(&self, id: Element<'_>) -> bool {
        let own = [&self.name_hash, &self.key_hash, &self.serial].map(Vec::as_slice);
        id.children().skip(1).map(|part| part.content).eq(own)
    }
}

/// The `BasicOCSPResponse` of a successful response.
fn signed_part(response: &[u8]) -> Option<Element<'_>> {
    let response = Element::read(response)?;
    response.child(0).filter(|status| status.content == [0])?;
    Element::read(response.child(1)?.child(0)?.child(1)?.content)
}

fn is_trusted(signed: Element<'_>, issuer: &X509Certificate<'_>, now_s: i64) -> bool {
    let is_appointed_signer = |certificate: Element<'_>| {
        der::certificate(certificate.whole).is_some_and(|responder| {
            matches!(responder.extended_key_usage(), Ok(Some(usage)) if usage.value.ocsp_signing)
                && is_valid_at(&responder, now_s)
                && is_signed_by(certificate.whole, issuer)
                && is_signed_by(signed.whole, &responder)
        })
    };
    let certificates = signed.child(3).and_then(|optional| optional.child(0));
    let mut certificates = certificates
        .into_iter()
        .flat_map(Element::children)
        .take(RESPONDERS_MAX);
    is_signed_by(signed.whole, issuer) || certificates.any(is_appointed_signer)
}

fn good_until(answer: Element<'_>, now_s: i64) -> Option<i64> {
    let from_s = answer.child(2)?.time()?;
    let until_s = match answer.child(3).filter(|part| part.tag == OPTIONAL) {
        Some(next_update) => next_update.child(0)?.time()?,
        None => from_s + AGE_MAX_S,
    };
    let (from_s, until_s) = (from_s - CLOCKS_DIFFER_MAX_S, until_s + CLOCKS_DIFFER_MAX_S);
    (from_s..=until_s).contains(&now_s).then_some(until_s)
}
