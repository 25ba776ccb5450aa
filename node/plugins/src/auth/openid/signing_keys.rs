//! Keys with which a client signs what it says about itself: its secret, or a private key.
//! A key signs only with algorithms of its own type. Private keys come as JWK (RFC 7517) or as PKCS #8.

use crate::shared::base64_engines::BASE64_URL;
use aws_lc_rs::{
    hmac,
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
        EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384,
        RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
    },
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};

/// Algorithms with a shared secret.
pub(crate) const SECRET_ALGORITHMS: [&str; 3] = ["HS256", "HS384", "HS512"];

/// It has no `Debug`, because of the key.
pub(crate) struct SigningKey {
    algorithm: String,
    id: Option<String>,
    pair: Pair,
}

enum Pair {
    Secret(hmac::Key),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// Why a key cannot be used. It never contains a part of the key.
pub(crate) type KeyError = &'static str;

const UNFIT: KeyError = "the key does not fit the algorithm";
const INVALID: KeyError = "the private key is not valid";

impl SigningKey {
    pub fn of_secret(secret: &str, algorithm: &str) -> Result<Self, KeyError> {
        let hash = match algorithm {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return Err(UNFIT),
        };
        Ok(SigningKey {
            algorithm: algorithm.to_owned(),
            id: None,
            pair: Pair::Secret(hmac::Key::new(hash, secret.as_bytes())),
        })
    }

    /// `algorithm` is `None` for the one that the key names, or else the usual one of its type.
    pub fn of_jwk(jwk: &Value, algorithm: Option<&str>) -> Result<Self, KeyError> {
        let text = |name: &str| jwk.get(name).and_then(Value::as_str);
        let bytes = |name: &str| BASE64_URL.decode(text(name)?).ok();
        let named = text("alg");
        if named
            .zip(algorithm)
            .is_some_and(|(named, wanted)| named != wanted)
        {
            return Err(UNFIT);
        }
        let algorithm = algorithm
            .or(named)
            .or_else(|| usual_algorithm(text("kty")?, text("crv")));
        let algorithm = algorithm.ok_or("unknown type of key")?;
        let pair = match (text("kty"), text("crv")) {
            (Some("RSA"), _) => {
                let pair = rsa_der(&bytes).and_then(|der| RsaKeyPair::from_der(&der).ok());
                Pair::Rsa(
                    pair.ok_or("an RSA key needs valid n, e, d, p, q, dp, dq and qi")?,
                    rsa_encoding(algorithm).ok_or(UNFIT)?,
                )
            }
            (Some("EC"), Some(curve)) => {
                let (own, signing) = ecdsa(algorithm).ok_or(UNFIT)?;
                if own != curve {
                    return Err(UNFIT);
                }
                let (x, y, d) = (bytes("x"), bytes("y"), bytes("d"));
                let (x, y, d) = (x.ok_or(INVALID)?, y.ok_or(INVALID)?, d.ok_or(INVALID)?);
                let point = [&[4][..], &x, &y].concat();
                let pair = EcdsaKeyPair::from_private_key_and_public_key(signing, &d, &point);
                Pair::Ecdsa(pair.map_err(|_| INVALID)?)
            }
            (Some("OKP"), Some("Ed25519")) if algorithm == "EdDSA" => {
                let (x, d) = (bytes("x").ok_or(INVALID)?, bytes("d").ok_or(INVALID)?);
                let pair = Ed25519KeyPair::from_seed_and_public_key(&d, &x);
                Pair::Ed25519(pair.map_err(|_| INVALID)?)
            }
            _ => return Err(UNFIT),
        };
        Ok(SigningKey {
            algorithm: algorithm.to_owned(),
            id: text("kid").map(str::to_owned),
            pair,
        })
    }

    pub fn of_pkcs8(der: &[u8], id: &str, algorithm: &str) -> Result<Self, KeyError> {
        let pair = if let Some(encoding) = rsa_encoding(algorithm) {
            Pair::Rsa(RsaKeyPair::from_pkcs8(der).map_err(|_| INVALID)?, encoding)
        } else if let Some((_, signing)) = ecdsa(algorithm) {
            Pair::Ecdsa(EcdsaKeyPair::from_pkcs8(signing, der).map_err(|_| INVALID)?)
        } else if algorithm == "EdDSA" {
            Pair::Ed25519(Ed25519KeyPair::from_pkcs8(der).map_err(|_| INVALID)?)
        } else {
            return Err(UNFIT);
        };
        Ok(SigningKey {
            algorithm: algorithm.to_owned(),
            id: Some(id.to_owned()),
            pair,
        })
    }

    /// A signed token with these claims.
    pub fn token(&self, claims: &Value) -> Result<String, KeyError> {
        let mut header = json!({"alg": self.algorithm, "typ": "JWT"});
        if let Some(id) = &self.id {
            header["kid"] = id.as_str().into();
        }
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(&header), part(claims));
        let signature = self.sign(signed.as_bytes()).ok_or("the key cannot sign")?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match &self.pair {
            Pair::Secret(key) => Some(hmac::sign(key, text).as_ref().to_vec()),
            Pair::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, &random, text, &mut signature).ok()?;
                Some(signature)
            }
            Pair::Ecdsa(pair) => Some(pair.sign(&random, text).ok()?.as_ref().to_vec()),
            Pair::Ed25519(pair) => Some(pair.sign(text).as_ref().to_vec()),
        }
    }
}

fn usual_algorithm(kind: &str, curve: Option<&str>) -> Option<&'static str> {
    match (kind, curve) {
        ("RSA", _) => Some("RS256"),
        ("EC", Some("P-256")) => Some("ES256"),
        ("EC", Some("P-384")) => Some("ES384"),
        ("EC", Some("P-521")) => Some("ES512"),
        ("OKP", _) => Some("EdDSA"),
        _ => None,
    }
}

fn rsa_encoding(algorithm: &str) -> Option<&'static dyn RsaEncoding> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_SHA256,
        "RS384" => &RSA_PKCS1_SHA384,
        "RS512" => &RSA_PKCS1_SHA512,
        "PS256" => &RSA_PSS_SHA256,
        "PS384" => &RSA_PSS_SHA384,
        "PS512" => &RSA_PSS_SHA512,
        _ => return None,
    })
}

/// The curve of an algorithm.
fn ecdsa(algorithm: &str) -> Option<(&'static str, &'static EcdsaSigningAlgorithm)> {
    Some(match algorithm {
        "ES256" => ("P-256", &ECDSA_P256_SHA256_FIXED_SIGNING),
        "ES384" => ("P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        "ES512" => ("P-521", &ECDSA_P521_SHA512_FIXED_SIGNING),
        _ => return None,
    })
}

/// RFC 8017, appendix A.1.2
fn rsa_der(member: &dyn Fn(&str) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let numbers = ["n", "e", "d", "p", "q", "dp", "dq", "qi"].map(member);
    let numbers: Option<Vec<Vec<u8>>> = numbers.into_iter().collect();
    let numbers = numbers?;
    Some(yasna::construct_der(|writer| {
        writer.write_sequence(|members| {
            members.next().write_u8(0);
            for number in &numbers {
                members.next().write_bigint_bytes(number, true);
            }
        });
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::openid::keys::KeySet;

    /// RFC 7515, appendix A.2.1
    fn rsa() -> Value {
        json!({
            "kty": "RSA", "kid": "a",
            "n": "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ",
            "e": "AQAB",
            "d": "Eq5xpGnNCivDflJsRQBXHx1hdR1k6Ulwe2JZD50LpXyWPEAeP88vLNO97IjlA7_GQ5sLKMgvfTeXZx9SE-7YwVol2NXOoAJe46sui395IW_GO-pWJ1O0BkTGoVEn2bKVRUCgu-GjBVaYLU6f3l9kJfFNS3E0QbVdxzubSu3Mkqzjkn439X0M_V51gfpRLI9JYanrC4D4qAdGcopV_0ZHHzQlBjudU2QvXt4ehNYTCBr6XCLQUShb1juUO1ZdiYoFaFQT5Tw8bGUl_x_jTj3ccPDVZFD9pIuhLhBOneufuBiB4cS98l2SR_RQyGWSeWjnczT0QU91p1DhOVRuOopznQ",
            "p": "4BzEEOtIpmVdVEZNCqS7baC4crd0pqnRH_5IB3jw3bcxGn6QLvnEtfdUdiYrqBdss1l58BQ3KhooKeQTa9AB0Hw_Py5PJdTJNPY8cQn7ouZ2KKDcmnPGBY5t7yLc1QlQ5xHdwW1VhvKn-nXqhJTBgIPgtldC-KDV5z-y2XDwGUc",
            "q": "uQPEfgmVtjL0Uyyx88GZFF1fOunH3-7cepKmtH4pxhtCoHqpWmT8YAmZxaewHgHAjLYsp1ZSe7zFYHj7C6ul7TjeLQeZD_YwD66t62wDmpe_HlB-TnBA-njbglfIsRLtXlnDzQkv5dTltRJ11BKBBypeeF6689rjcJIDEz9RWdc",
            "dp": "BwKfV3Akq5_MFZDFZCnW-wzl-CCo83WoZvnLQwCTeDv8uzluRSnm71I3QCLdhrqE2e9YkxvuxdBfpT_PI7Yz-FOKnu1R6HsJeDCjn12Sk3vmAktV2zb34MCdy7cpdTh_YVr7tss2u6vneTwrA86rZtu5Mbr1C1XsmvkxHQAdYo0",
            "dq": "h_96-mK1R_7glhsum81dZxjTnYynPbZpHziZjeeHcXYsXaaMwkOlODsWa7I9xXDoRwbKgB719rrmI2oKr6N3Do9U0ajaHF-NKJnwgjMd2w9cjz3_-kyNlxAr2v4IKhGNpmM5iIgOS1VZnOZ68m6_pbLBSp3nssTdlqvd0tIiTHU",
            "qi": "IYd7DHOhrWvxkwPQsRM2tOgrjbcrfvtQJipd-DlcxyVuuM9sQLdgjVk2oy26F0EmpScGLq2MowX7fhd_QJQ3ydy5cY7YIBi87w93IKLEdfnbJtoOPLUW0ITrJReOgo1cq9SbsxYawBgfp_gh6A5603k2-ZQwVK0JKSHuLFkuQ3U",
        })
    }

    /// RFC 7515, appendix A.3.1
    fn ec() -> Value {
        json!({
            "kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
            "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0", "d": "jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI",
        })
    }

    /// RFC 8037, appendix A.1
    fn ed25519() -> Value {
        json!({
            "kty": "OKP", "crv": "Ed25519", "d": "nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A",
            "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo",
        })
    }

    #[test]
    fn what_a_private_key_signs_its_public_half_verifies() {
        for (jwk, algorithm) in [
            (rsa(), "RS256"),
            (rsa(), "PS512"),
            (ec(), "ES256"),
            (ed25519(), "EdDSA"),
        ] {
            let key = SigningKey::of_jwk(&jwk, Some(algorithm)).expect("a key");
            let token = key.token(&json!({"sub": "a"})).expect("a token");
            let (signed, signature) = token.rsplit_once('.').expect("a signature");
            let signature = URL_SAFE_NO_PAD.decode(signature).expect("Base64");
            let mut public = KeySet::default();
            public.add(&json!({ "keys": [jwk] })).expect("a JWK set");
            let mut found = public.candidates(None, algorithm);
            let is_valid = found.any(|key| key.verifies(signed.as_bytes(), &signature));
            assert!(is_valid, "{algorithm}");
        }
    }

    #[test]
    fn a_key_signs_only_with_an_algorithm_of_its_type() {
        for (jwk, algorithm) in [
            (rsa(), "ES256"),
            (rsa(), "HS256"),
            (ec(), "ES384"),
            (ec(), "RS256"),
            (ed25519(), "ES256"),
            (json!({"kty": "oct", "k": "AA"}), "HS256"),
        ] {
            assert!(SigningKey::of_jwk(&jwk, Some(algorithm)).is_err(), "{algorithm}");
        }
        let mut public = ec();
        public["d"] = Value::Null;
        assert!(SigningKey::of_jwk(&public, None).is_err());
        assert!(SigningKey::of_secret("s", "RS256").is_err());
    }
}
