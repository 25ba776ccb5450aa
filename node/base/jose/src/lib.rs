//! Signed tokens and their keys: JWT (RFC 7519), JWS (RFC 7515) and JWK (RFC 7517). Nothing here reads a clock,
//! so callers check the claims. Types that hold a key have no `Debug`, and errors contain no part of one.
//!
//! jsonwebtoken is not used, because it lacks ES512, which Kong accepts. All cryptography is that of aws-lc-rs.
//!
//! | file | subject |
//! |---|---|
//! | `token.rs` | [`Token`]: a parsed token that is not verified yet |
//! | `verifying_key.rs`, `signing_key.rs` | [`VerifyingKey`], [`SigningKey`]: a key for one algorithm |
//! | `key_set.rs` | [`KeySet`]: the public keys of an issuer |
//! | `key.rs` | [`Key`]: a key pair or its public half, in DER |
//! | `jwk.rs` | [`jwk`]: keys as JSON |
//! | `algorithm.rs` | algorithms and curves |

mod algorithm;
mod base64_url;
mod error;
pub mod jwk;
mod key;
mod key_set;
mod signing_key;
mod token;
mod verifying_key;

pub use crate::algorithm::{ALGORITHMS, CURVES, Curve, KeyType, PUBLIC_KEY_ALGORITHMS, SECRET_ALGORITHMS};
pub use crate::error::KeyError;
pub use crate::key::{Key, Numbers};
pub use crate::key_set::KeySet;
pub use crate::signing_key::SigningKey;
pub use crate::token::{Token, unverified_claims};
pub use crate::verifying_key::{RsaSizes, VerifyingKey};
