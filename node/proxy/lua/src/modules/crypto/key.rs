//! RSA keys, keys on the curves of NIST, and Ed25519: reading, signing, verification and encryption.

mod algorithms;
mod rsa_encryption;

use super::{Outcome, digest::Hasher, pem};
pub(super) use algorithms::{CURVES, Curve, PADDINGS, Padding};
use aws_lc_rs::{
    encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der},
    rsa,
    signature::{ED25519, EcdsaKeyPair, Ed25519KeyPair, KeyPair, ParsedPublicKey, UnparsedPublicKey},
};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject};
use std::sync::Arc;
use troop_schema::pki;
use x509_parser::{prelude::FromDer, public_key::PublicKey, x509::SubjectPublicKeyInfo};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rsa,
    Ec(&'static Curve),
    Ed25519,
}

/// A public key, and the private one if it is known.
#[derive(Clone)]
pub(super) struct Key {
    kind: Kind,
    /// `SubjectPublicKeyInfo` in DER.
    public: Vec<u8>,
    private: Option<Arc<Private>>,
}

struct Private {
    /// PKCS #8 in DER.
    pkcs8: Vec<u8>,
    /// Parsed once, because that is slow. Keys on curves are quick, and bound to the form of the signature.
    rsa: Option<rsa::KeyPair>,
}

const UNREADABLE: &str = "pkey.new: the key cannot be read";

impl Key {
    /// From PEM, also a certificate, or DER.
    pub fn read(text: &[u8]) -> Outcome<Key> {
        if !text.windows(11).any(|window| window == b"-----BEGIN ") {
            return Key::from_private_der(text).or_else(|_| Key::from_public_der(text));
        }
        if let Ok(key) = PrivateKeyDer::from_pem_slice(text) {
            return Key::from_private_der(key.secret_der());
        }
        let text = std::str::from_utf8(text).map_err(|_| UNREADABLE)?;
        if let Ok(certificates) = pki::Certificate::all_der(text) {
            let certificate = certificates.first().ok_or(UNREADABLE)?;
            let (_, certificate) =
                x509_parser::parse_x509_certificate(certificate).map_err(|_| UNREADABLE)?;
            return Key::from_public_der(certificate.public_key().raw);
        }
        Key::from_public_der(&pki::PublicKey::der(text).map_err(|_| UNREADABLE)?)
    }

    /// From PKCS #8, PKCS #1 or SEC 1.
    pub fn from_private_der(der: &[u8]) -> Outcome<Key> {
        if let Ok(pair) = rsa::KeyPair::from_pkcs8(der).or_else(|_| rsa::KeyPair::from_der(der)) {
            return Key::from_rsa(pair);
        }
        for curve in CURVES {
            if let Ok(pair) = EcdsaKeyPair::from_private_key_der(curve.signing_asn1, der) {
                return Key::from_ec(curve, &pair);
            }
        }
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map_err(|_| UNREADABLE)?;
        Key::from_ed25519(&pair)
    }

    pub fn from_rsa(pair: rsa::KeyPair) -> Outcome<Key> {
        let pkcs8: Pkcs8V1Der<'_> = pair.as_der().map_err(|_| UNREADABLE)?;
        Key::new(Kind::Rsa, pair.public_key().as_der(), pkcs8.as_ref(), Some(pair))
    }

    pub fn from_ec(curve: &'static Curve, pair: &EcdsaKeyPair) -> Outcome<Key> {
        let pkcs8 = pair.to_pkcs8v1().map_err(|_| UNREADABLE)?;
        Key::new(Kind::Ec(curve), pair.public_key().as_der(), pkcs8.as_ref(), None)
    }

    pub fn from_ed25519(pair: &Ed25519KeyPair) -> Outcome<Key> {
        let pkcs8: Pkcs8V1Der<'_> = pair.as_der().map_err(|_| UNREADABLE)?;
        Key::new(Kind::Ed25519, pair.public_key().as_der(), pkcs8.as_ref(), None)
    }

    fn new(
        kind: Kind,
        public: std::result::Result<PublicKeyX509Der<'static>, aws_lc_rs::error::Unspecified>,
        pkcs8: &[u8],
        rsa: Option<rsa::KeyPair>,
    ) -> Outcome<Key> {
        let private = Private {
            pkcs8: pkcs8.to_vec(),
            rsa,
        };
        Ok(Key {
            kind,
            public: public.map_err(|_| UNREADABLE)?.as_ref().to_vec(),
            private: Some(Arc::new(private)),
        })
    }

    /// From the bytes of a point on a curve, or of an Ed25519 key.
    pub fn from_point(kind: Kind, point: &[u8]) -> Outcome<Key> {
        let key = match kind {
            Kind::Ec(curve) => ParsedPublicKey::new(curve.verify_asn1, point),
            _ => ParsedPublicKey::new(&ED25519, point),
        };
        let der: PublicKeyX509Der<'_> = key.map_err(|_| UNREADABLE)?.as_der().map_err(|_| UNREADABLE)?;
        Ok(Key {
            kind,
            public: der.as_ref().to_vec(),
            private: None,
        })
    }

    /// From a `SubjectPublicKeyInfo`, or PKCS #1.
    pub fn from_public_der(der: &[u8]) -> Outcome<Key> {
        if let Ok(key) = rsa::PublicKey::from_der(der) {
            let public = key.as_der().map_err(|_| UNREADABLE)?.as_ref().to_vec();
            return Ok(Key {
                kind: Kind::Rsa,
                public,
                private: None,
            });
        }
        let (_, info) = SubjectPublicKeyInfo::from_der(der).map_err(|_| UNREADABLE)?;
        let parameters = info.algorithm.parameters.as_ref();
        let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
        let kind = match curve {
            Some(oid) => {
                let oid = oid.to_id_string();
                let curve = CURVES.into_iter().find(|curve| curve.oid == oid);
                Kind::Ec(curve.ok_or("pkey.new: the curve is not supported")?)
            }
            None if info.algorithm.algorithm.to_id_string() == algorithms::ED25519_OID => Kind::Ed25519,
            None => return Err(UNREADABLE.to_owned()),
        };
        Ok(Key {
            kind,
            public: der.to_vec(),
            private: None,
        })
    }

    /// RSA keys of more than 4096 bits take seconds, and the worker waits.
    pub fn generate(kind: &str, bits: Option<usize>, curve: Option<&str>) -> Outcome<Key> {
        let failed = |_| "pkey.new: the key cannot be made".to_owned();
        match kind {
            "RSA" => {
                let size = match bits.unwrap_or(2048) {
                    2048 => rsa::KeySize::Rsa2048,
                    3072 => rsa::KeySize::Rsa3072,
                    4096 => rsa::KeySize::Rsa4096,
                    _ => return Err("pkey.new: RSA keys have 2048, 3072 or 4096 bits".to_owned()),
                };
                Key::from_rsa(rsa::KeyPair::generate(size).map_err(failed)?)
            }
            "EC" => {
                let name = curve.unwrap_or("prime256v1");
                let curve = CURVES
                    .into_iter()
                    .find(|known| known.name == name || known.jwk == name);
                let curve = curve.ok_or("pkey.new: the curve is not supported")?;
                Key::from_ec(
                    curve,
                    &EcdsaKeyPair::generate(curve.signing_asn1).map_err(failed)?,
                )
            }
            "Ed25519" => Key::from_ed25519(&Ed25519KeyPair::generate().map_err(failed)?),
            _ => Err(format!("pkey.new: the type {kind} is not supported")),
        }
    }

    /// Signs a text, or what a digest was made of.
    pub fn sign(&self, signed: &Signed, padding: Padding, raw: bool) -> Outcome<Vec<u8>> {
        let failed = |_| "pkey:sign: the signature cannot be made".to_owned();
        let private = self.private.as_ref().ok_or("pkey:sign: not a private key")?;
        match self.kind {
            Kind::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&private.pkcs8);
                let pair = pair.map_err(|_| UNREADABLE)?;
                Ok(pair.sign(signed.text()?).as_ref().to_vec())
            }
            Kind::Ec(curve) => {
                let algorithm = if raw {
                    curve.signing_fixed
                } else {
                    curve.signing_asn1
                };
                let pair = EcdsaKeyPair::from_pkcs8(algorithm, &private.pkcs8).map_err(|_| UNREADABLE)?;
                let digest = signed.digest(Some(curve.digest))?;
                Ok(pair.sign_digest(&digest).map_err(failed)?.as_ref().to_vec())
            }
            Kind::Rsa => {
                let pair = private.rsa.as_ref().ok_or(UNREADABLE)?;
                let digest = signed.digest(None)?;
                let encoding = padding.signing(digest.algorithm());
                let encoding = encoding.ok_or("pkey:sign: the digest is not supported for signatures")?;
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign_digest(encoding, &digest, &mut signature)
                    .map_err(failed)?;
                Ok(signature)
            }
        }
    }

    pub fn verify(&self, signature: &[u8], signed: &Signed, padding: Padding, raw: bool) -> Outcome<bool> {
        if self.kind == Kind::Ed25519 {
            let key = UnparsedPublicKey::new(&ED25519, &self.public);
            return Ok(key.verify(signed.text()?, signature).is_ok());
        }
        let curve = match self.kind {
            Kind::Ec(curve) => Some(curve),
            _ => None,
        };
        let digest = signed.digest(curve.map(|curve| curve.digest))?;
        let algorithm = match curve {
            Some(curve) => Some(if raw {
                curve.verify_fixed
            } else {
                curve.verify_asn1
            }),
            None => padding.verification(digest.algorithm()),
        };
        let algorithm = algorithm.ok_or("pkey:verify: the digest is not supported for signatures")?;
        let key = UnparsedPublicKey::new(algorithm, &self.public);
        Ok(key.verify_digest(&digest, signature).is_ok())
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn encrypt(&self, data: &[u8], padding: Option<u8>) -> Outcome<Vec<u8>> {
        rsa_encryption::encrypt(&self.public, data, padding)
    }

    pub fn decrypt(&self, data: &[u8], padding: Option<u8>) -> Outcome<Vec<u8>> {
        rsa_encryption::decrypt(self.private_der()?, data, padding)
    }

    pub fn is_private(&self) -> bool {
        self.private.is_some()
    }

    pub fn public_der(&self) -> &[u8] {
        &self.public
    }

    pub fn private_der(&self) -> Outcome<&[u8]> {
        let private = self.private.as_ref().ok_or("pkey: not a private key")?;
        Ok(&private.pkcs8)
    }

    pub fn to_pem(&self, private: bool) -> Outcome<String> {
        if private {
            return Ok(pem("PRIVATE KEY", self.private_der()?));
        }
        Ok(pem("PUBLIC KEY", &self.public))
    }

    /// The numbers of the public key by their names in OpenSSL.
    pub fn parameters(&self) -> Outcome<Vec<(&'static str, Vec<u8>)>> {
        let (_, info) = SubjectPublicKeyInfo::from_der(&self.public).map_err(|_| UNREADABLE)?;
        Ok(match info.parsed().map_err(|_| UNREADABLE)? {
            PublicKey::RSA(key) => vec![("n", key.modulus.to_vec()), ("e", key.exponent.to_vec())],
            PublicKey::EC(point) => {
                let coordinates = point.data().get(1..).unwrap_or_default();
                let (x, y) = coordinates.split_at(coordinates.len() / 2);
                vec![("x", x.to_vec()), ("y", y.to_vec())]
            }
            _ => vec![("public", info.subject_public_key.data.to_vec())],
        })
    }
}

/// What is signed.
pub(super) enum Signed {
    /// A text, and the name of its digest.
    Text(Vec<u8>, Option<String>),
    Digest(aws_lc_rs::digest::Digest),
}

impl Signed {
    fn text(&self) -> Outcome<&[u8]> {
        match self {
            Signed::Text(text, _) => Ok(text),
            Signed::Digest(_) => Err("pkey: Ed25519 signs texts, not digests".to_owned()),
        }
    }

    fn digest(&self, default: Option<&str>) -> Outcome<aws_lc_rs::digest::Digest> {
        match self {
            Signed::Digest(digest) => Ok(*digest),
            Signed::Text(text, name) => {
                let name = name.as_deref().or(default).unwrap_or("sha256");
                match Hasher::new(name) {
                    Some(Hasher::Sha(mut context)) => {
                        context.update(text);
                        Ok(context.finish())
                    }
                    _ => Err(format!("pkey: invalid digest type \"{name}\"")),
                }
            }
        }
    }
}
