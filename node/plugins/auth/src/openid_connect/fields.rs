//! The fields of `openid-connect`, with the names that Kong Enterprise uses.
//! Defaults are the safe choice where the two differ: the provider's certificate is verified, and tokens are taken
//! from headers only.

use crate::openid::config::{texts, trusted_certificate};
use serde_json::{Value, json};
use troop_plugins_shared::config::{anonymous, flag, hide_credentials, is_header_name, run_on_preflight};
use troop_schema::{Field, Masking, typedef};

pub(super) type Fields = Vec<(&'static str, Field)>;

pub(super) const METHODS: [&str; 8] = [
    "password",
    "client_credentials",
    "authorization_code",
    "bearer",
    "introspection",
    "userinfo",
    "refresh_token",
    "session",
];

/// Those for the provider, for credentials, and for what follows from their claims.
pub(super) fn of_provider() -> Fields {
    [provider(), credentials(), authorization(), headers()].concat()
}

/// A time that may be 0.
pub(super) fn seconds(default: u32, text: &'static str) -> Field {
    Field::number()
        .default(default)
        .between(0, 100_000_000)
        .describe(text)
}

fn url(text: &'static str) -> Field {
    typedef::url().describe(text)
}

fn provider() -> Fields {
    vec![
        (
            "issuer",
            typedef::url()
                .required()
                .describe("Issuer of the provider, or the URL of its discovery document."),
        ),
        (
            "scopes",
            Field::array(Field::string().referenceable().masked(Masking::Never))
                .or_single()
                .default(json!(["openid"]))
                .describe("Scopes that the provider is asked for."),
        ),
        (
            "audience",
            texts().describe("Audiences that the provider is asked for at a login."),
        ),
        (
            "ssl_verify",
            flag(true).describe("Whether the certificate of the provider is verified."),
        ),
        ("ssl_trusted_certificate", trusted_certificate().own()),
        (
            "timeout",
            Field::number()
                .default(10_000)
                .between(1, 600_000)
                .describe("Longest time for a response of the provider, in ms."),
        ),
        (
            "http_proxy",
            url("HTTP proxy for plain requests to the provider; null for none."),
        ),
        (
            "https_proxy",
            url("HTTP proxy for encrypted requests to the provider; null for none."),
        ),
        (
            "authorization_endpoint",
            url("URL of the login page; null for the provider's own."),
        ),
        (
            "token_endpoint",
            url("URL for tokens; null for the provider's own."),
        ),
        (
            "introspection_endpoint",
            url("URL that checks tokens; null for the provider's own."),
        ),
        (
            "userinfo_endpoint",
            url("URL for user info; null for the provider's own."),
        ),
        (
            "revocation_endpoint",
            url("URL that makes tokens invalid; null for the provider's own."),
        ),
        (
            "end_session_endpoint",
            url("URL of the logout page; null for the provider's own."),
        ),
        (
            "extra_jwks_uris",
            Field::array(typedef::url())
                .or_single()
                .describe("URLs of further keys that sign tokens."),
        ),
        (
            "issuers_allowed",
            texts().describe("Further issuers that tokens may name."),
        ),
        (
            "using_pseudo_issuer",
            flag(false)
                .describe("Whether the provider has no discovery document; then set its endpoints and keys."),
        ),
        (
            "rediscovery_lifetime",
            seconds(
                30,
                "Minimum time between two lookups of unknown keys at the provider, in s.",
            ),
        ),
        (
            "cache_ttl",
            seconds(
                3_600,
                "Longest time for which tokens and what the provider said are remembered, in s.",
            ),
        ),
        (
            "cache_tokens_salt",
            Field::string().describe(
                "Any text. A change of it, as of any field, makes all nodes forget the cached tokens.",
            ),
        ),
        (
            "keepalive",
            flag(true).describe("Whether connections to the provider stay open after a response."),
        ),
        (
            "http_version",
            Field::number()
                .default(1.1)
                .describe("Version of HTTP for the provider: 1.0, or else 1.1."),
        ),
    ]
}

fn credentials() -> Fields {
    let places = |places: Vec<&'static str>, text| {
        Field::array(Field::string().one_of(places))
            .or_single()
            .default(json!(["header"]))
            .describe(text)
    };
    let usual = || vec!["header", "query", "body"];
    vec![
        (
            "auth_methods",
            Field::array(Field::string().one_of(METHODS.into_iter().chain(["kong_oauth2"])))
                .or_single()
                .default(json!(METHODS))
                .describe(
                    "How clients may authenticate. The order has no meaning. `kong_oauth2`: with tokens of `oauth2`.",
                ),
        ),
        (
            "bearer_token_param_type",
            places(
                vec!["header", "cookie", "query", "body"],
                "Where access tokens are looked for. Those in a query end up in logs.",
            ),
        ),
        (
            "bearer_token_cookie_name",
            typedef::cookie_name().describe("Cookie that may hold the access token."),
        ),
        (
            "refresh_token_param_type",
            places(usual(), "Where refresh tokens are looked for."),
        ),
        (
            "password_param_type",
            places(usual(), "Where user names and passwords are looked for."),
        ),
        (
            "client_credentials_param_type",
            places(usual(), "Where ids and secrets of clients are looked for."),
        ),
        (
            "verify_signature",
            flag(true).describe("Whether signatures of tokens are verified."),
        ),
        (
            "verify_claims",
            flag(true).describe("Whether the times in tokens are checked."),
        ),
        (
            "enable_hs_signatures",
            flag(false).describe("Whether tokens may be signed with the secret of the client."),
        ),
        (
            "leeway",
            seconds(
                0,
                "Difference between the clocks of node and provider that is accepted, in s.",
            ),
        ),
        (
            "introspect_jwt_tokens",
            flag(false)
                .describe("Whether the provider checks signed tokens too, so that it can revoke them."),
        ),
        (
            "introspection_check_active",
            flag(true).describe("Whether a token must be `active` in the provider's answer."),
        ),
        (
            "search_user_info",
            flag(false).describe("Whether claims are looked for in the user info too."),
        ),
        ("hide_credentials", hide_credentials()),
        ("run_on_preflight", run_on_preflight()),
        ("anonymous", anonymous()),
    ]
}

fn authorization() -> Fields {
    let claim = |default: &str, text| texts().default(json!([default])).describe(text);
    vec![
        (
            "scopes_required",
            texts().describe("Scopes of which the token needs one. Words in one entry are needed together."),
        ),
        (
            "scopes_claim",
            claim("scope", "Path to the claim with the scopes."),
        ),
        (
            "audience_required",
            texts().describe(
                "Audiences of which the token needs one. Without it, every token of the provider is valid.",
            ),
        ),
        (
            "audience_claim",
            claim("aud", "Path to the claim with the audiences."),
        ),
        (
            "groups_required",
            texts().describe("Groups of which the token needs one."),
        ),
        (
            "groups_claim",
            claim("groups", "Path to the claim with the groups."),
        ),
        (
            "roles_required",
            texts().describe("Roles of which the token needs one."),
        ),
        (
            "roles_claim",
            claim(
                "roles",
                "Path to the claim with the roles, such as `realm_access`, `roles`.",
            ),
        ),
        (
            "claims_forbidden",
            texts().describe("Claims that tokens must not have."),
        ),
        (
            "domains",
            texts().describe("Allowed values of the claim `hd`, the domain of a Google account."),
        ),
        (
            "consumer_claim",
            texts()
                .own()
                .describe("Path to the claim that names the consumer; null for none."),
        ),
        (
            "consumer_by",
            Field::array(Field::string().one_of(["id", "username", "custom_id"]))
                .or_single()
                .default(json!(["custom_id", "username"]))
                .describe("Fields by which the consumer is found, in this order."),
        ),
        (
            "consumer_optional",
            flag(false).describe("Whether clients are let in if there is no such consumer."),
        ),
        (
            "consumer_groups_claim",
            texts()
                .unlisted()
                .describe("Path to the claim that names consumer groups of the client; null for none."),
        ),
        (
            "consumer_groups_optional",
            Field::boolean()
                .default(false)
                .unlisted()
                .describe("Whether clients are let in if none of these groups exists."),
        ),
        (
            "credential_claim",
            claim(
                "sub",
                "Path to the claim that identifies clients without a consumer, for limits and logs.",
            ),
        ),
        (
            "authenticated_groups_claim",
            texts().describe(
                "Path to the claim with the groups that `acl` checks for clients without a consumer.",
            ),
        ),
    ]
}

fn headers() -> Fields {
    let names = |text| {
        Field::array(Field::string().custom(is_name))
            .or_single()
            .describe(text)
    };
    let name = |text| Field::string().describe(text);
    vec![
        (
            "upstream_headers_claims",
            texts().describe("Claims that the service gets in headers."),
        ),
        (
            "upstream_headers_names",
            names("Headers for these claims, in their order."),
        ),
        (
            "upstream_access_token_header",
            Field::string().default("authorization:bearer").describe(
                "Header with the access token for the service; `:bearer` puts this word before it.",
            ),
        ),
        (
            "upstream_id_token_header",
            name("Header with the ID token for the service."),
        ),
        (
            "upstream_refresh_token_header",
            name("Header with the refresh token for the service."),
        ),
        (
            "upstream_user_info_header",
            name("Header with the user info for the service, JSON in Base64."),
        ),
        (
            "upstream_introspection_header",
            name("Header with the claims of the access token for the service, JSON in Base64."),
        ),
        (
            "downstream_headers_claims",
            texts().describe("Claims that the client gets in headers."),
        ),
        (
            "downstream_headers_names",
            names("Headers for these claims, in their order."),
        ),
        (
            "downstream_access_token_header",
            name("Header with the access token for the client."),
        ),
        (
            "downstream_id_token_header",
            name("Header with the ID token for the client."),
        ),
    ]
}

fn is_name(value: &Value) -> Result<(), troop_schema::FieldError> {
    is_header_name(value.as_str().unwrap_or_default())
}
