//! Public keys that can be compared, whatever their encoding, also computed from private keys.
//!
//! Encrypted private keys are refused, because there is no place for a password.

use super::pem::{PRIVATE_KEY, PUBLIC_KEY, PkiError, first_block};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P256K1_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING,
    ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _,
};
use x509_parser::{
    asn1_rs::{Any, FromDer as _, Integer, Oid, Sequence, ToDer as _, oid},
    public_key::{PublicKey as Parsed, RSAPublicKey},
    x509::SubjectPublicKeyInfo,
};

/// Algorithms (RFC 8017, RFC 5480, RFC 8410).
const RSA: Oid<'_> = oid!(1.2.840.113549.1.1.1);
const RSA_PSS: Oid<'_> = oid!(1.2.840.113549.1.1.10);
const EC: Oid<'_> = oid!(1.2.840.10045.2.1);
const ED25519: Oid<'_> = oid!(1.3.101.112);

/// Supported curves.
static CURVES: [(Oid<'static>, &EcdsaSigningAlgorithm); 4] = [
    (oid!(1.2.840.10045.3.1.7), &ECDSA_P256_SHA256_FIXED_SIGNING),
    (oid!(1.3.132.0.34), &ECDSA_P384_SHA384_FIXED_SIGNING),
    (oid!(1.3.132.0.35), &ECDSA_P521_SHA512_FIXED_SIGNING),
    (oid!(1.3.132.0.10), &ECDSA_P256K1_SHA256_FIXED_SIGNING),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Rsa,
    /// A key on a named curve.
    Ec,
    /// Ed25519 and everything else.
    Other,
}

/// Equal keys have the same private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Numbers);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Numbers {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Ec { curve: String, point: Vec<u8> },
    Other { algorithm: String, bits: Vec<u8> },
}

impl PublicKey {
    /// The first key of a PEM text; of a private key its public key.
    ///
    /// # Errors
    /// [`PkiError`].
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        let block = first_block(text, &[PUBLIC_KEY, PRIVATE_KEY].concat())?;
        match block.label.as_str() {
            "PUBLIC KEY" => Self::from_spki(&block.contents),
            "RSA PUBLIC KEY" => {
                let (_, key) = RSAPublicKey::from_der(&block.contents).map_err(|_| PkiError::Damaged)?;
                Ok(Self::rsa(key.modulus, key.exponent))
            }
            label => public_half(label, &block.contents),
        }
    }

    /// The public key of the first private key of a PEM text.
    ///
    /// # Errors
    /// [`PkiError`]; [`PkiError::OtherKind`] for a public key.
    pub fn from_private_pem(text: &str) -> Result<Self, PkiError> {
        let block = first_block(text, PRIVATE_KEY)?;
        public_half(&block.label, &block.contents)
    }

    /// The first public key of a PEM text, in a form that `aws_lc_rs` reads; without one, that of its first private key.
    ///
    /// # Errors
    /// [`PkiError`].
    pub fn der(text: &str) -> Result<Vec<u8>, PkiError> {
        match first_block(text, PUBLIC_KEY) {
            Err(PkiError::OtherKind) => Self::from_private_pem(text)?.encoded(),
            block => Ok(block?.contents),
        }
    }

    /// An RSA key as in RFC 8017, A.1.1; of other keys the point or the bytes.
    fn encoded(self) -> Result<Vec<u8>, PkiError> {
        let (modulus, exponent) = match self.0 {
            Numbers::Rsa { modulus, exponent } => (modulus, exponent),
            Numbers::Ec { point, .. } => return Ok(point),
            Numbers::Other { bits, .. } => return Ok(bits),
        };
        let numbers = [modulus, exponent].map(with_leading_zero);
        let key = Sequence::from_iter_to_der(numbers.iter().map(|number| Integer::new(number)));
        key.and_then(|key| key.to_der_vec())
            .map_err(|_| PkiError::Damaged)
    }

    /// From the DER of a `SubjectPublicKeyInfo`.
    fn from_spki(der: &[u8]) -> Result<Self, PkiError> {
        let (_, info) = SubjectPublicKeyInfo::from_der(der).map_err(|_| PkiError::Damaged)?;
        Self::of_info(&info)
    }

    pub(super) fn of_info(info: &SubjectPublicKeyInfo<'_>) -> Result<Self, PkiError> {
        match info.parsed().map_err(|_| PkiError::Damaged)? {
            Parsed::RSA(key) => Ok(Self::rsa(key.modulus, key.exponent)),
            Parsed::EC(point) => {
                let curve = info.algorithm.parameters.as_ref().ok_or(PkiError::Damaged)?;
                let curve = curve.as_oid().map_err(|_| PkiError::Damaged)?;
                Ok(Self::ec(&curve, point.data()))
            }
            _ => Ok(Self::other(
                &info.algorithm.algorithm,
                &info.subject_public_key.data,
            )),
        }
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Self {
        PublicKey(Numbers::Rsa {
            modulus: without_leading_zeros(modulus),
            exponent: without_leading_zeros(exponent),
        })
    }

    fn ec(curve: &Oid<'_>, point: &[u8]) -> Self {
        PublicKey(Numbers::Ec {
            curve: curve.to_id_string(),
            point: point.to_vec(),
        })
    }

    fn other(algorithm: &Oid<'_>, bits: &[u8]) -> Self {
        PublicKey(Numbers::Other {
            algorithm: algorithm.to_id_string(),
            bits: bits.to_vec(),
        })
    }

    pub fn kind(&self) -> KeyKind {
        match self.0 {
            Numbers::Rsa { .. } => KeyKind::Rsa,
            Numbers::Ec { .. } => KeyKind::Ec,
            Numbers::Other { .. } => KeyKind::Other,
        }
    }
}

/// DER puts a zero before a number whose first bit is set.
fn without_leading_zeros(number: &[u8]) -> Vec<u8> {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    number[zeros..].to_vec()
}

fn with_leading_zero(mut number: Vec<u8>) -> Vec<u8> {
    if number.first().is_some_and(|byte| *byte >= 0x80) {
        number.insert(0, 0);
    }
    number
}

/// The public key of a private key. The type of a `PRIVATE KEY` (PKCS #8) is inside the block, that of the
/// others in their label.
fn public_half(label: &str, der: &[u8]) -> Result<PublicKey, PkiError> {
    match label {
        "PRIVATE KEY" => of_pkcs8(der),
        "RSA PRIVATE KEY" => of_rsa(der),
        "EC PRIVATE KEY" => of_curve(der),
        _ => Err(PkiError::OtherKind),
    }
}

/// `SEQUENCE { version, SEQUENCE { algorithm, … }, OCTET STRING }`.
fn of_pkcs8(der: &[u8]) -> Result<PublicKey, PkiError> {
    let [_, algorithm, key, ..] = contents(der)?[..] else {
        return Err(PkiError::Damaged);
    };
    let (_, name) = Oid::from_der(algorithm).map_err(|_| PkiError::Damaged)?;
    if name == RSA || name == RSA_PSS {
        of_rsa(key)
    } else if name == EC {
        of_curve(der)
    } else if name == ED25519 {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map_err(|_| PkiError::Damaged)?;
        Ok(PublicKey::other(&ED25519, pair.public_key().as_ref()))
    } else {
        Err(PkiError::OtherKind)
    }
}

/// `SEQUENCE { version, modulus, publicExponent, privateExponent, … }` (RFC 8017, A.1.2): nine numbers.
fn of_rsa(der: &[u8]) -> Result<PublicKey, PkiError> {
    match contents(der)?[..] {
        [_, modulus, exponent, _, _, _, _, _, _, ..] => Ok(PublicKey::rsa(modulus, exponent)),
        _ => Err(PkiError::Damaged),
    }
}

/// The key need not contain the public key, so it is computed.
fn of_curve(der: &[u8]) -> Result<PublicKey, PkiError> {
    let half = CURVES.iter().find_map(|(curve, algorithm)| {
        let pair = EcdsaKeyPair::from_private_key_der(algorithm, der).ok()?;
        Some(PublicKey::ec(curve, pair.public_key().as_ref()))
    });
    half.ok_or(PkiError::Damaged)
}

/// The contents of each member of a DER sequence.
fn contents(der: &[u8]) -> Result<Vec<&[u8]>, PkiError> {
    let (_, sequence) = Any::from_der(der).map_err(|_| PkiError::Damaged)?;
    let mut rest = sequence.data;
    let mut members = Vec::new();
    while !rest.is_empty() {
        let (after, member) = Any::from_der(rest).map_err(|_| PkiError::Damaged)?;
        members.push(member.data);
        rest = after;
    }
    Ok(members)
}
