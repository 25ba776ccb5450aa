//! Keys as JSON (RFC 7517).

use super::{
    Outcome,
    key::{CURVES, Key, Kind},
};
use crate::modules::ngx::encoding::BASE64_URL;
use aws_lc_rs::{
    encoding::AsDer,
    rsa::{KeyPair, KeyPairComponents, PublicKeyComponents},
    signature::{EcdsaKeyPair, Ed25519KeyPair},
};
use base64::Engine as _;
use serde_json::{Value, json};

const INVALID: &str = "pkey.new: not a valid JWK";

pub(super) fn read(text: &[u8]) -> Outcome<Key> {
    let jwk: Value = serde_json::from_slice(text).map_err(|_| INVALID)?;
    let field = |name: &str| {
        let text = jwk[name].as_str()?;
        let bytes = BASE64_URL.decode(text.trim_end_matches('=')).ok()?;
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        // Numbers may be written with leading zeros, which our library does not accept.
        Some(if name == "n" || name == "e" {
            bytes[zeros..].to_vec()
        } else {
            bytes
        })
    };
    let needed = |name: &str| field(name).ok_or(INVALID);
    match jwk["kty"].as_str() {
        Some("RSA") => {
            let public_key = PublicKeyComponents {
                n: needed("n")?,
                e: needed("e")?,
            };
            if jwk["d"].is_null() {
                let der = public_key.as_der().map_err(|_| INVALID)?;
                return Key::from_public_der(der.as_ref());
            }
            let components = KeyPairComponents {
                public_key,
                d: needed("d")?,
                p: needed("p")?,
                q: needed("q")?,
                dP: needed("dp")?,
                dQ: needed("dq")?,
                qInv: needed("qi")?,
            };
            Key::from_rsa(KeyPair::from_components(&components).map_err(|_| INVALID)?)
        }
        Some("EC") => {
            let name = jwk["crv"].as_str().unwrap_or_default();
            let curve = CURVES.into_iter().find(|curve| curve.jwk == name);
            let curve = curve.ok_or("pkey.new: the curve is not supported")?;
            let padded = |name| {
                let number = needed(name)?;
                let missing = curve.bytes.checked_sub(number.len()).ok_or(INVALID)?;
                Ok::<_, &str>([vec![0; missing], number].concat())
            };
            let point = [vec![4], padded("x")?, padded("y")?].concat();
            if jwk["d"].is_null() {
                return Key::from_point(Kind::Ec(curve), &point);
            }
            let pair =
                EcdsaKeyPair::from_private_key_and_public_key(curve.signing_asn1, &padded("d")?, &point);
            Key::from_ec(curve, &pair.map_err(|_| INVALID)?)
        }
        Some("OKP") if jwk["crv"] == "Ed25519" => {
            let public = needed("x")?;
            match field("d") {
                None => Key::from_point(Kind::Ed25519, &public),
                Some(seed) => {
                    let pair = Ed25519KeyPair::from_seed_and_public_key(&seed, &public);
                    Key::from_ed25519(&pair.map_err(|_| INVALID)?)
                }
            }
        }
        _ => Err(INVALID.to_owned()),
    }
}

/// The public key. OpenSSL's names of its numbers are those of a JWK, but for Ed25519.
pub(super) fn write(key: &Key) -> Outcome<String> {
    let mut jwk = match key.kind() {
        Kind::Rsa => json!({ "kty": "RSA" }),
        Kind::Ec(curve) => json!({ "kty": "EC", "crv": curve.jwk }),
        Kind::Ed25519 => json!({ "kty": "OKP", "crv": "Ed25519" }),
    };
    let length = match key.kind() {
        Kind::Rsa => 0,
        Kind::Ec(curve) => curve.bytes,
        Kind::Ed25519 => 32,
    };
    for (name, number) in key.parameters()? {
        let name = if name == "public" { "x" } else { name };
        // DER puts a zero before a number whose first bit is set. Coordinates have a fixed length.
        let zeros = number.iter().take_while(|byte| **byte == 0).count();
        let extra = zeros.min(number.len().saturating_sub(length));
        jwk[name] = BASE64_URL.encode(&number[extra..]).into();
    }
    Ok(jwk.to_string())
}
