//! Cryptography for `resty.openssl`, `resty.jwt` and the modules of digests.
//! Keys and secrets never appear in errors.

pub(super) mod certificate;
pub(super) mod cipher;
pub(super) mod derivation;
pub(super) mod digest;
pub(super) mod hmac;
pub(super) mod jws;
mod key;
pub(super) mod number;
pub(super) mod pkey;
pub(super) mod random;

use base64::{Engine, engine::general_purpose::STANDARD};
use mlua::{IntoLuaMulti, Lua, MultiValue, Result, Value};

/// A value for the script, or nil and why there is none.
type Outcome<T> = std::result::Result<T, String>;

fn outcome<T: IntoLuaMulti>(lua: &Lua, outcome: Outcome<T>) -> Result<MultiValue> {
    match outcome {
        Ok(value) => value.into_lua_multi(lua),
        Err(error) => lua.pack_multi((Value::Nil, error)),
    }
}

fn bytes(lua: &Lua, bytes: Outcome<Vec<u8>>) -> Result<MultiValue> {
    match bytes {
        Ok(bytes) => lua.pack_multi(lua.create_string(bytes)?),
        Err(error) => lua.pack_multi((Value::Nil, error)),
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<&str> = (0..text.len())
        .step_by(64)
        .map(|start| &text[start..text.len().min(start + 64)])
        .collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}
