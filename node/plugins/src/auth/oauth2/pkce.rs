//! Proof that an application asked for the code that it sends (RFC 7636).

use super::{
    parameters::Parameters,
    reply::{OAuthError, refused},
    settings::PkcePolicy,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use subtle::ConstantTimeEq as _;

const METHOD: &str = "S256";

/// The challenge in a request for a code. `client_type` is that of the application.
pub(super) fn challenge(
    parameters: &Parameters,
    client_type: &str,
    policy: PkcePolicy,
) -> Result<Option<String>, OAuthError> {
    let Some(challenge) = parameters.filled("code_challenge") else {
        return match is_required(client_type, policy) {
            true => Err(refused(
                "invalid_request",
                format!("code_challenge is required for {client_type} clients"),
            )),
            false => Ok(None),
        };
    };
    if !parameters.is("code_challenge_method", METHOD) {
        return Err(refused(
            "invalid_request",
            "code_challenge_method is not supported, must be S256",
        ));
    }
    Ok(Some(challenge))
}

fn is_required(client_type: &str, policy: PkcePolicy) -> bool {
    match policy {
        PkcePolicy::None => false,
        PkcePolicy::Public => client_type == "public",
        PkcePolicy::All => true,
    }
}

/// Compares the verifier with the challenge that came with the request for the code.
pub(super) fn verify(
    parameters: &Parameters,
    challenge: Option<&str>,
    client_type: &str,
    policy: PkcePolicy,
) -> Result<(), OAuthError> {
    let Some(challenge) = challenge else {
        // The code was issued under another policy.
        return match is_required(client_type, policy) {
            true => Err(refused("invalid_grant", "Invalid code")),
            false => Ok(()),
        };
    };
    let Some(verifier) = parameters.text("code_verifier") else {
        return Err(refused(
            "invalid_request",
            "code_verifier is required for PKCE authorization requests",
        ));
    };
    if !(43..=128).contains(&verifier.len()) {
        return Err(refused(
            "invalid_request",
            "code_verifier must be between 43 and 128 characters",
        ));
    }
    let expected = URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
    match bool::from(
        expected
            .as_bytes()
            .ct_eq(challenge.trim_end_matches('=').as_bytes()),
    ) {
        true => Ok(()),
        false => Err(refused("invalid_grant", "Invalid code")),
    }
}
