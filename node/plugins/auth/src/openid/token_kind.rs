//! Whether a token is meant for services. A provider signs all its tokens with the same keys, and few name the kind as
//! RFC 9068 has it. So what a token states counts first, then the claims that only one kind has. A token with no sign
//! of either, such as that of a workload, is an access token.

use super::signature::ClaimMap;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;
use troop_jose::Token;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Access,
    /// It tells one client who the user is.
    Id,
    /// It is for the provider itself, or reports an event such as a logout.
    Other,
}

/// Where providers state the kind, in tokens or when they check one: Keycloak; Cognito, Dex and Hydra; ForgeRock;
/// Casdoor; several.
const STATING: [&str; 5] = ["typ", "token_use", "tokenName", "tokenType", "token_type"];

/// What ID tokens with `at_hash` say about the login.
const OF_LOGIN: [&str; 6] = ["nonce", "auth_time", "amr", "acr", "sid", "azp"];

impl TokenKind {
    /// `None` if the text is no signed token.
    pub fn of_token(text: &str) -> Option<Self> {
        let token = Token::read(text).ok()?;
        Some(TokenKind::of(token.header("typ"), &token.claims))
    }

    /// The kind that the claims name.
    pub fn stated(claims: &ClaimMap) -> Option<Self> {
        STATING.iter().find_map(|name| {
            let stated = claims.get(*name)?.as_str()?.to_ascii_lowercase();
            match stated.trim_end_matches("token").trim_end_matches(['_', '-']) {
                "access" | "bearer" | "dpop" => Some(TokenKind::Access),
                "id" => Some(TokenKind::Id),
                "refresh" | "offline" | "logout" => Some(TokenKind::Other),
                _ => None,
            }
        })
    }

    fn of(header_type: Option<&str>, claims: &ClaimMap) -> Self {
        if let Some(kind) = TokenKind::stated(claims) {
            return kind;
        }
        let has = |name: &str| claims.get(name).is_some_and(|value| !value.is_null());
        let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
        if claims
            .get("events")
            .is_some_and(|events| events.get(LOGOUT_EVENT).is_some())
        {
            return TokenKind::Other;
        }
        // Okta has the kind in the id.
        if has("c_hash") || has("s_hash") || text("jti").starts_with("ID.") {
            return TokenKind::Id;
        }
        let is_typed = header_type.is_some_and(|kind| kind.to_ascii_lowercase().ends_with("at+jwt"));
        if is_typed || is_of_dex(text("sub")) {
            return TokenKind::Access;
        }
        if has("at_hash") && OF_LOGIN.into_iter().any(has) {
            return TokenKind::Id;
        }
        let is_access = has("scope")
            || has("scp")
            // Entra ID and authentik name the client only in access tokens, which may repeat the nonce of the login.
            || has("appid")
            || (has("azp") && (has("ver") || has("uid")));
        let is_id = has("nonce")
            // Entra ID
            || (has("tid") && has("ver"));
        if is_id && !is_access {
            TokenKind::Id
        } else {
            TokenKind::Access
        }
    }
}

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// The access tokens of Dex are ID tokens without `c_hash`. Its subjects are two fields of Protocol Buffers: the user
/// and the connector.
fn is_of_dex(subject: &str) -> bool {
    fn after_field(bytes: &[u8], tag: u8) -> Option<&[u8]> {
        match bytes.strip_prefix(&[tag])? {
            [length @ 0..0x80, rest @ ..] => rest.get(usize::from(*length)..),
            [low, high @ 0..0x80, rest @ ..] => {
                rest.get(usize::from(low & 0x7f) + (usize::from(*high) << 7)..)
            }
            _ => None,
        }
    }
    let bytes = URL_SAFE_NO_PAD.decode(subject).unwrap_or_default();
    let rest = after_field(&bytes, 0x0a).and_then(|rest| after_field(rest, 0x12));
    rest.is_some_and(<[u8]>::is_empty)
}
