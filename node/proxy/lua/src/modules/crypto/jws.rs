//! Signatures of tokens (RFC 7518), for `resty.jwt` and Kong's parser of tokens.

use super::{
    Outcome, bytes,
    hmac::Mac,
    key::{CURVES, Key, Kind, Padding, Signed},
    outcome, pkey,
};
use mlua::{Lua, LuaString, Result, Value};
use subtle::ConstantTimeEq;

pub(crate) fn load(lua: &Lua) -> Result<Value> {
    let native = lua.create_table()?;
    let make = |lua: &Lua, (algorithm, data, key): (String, LuaString, LuaString)| {
        bytes(lua, sign(&algorithm, &data.as_bytes(), &key.as_bytes()))
    };
    native.raw_set("sign", lua.create_function(make)?)?;
    let check = |lua: &Lua, (algorithm, data, signature, key): (String, LuaString, LuaString, LuaString)| {
        let (data, signature, key) = (data.as_bytes(), signature.as_bytes(), key.as_bytes());
        outcome(lua, verify(&algorithm, &data, &signature, &key))
    };
    native.raw_set("verify", lua.create_function(check)?)?;
    Ok(Value::Table(native))
}

/// `HS256` is an HMAC with SHA-256, and so on.
fn parts(algorithm: &str) -> Outcome<(&str, String)> {
    let known = matches!(
        algorithm,
        "HS256"
            | "HS384"
            | "HS512"
            | "RS256"
            | "RS384"
            | "RS512"
            | "PS256"
            | "PS384"
            | "PS512"
            | "ES256"
            | "ES384"
            | "ES512"
            | "EdDSA"
    );
    if !known {
        return Err(format!("unsupported algorithm {algorithm}"));
    }
    let (kind, size) = algorithm.split_at(2);
    Ok((kind, format!("sha{size}")))
}

fn mac(digest: &str, data: &[u8], key: &[u8]) -> Outcome<Vec<u8>> {
    let mut mac = Mac::new(digest, key).ok_or("unsupported algorithm")?;
    mac.update(data);
    Ok(mac.finish())
}

fn sign(algorithm: &str, data: &[u8], key: &[u8]) -> Outcome<Vec<u8>> {
    let (kind, digest) = parts(algorithm)?;
    if kind == "HS" {
        return mac(&digest, data, key);
    }
    let key = fitting(kind, &digest, pkey::read(key)?)?;
    key.sign(&Signed::Text(data.to_vec(), Some(digest)), padding(kind), true)
}

/// The algorithm comes from the caller, which knows what belongs to the key. A key that does not fit is an
/// error, so that nobody signs with a public key as if it were a shared secret.
fn verify(algorithm: &str, data: &[u8], signature: &[u8], key: &[u8]) -> Outcome<bool> {
    let (kind, digest) = parts(algorithm)?;
    if kind == "HS" {
        // Also behind other text, as OpenSSL writes it before certificates, and as a JWK.
        let is_pem = key.windows(11).any(|window| window == b"-----BEGIN ");
        if is_pem || (key.trim_ascii_start().starts_with(b"{") && pkey::read(key).is_ok()) {
            return Err("a public key is no shared secret".to_owned());
        }
        return Ok(mac(&digest, data, key)?.ct_eq(signature).into());
    }
    let key = fitting(kind, &digest, pkey::read(key)?)?;
    key.verify(
        signature,
        &Signed::Text(data.to_vec(), Some(digest)),
        padding(kind),
        true,
    )
}

fn fitting(kind: &str, digest: &str, key: Key) -> Outcome<Key> {
    let fits = match key.kind() {
        Kind::Rsa => kind == "RS" || kind == "PS",
        Kind::Ec(curve) => kind == "ES" && CURVES.contains(&curve) && curve.digest == digest,
        Kind::Ed25519 => kind == "Ed",
    };
    if fits {
        Ok(key)
    } else {
        Err("the key does not fit the algorithm".to_owned())
    }
}

fn padding(kind: &str) -> Padding {
    if kind == "PS" {
        Padding::Pss
    } else {
        Padding::Pkcs1
    }
}
