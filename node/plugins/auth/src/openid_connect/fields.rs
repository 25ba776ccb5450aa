//! The fields of `openid-connect`, with the names that Kong Enterprise uses.
//! Where Kong's default is unsafe, the default differs: the provider's certificate is verified, and tokens are accepted
//! only in headers.

use crate::openid::config::{texts, trusted_certificate};
use serde_json::{Value, json};
use troop_plugins_shared::config::{anonymous, flag, is_header_name, run_on_preflight};
use troop_schema::{Access, Entries, Field, Masking, typedef};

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

/// Returns the fields for the provider, for credentials, for authorization and for headers.
pub(super) fn of_provider() -> Fields {
    [provider(), credentials(), authorization(), headers()].concat()
}

/// Returns a schema field for a number of seconds, which may be 0.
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
                .access(Access::Selects)
                .describe("Issuer URL of the identity provider, or the URL of its discovery document."),
        ),
        (
            "scopes",
            Field::array(Field::string().referenceable().masked(Masking::Never))
                .or_single()
                .default(json!(["openid"]))
                .access(Access::Selects)
                .describe("Scopes that are requested from the identity provider."),
        ),
        (
            "audience",
            texts()
                .access(Access::Selects)
                .describe("Audiences that are requested from the identity provider at login."),
        ),
        (
            "ssl_verify",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether the certificate of the provider is verified."),
        ),
        (
            "ssl_trusted_certificate",
            trusted_certificate().troop_specific().access(Access::Selects),
        ),
        (
            "timeout",
            Field::number()
                .default(10_000)
                .between(1, 600_000)
                .describe("Timeout for requests to the identity provider, in ms."),
        ),
        (
            "http_proxy",
            url("HTTP proxy for `http` requests to the provider.").masked(Masking::Url),
        ),
        (
            "https_proxy",
            url("HTTP proxy for `https` requests to the provider.").masked(Masking::Url),
        ),
        (
            "authorization_endpoint",
            url("URL of the authorization endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url)
                .access(Access::Selects),
        ),
        (
            "token_endpoint",
            url("URL of the token endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url)
                .access(Access::Selects),
        ),
        (
            "introspection_endpoint",
            url("URL of the token introspection endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url)
                .access(Access::Selects),
        ),
        (
            "userinfo_endpoint",
            url("URL of the user info endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url)
                .access(Access::Selects),
        ),
        (
            "revocation_endpoint",
            url("URL of the token revocation endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url),
        ),
        (
            "end_session_endpoint",
            url("URL of the provider's logout endpoint. If null, it is read from the discovery document.")
                .masked(Masking::Url),
        ),
        (
            "extra_jwks_uris",
            Field::array(typedef::url())
                .or_single()
                .access(Access::Accepts)
                .describe("URLs of additional key sets (JWKS) for verifying tokens."),
        ),
        (
            "issuers_allowed",
            texts()
                .access(Access::TrustList(Entries::Names))
                .describe("Issuers other than `issuer` whose tokens are also accepted."),
        ),
        (
            "using_pseudo_issuer",
            flag(false).access(Access::Selects).describe(
                "Whether discovery is skipped, for a provider without a discovery document. You must then \
                 configure the provider's endpoints and keys.",
            ),
        ),
        (
            "rediscovery_lifetime",
            seconds(
                30,
                "A token that is signed with an unknown key makes the node fetch the provider's keys again. \
                 This field is the minimum time between such fetches, in seconds.",
            ),
        ),
        (
            "cache_ttl",
            seconds(
                3_600,
                "Maximum time for which tokens and the provider's responses are cached, in seconds.",
            )
            .access(Access::MAXIMUM),
        ),
        (
            "cache_tokens_salt",
            Field::string().masked(Masking::Whole).describe(
                "An arbitrary string that you can change to clear the cached tokens on all nodes. Any other \
                 change to the plugin's `config` clears them too.",
            ),
        ),
        (
            "keepalive",
            flag(true).describe("Whether connections to the provider stay open after a response."),
        ),
        (
            "http_version",
            Field::number().default(1.1).describe(
                "HTTP version of requests to the provider. Any value other than 1.0 selects HTTP/1.1.",
            ),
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
                .access(Access::Accepts)
                .describe(
                    "Authentication methods that clients may use. Their order does not matter. \
                     `kong_oauth2` accepts tokens issued by the `oauth2` plugin.",
                ),
        ),
        (
            "bearer_token_param_type",
            places(
                vec!["header", "cookie", "query", "body"],
                "Parts of the request that may carry the access token. Tokens in the query string end up in \
                 logs.",
            )
            .access(Access::Accepts),
        ),
        (
            "bearer_token_cookie_name",
            typedef::cookie_name()
                .access(Access::Selects)
                .describe("Cookie that may hold the access token."),
        ),
        (
            "refresh_token_param_type",
            places(usual(), "Parts of the request that may carry a refresh token.").access(Access::Accepts),
        ),
        (
            "password_param_type",
            places(
                usual(),
                "Parts of the request that may carry a user name and password.",
            )
            .access(Access::Accepts),
        ),
        (
            "client_credentials_param_type",
            places(
                usual(),
                "Parts of the request that may carry a client id and secret.",
            )
            .access(Access::Accepts),
        ),
        (
            "verify_signature",
            flag(true)
                .access(Access::Verification(&["true", "false"]))
                .describe("Whether signatures of tokens are verified."),
        ),
        (
            "verify_claims",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether the time claims of tokens, such as `exp`, are verified."),
        ),
        (
            "enable_hs_signatures",
            flag(false)
                .access(Access::Accepts)
                .describe("Whether tokens may be signed with `client_secret` (HMAC)."),
        ),
        (
            "leeway",
            seconds(
                0,
                "Allowed clock skew between the node and the provider, in seconds.",
            )
            .access(Access::MAXIMUM),
        ),
        (
            "introspect_jwt_tokens",
            flag(false).access(Access::CHECKS).describe(
                "Whether JWTs are also introspected at the provider, so that revoked tokens are detected.",
            ),
        ),
        (
            "introspection_check_active",
            flag(true)
                .access(Access::Verification(&["true", "false"]))
                .describe("Whether the introspection response must report the token as `active`."),
        ),
        (
            "search_user_info",
            flag(false).access(Access::Selects).describe(
                "Whether claims are read from the provider's user info endpoint as well as from tokens.",
            ),
        ),
        (
            "hide_credentials",
            Field::boolean()
                .access(Access::Neutral)
                .describe(
                    "Whether the client's credential is removed from the request to the service. If null, a \
                 password, a client secret or a refresh token is removed, and an access token stays.",
                )
                .protects_when(true),
        ),
        ("run_on_preflight", run_on_preflight()),
        ("anonymous", anonymous()),
    ]
}

fn authorization() -> Fields {
    let claim = |default: &str, text| texts().default(json!([default])).describe(text);
    vec![
        (
            "scopes_required",
            texts().access(Access::Alternatives(Entries::Names)).describe(
                "The token must satisfy at least one entry of this list. An entry with several scopes, \
                 separated by spaces, requires all of them.",
            ),
        ),
        (
            "scopes_claim",
            claim("scope", "Path to the claim that contains the scopes.").access(Access::Selects),
        ),
        (
            "audience_required",
            texts().access(Access::Selects).describe(
                "The token must have at least one of these audiences. If null, the claim `aud` or `azp` of a \
                 token that a client sends must name `client_id`.",
            ),
        ),
        (
            "verify_audience",
            Field::boolean().default(true).unlisted().since(10).access(Access::CHECKS).describe(
                "Applies only if `audience_required` is null. If false, tokens that the provider has issued \
                 for any application are accepted.",
            ),
        ),
        (
            "audience_claim",
            claim("aud", "Path to the claim that contains the audiences.").access(Access::Selects),
        ),
        (
            "groups_required",
            texts().access(Access::Alternatives(Entries::Names)).describe("The token must have at least one of these groups."),
        ),
        (
            "groups_claim",
            claim("groups", "Path to the claim that contains the groups.").access(Access::Selects),
        ),
        (
            "roles_required",
            texts().access(Access::Alternatives(Entries::Names)).describe("The token must have at least one of these roles."),
        ),
        (
            "roles_claim",
            claim(
                "roles",
                "Path to the claim that contains the roles. For example, list `realm_access` and `roles` to \
                 select `realm_access.roles`.",
            ).access(Access::Selects),
        ),
        (
            "claims_forbidden",
            texts().access(Access::Requirement).describe("Claims that tokens must not have."),
        ),
        (
            "domains",
            texts().access(Access::Alternatives(Entries::Names)).describe("Allowed values of the claim `hd`, the domain of a Google account."),
        ),
        (
            "consumer_claim",
            texts().troop_specific().access(Access::Requirement).describe(
                "Path to the claim that identifies the consumer. If null, tokens are not mapped to \
                 consumers.",
            ),
        ),
        (
            "consumer_by",
            Field::array(Field::string().one_of(["id", "username", "custom_id"]))
                .or_single()
                .default(json!(["custom_id", "username"]))
                .access(Access::Selects).describe(
                    "Consumer fields that are compared with the claim named by `consumer_claim`. The fields \
                     are tried in the order listed.",
                ),
        ),
        (
            "consumer_optional",
            flag(false).access(Access::SKIPS).describe(
                "Whether a request is allowed even if no consumer matches the claim named by \
                 `consumer_claim`.",
            ),
        ),
        (
            "consumer_groups_claim",
            texts()
                .unlisted()
                .access(Access::Requirement).describe("Path to the claim that lists the client's consumer groups."),
        ),
        (
            "consumer_groups_optional",
            Field::boolean().default(false).unlisted().access(Access::SKIPS).describe(
                "Applies only if `consumer_groups_claim` is set. If false, a request is refused unless that \
                 claim names at least one existing consumer group.",
            ),
        ),
        (
            "credential_claim",
            claim(
                "sub",
                "If the token is not mapped to a consumer, this claim identifies the client in rate limits \
                 and logs. For a nested claim, list the keys that lead to it.",
            ),
        ),
        (
            "authenticated_groups_claim",
            texts().access(Access::Selects).describe(
                "Path to the claim that contains the client's groups. The `acl` plugin checks these groups \
                 if the token is not mapped to a consumer.",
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
            names(
                "Names of the headers in which the service gets the claims listed in \
                 `upstream_headers_claims`, in the same order.",
            ),
        ),
        (
            "upstream_access_token_header",
            Field::string().default("authorization:bearer").describe(
                "Header in which the service gets the access token. Append `:bearer` to the name to send the \
                 token with the prefix `Bearer`.",
            ),
        ),
        (
            "upstream_id_token_header",
            name("Header in which the service gets the ID token."),
        ),
        (
            "upstream_refresh_token_header",
            name("Header in which the service gets the refresh token."),
        ),
        (
            "upstream_user_info_header",
            name("Header in which the service gets the user info, as Base64-encoded JSON."),
        ),
        (
            "upstream_introspection_header",
            name("Header in which the service gets the access token's claims, as Base64-encoded JSON."),
        ),
        (
            "downstream_headers_claims",
            texts().describe(
                "Claims that the client gets in response headers. Each claim is looked up in the access \
                 token, then in the ID token, and then in the user info.",
            ),
        ),
        (
            "downstream_headers_names",
            names(
                "Names of the headers in which the client gets the claims listed in \
                 `downstream_headers_claims`, in the same order.",
            ),
        ),
        (
            "downstream_access_token_header",
            name("Header in which the client gets the access token."),
        ),
        (
            "downstream_id_token_header",
            name("Header in which the client gets the ID token."),
        ),
    ]
}

fn is_name(value: &Value) -> Result<(), troop_schema::FieldError> {
    is_header_name(value.as_str().unwrap_or_default())
}
