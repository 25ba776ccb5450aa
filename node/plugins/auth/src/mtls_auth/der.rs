//! Walks through DER where the bytes themselves are needed: for signatures, and for OCSP.

use rustls::crypto::aws_lc_rs::default_provider;
use rustls_pki_types::SignatureVerificationAlgorithm;
use std::sync::LazyLock;
use x509_parser::{
    asn1_rs::{Any, FromDer as _},
    certificate::X509Certificate,
    time::ASN1Time,
};

pub(super) const SEQUENCE: u8 = 0x30;

/// Those of TLS. None has SHA-1.
pub(super) static ALGORITHMS: LazyLock<&'static [&'static dyn SignatureVerificationAlgorithm]> =
    LazyLock::new(|| default_provider().signature_verification_algorithms.all);

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    /// Its first byte.
    pub tag: u8,
    pub whole: &'a [u8],
    pub content: &'a [u8],
}

impl<'a> Element<'a> {
    /// The first one in these bytes.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (rest, any) = Any::from_der(bytes).ok()?;
        Some(Element {
            tag: *bytes.first()?,
            whole: &bytes[..bytes.len() - rest.len()],
            content: any.data,
        })
    }

    /// They end before the first that is malformed.
    pub fn children(self) -> impl Iterator<Item = Element<'a>> {
        let mut rest = self.content;
        std::iter::from_fn(move || {
            let child = Element::read(rest)?;
            rest = &rest[child.whole.len()..];
            Some(child)
        })
    }

    pub fn child(self, at: usize) -> Option<Self> {
        self.children().nth(at)
    }

    /// In seconds since 1970.
    pub fn time(self) -> Option<i64> {
        Some(ASN1Time::from_der(self.whole).ok()?.1.timestamp())
    }
}

pub(super) fn certificate(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(parsed)
}

pub(super) fn is_valid_at(certificate: &X509Certificate<'_>, now_s: i64) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now_s)
}

/// For certificates, revocation lists and OCSP responses, which all begin with data, algorithm and signature.
pub(super) fn is_signed_by(signed: &[u8], signer: &X509Certificate<'_>) -> bool {
    let verified = || {
        let (signed, key) = (Element::read(signed)?, signer.public_key());
        let (data, algorithm) = (signed.child(0)?.whole, signed.child(1)?.content);
        // The first byte of a bit string is the number of unused bits.
        let signature = signed.child(2)?.content.strip_prefix(&[0])?;
        let key_algorithm = Element::read(key.raw)?.child(0)?.content;
        let mut fitting = ALGORITHMS.iter().filter(|own| {
            own.signature_alg_id().as_ref() == algorithm && own.public_key_alg_id().as_ref() == key_algorithm
        });
        Some(fitting.any(|own| {
            own.verify_signature(&key.subject_public_key.data, data, signature)
                .is_ok()
        }))
    };
    verified() == Some(true)
}
