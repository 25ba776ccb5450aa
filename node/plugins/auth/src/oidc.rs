//! `oidc`: authentication by an identity provider, for browsers and for clients with tokens.
//! The fields are those of the community plugin with this name and of its fork. Boolean fields take the strings `yes`
//! and `no`.

mod options;

use crate::openid::{
    client_authentication::ClientAuthentication,
    cluster_storage::{self, ClusterStorage},
    config::{http_client, texts},
    cookie_keys::{self, CookieKeys},
    engine::{Engine, Resources},
    handler::OpenId,
    providers::Providers,
};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_jose::PUBLIC_KEY_ALGORITHMS;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::{Milliseconds, is_header_name, secret};
use troop_schema::{
    Access, Bound, Category, Code, Descriptor, Effect, Field, InstanceLint, Masking, Meaning, PluginSchema,
    TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(11)
    .summary("OpenID Connect, with the settings that Kong's plugin of this name has.")
    .replaceable()
    .fields(&[("filters", Meaning::Pattern)])
    .essential("discovery client_id client_secret redirect_uri scope bearer_only")
    .lint(lint);

/// The name of the entity type that stores the cookie encryption keys.
const COOKIE_KEYS: &str = "oidc_cookie_keys";

/// The name of the entity type in which nodes share state about browser sessions.
const STORAGE: &str = "oidc_storage";

#[derive(Default)]
pub struct Oidc {
    providers: Providers,
    cookie_keys: Arc<CookieKeys>,
}

impl Oidc {
    pub fn with(providers: &Providers) -> Self {
        Oidc {
            providers: providers.clone(),
            ..Oidc::default()
        }
    }
}

impl Plugin for Oidc {
    fn name(&self) -> &'static str {
        "oidc"
    }

    fn priority(&self) -> i32 {
        1000
    }

    fn schema(&self) -> PluginSchema {
        let fields = [provider(), tokens(), browser(), headers()].concat();
        PluginSchema::new("oidc", fields)
            .without_consumer()
            .entity(cookie_keys::entity(COOKIE_KEYS))
            .entity(cluster_storage::entity(STORAGE))
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
            .neutral_to_access(
                "timeout response_type realm unauth_action logout_path redirect_after_logout_uri \
             redirect_after_logout_with_id_token_hint revoke_tokens_on_logout recovery_page_path \
             userinfo_header_name id_token_header_name access_token_header_name access_token_as_bearer \
             disable_userinfo_header disable_id_token_header disable_access_token_header header_names \
             header_claims",
            )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: options::Config = setup.read(self)?;
        let options = options::read(&config)?;
        let timeout = Milliseconds::or(config.timeout, 10_000);
        let is_verified = config.ssl_verify.as_deref() != Some("no");
        let http = http_client(None, is_verified, timeout, "ssl_verify")?.for_provider();
        let cookie_keys = match secret("session_secret", config.session_secret.as_deref())? {
            Some(secret) => Arc::new(CookieKeys::of_secret(secret)),
            None => {
                if options.methods.login || options.methods.session {
                    self.cookie_keys.start(COOKIE_KEYS, setup.background_tasks);
                }
                Arc::clone(&self.cookie_keys)
            }
        };
        let resources = Resources {
            lease_storage: Some(ClusterStorage {
                entity: STORAGE,
                records: setup.background_tasks.records(),
            }),
            ..Resources::new(&self.providers, http, cookie_keys, setup.background_tasks)
        };
        Ok(Arc::new(OpenId::new(Engine::start(options, resources))))
    }
}

type Fields = Vec<(&'static str, Field)>;

fn switch(default: &'static str, text: &'static str) -> Field {
    Field::string()
        .required()
        .default(default)
        .one_of(["yes", "no"])
        .describe(text)
}

fn header(default: &'static str, text: &'static str) -> Field {
    Field::string()
        .default(default)
        .custom(|name| is_header_name(name.as_str().unwrap_or_default()))
        .describe(text)
}

fn provider() -> Fields {
    vec![
        (
            "client_id",
            Field::string()
                .required()
                .access(Access::Selects)
                .describe("Client id that is registered with the identity provider."),
        ),
        (
            "client_secret",
            Field::string()
                .required()
                .referenceable()
                .secret()
                .access(Access::Selects)
                .describe("Client secret that belongs to `client_id`."),
        ),
        (
            "discovery",
            typedef::url()
                .required()
                .default("https://.well-known/openid-configuration")
                .access(Access::Selects)
                .describe("URL of the provider's discovery document."),
        ),
        (
            "introspection_endpoint",
            typedef::url().access(Access::Selects).describe(
                "URL of the provider's token introspection endpoint. If null, tokens are not introspected.",
            ),
        ),
        (
            "introspection_endpoint_auth_method",
            Field::string()
                .one_of(ClientAuthentication::SECRET_NAMES)
                .access(Access::Selects)
                .describe(
                    "How the gateway authenticates at the introspection endpoint. If null, \
                     `token_endpoint_auth_method` is used.",
                ),
        ),
        (
            "token_endpoint_auth_method",
            Field::string()
                .one_of(ClientAuthentication::SECRET_NAMES)
                .default("client_secret_post")
                .access(Access::Selects)
                .describe("How the gateway authenticates at the provider's token endpoint."),
        ),
        (
            "timeout",
            Field::number()
                .between(1, 600_000)
                .describe("Timeout for requests to the identity provider, in ms; null means 10 s."),
        ),
        (
            "ssl_verify",
            switch("yes", "Whether the certificate of the provider is verified.")
                .access(Access::Strictness(&["yes", "no"])),
        ),
        (
            "scope",
            Field::string()
                .default("openid")
                .access(Access::Selects)
                .describe("Scopes that are requested from the identity provider."),
        ),
        (
            "response_type",
            Field::string()
                .default("code")
                .one_of(["code"])
                .describe("OAuth response type that is requested at login. Only `code` is supported."),
        ),
        (
            "realm",
            Field::string()
                .default("kong")
                .describe("Realm in the header `WWW-Authenticate`."),
        ),
    ]
}

fn tokens() -> Fields {
    vec![
        (
            "bearer_only",
            switch(
                "no",
                "Whether clients without a valid token are refused instead of being redirected to the login \
                 page.",
            )
            .access(Access::Selects),
        ),
        (
            "bearer_jwt_auth_enable",
            switch(
                "no",
                "Whether the node verifies bearer JWTs itself, by their signature.",
            )
            .access(Access::Selects),
        ),
        (
            "bearer_jwt_auth_allowed_auds",
            texts().access(Access::Selects).describe(
                "A bearer token must have one of these audiences. If null, its claim `aud` or `azp` must name \
                 `client_id`. With `bearer_jwt_auth_enable`, only the claim `aud` of a JWT counts.",
            ),
        ),
        (
            "verify_audience",
            switch(
                "yes",
                "Whether `use_jwks` and introspection check a token's audience. With `no`, they accept the \
                 tokens of all applications.",
            )
            .nullable()
            .unlisted()
            .since(10)
            .access(Access::Strictness(&["yes", "no"])),
        ),
        (
            "bearer_jwt_auth_signing_algs",
            Field::array(Field::string().one_of(PUBLIC_KEY_ALGORITHMS))
                .or_single()
                .required()
                .default(json!(["RS256"]))
                .access(Access::Accepts)
                .describe("Signature algorithms that are accepted for bearer JWTs."),
        ),
        (
            "use_jwks",
            switch("no", "Whether bearer JWTs are verified with the provider's public keys.")
            .access(Access::Selects),
        ),
        (
            "validate_scope",
            switch("no", "Whether tokens need the scopes in `scope`.")
                .access(Access::Strictness(&["yes", "no"])),
        ),
        (
            "introspection_cache_ignore",
            switch(
                "no",
                "Whether a token is introspected on every request, instead of using a cached result.",
            )
            .access(Access::Selects),
        ),
        (
            "skip_already_auth_requests",
            switch(
                "no",
                "Whether this plugin skips requests that another plugin has already authenticated.",
            )
            .access(Access::Strictness(&["no", "yes"])),
        ),
        (
            "filters",
            Field::string().access(Access::Exemption).describe(
                "Comma-separated Lua patterns. Paths that match one of them do not require a login.",
            ),
        ),
        (
            "ignore_auth_filters",
            Field::string().access(Access::Exemption).describe(
                "Additional patterns for paths that do not require a login, in the format of `filters`.",
            ),
        ),
    ]
}

fn browser() -> Fields {
    vec![
        (
            "unauth_action",
            Field::string().default("auth").one_of(["auth", "deny"]).describe(
                "Whether browsers without a session are redirected to the provider's login page (`auth`) or \
                 rejected (`deny`).",
            ),
        ),
        (
            "redirect_uri",
            typedef::url().access(Access::Selects).describe(
                "URL to which the provider redirects the browser after login. If null, the URL is derived \
                 from the request.",
            ),
        ),
        (
            "redirect_uri_path",
            Field::string()
                .starts_with("/")
                .masked(Masking::Url)
                .access(Access::Selects)
                .describe(
                    "Path on the requested host to which the provider redirects the browser after login. If \
                 null, a login that starts at `/app` returns to `/app/`, and a login that starts at `/app/` \
                 returns to `/app`.",
                ),
        ),
        (
            "session_secret",
            Field::string().referenceable().secret().credential().describe(
                "Secret that encrypts cookies. If null, the cluster generates keys and rotates them every \
                 week.",
            ),
        ),
        (
            "logout_path",
            Field::string()
                .default("/logout")
                .masked(Masking::Url)
                .describe("Request path that logs the user out."),
        ),
        (
            "redirect_after_logout_uri",
            Field::string()
                .default("/")
                .masked(Masking::Url)
                .describe("URL to which the browser is redirected after logout."),
        ),
        (
            "redirect_after_logout_with_id_token_hint",
            switch("no", "Whether the ID token is sent to the provider at logout."),
        ),
        (
            "revoke_tokens_on_logout",
            switch(
                "no",
                "Whether the session's tokens are revoked at the provider at logout.",
            )
            .protects_when("yes"),
        ),
        (
            "recovery_page_path",
            Field::string().masked(Masking::Url).describe(
                "Page to which the browser is redirected after a provider error. If null, the client gets a \
                 500.",
            ),
        ),
    ]
}

fn headers() -> Fields {
    vec![
        (
            "userinfo_header_name",
            header(
                "X-USERINFO",
                "Header in which the service gets the user's claims, as Base64-encoded JSON.",
            ),
        ),
        (
            "id_token_header_name",
            header(
                "X-ID-Token",
                "Header in which the service gets the ID token's claims, as Base64-encoded JSON.",
            ),
        ),
        (
            "access_token_header_name",
            header(
                "X-Access-Token",
                "Header in which the service gets the access token.",
            ),
        ),
        (
            "access_token_as_bearer",
            switch(
                "no",
                "Whether the access token is sent to the service with the prefix `Bearer`.",
            ),
        ),
        (
            "disable_userinfo_header",
            switch(
                "no",
                "Whether the user's claims are omitted from the request to the service.",
            ),
        ),
        (
            "disable_id_token_header",
            switch(
                "no",
                "Whether the ID token is omitted from the request to the service.",
            ),
        ),
        (
            "disable_access_token_header",
            switch(
                "no",
                "Whether the access token is omitted from the request to the service.",
            ),
        ),
        (
            "header_names",
            texts().describe(
                "Names of the headers in which the service gets claims. The first header gets the first \
                 claim of `header_claims`, and so on.",
            ),
        ),
        (
            "header_claims",
            texts().describe("Claims that are sent to the service, one for each entry of `header_names`."),
        ),
        (
            "groups_claim",
            Field::string()
                .default("groups")
                .access(Access::Selects)
                .describe("Claim that contains the user's groups, for the `acl` plugin."),
        ),
    ]
}

fn lint(instance: &Value) -> InstanceLint {
    let config = &instance["config"];
    let is_unchecked = config["verify_audience"] == "no";
    let verifies_any =
        is_unchecked && config["use_jwks"] == "yes" && config["bearer_jwt_auth_enable"] != "yes";
    let introspects_any = is_unchecked && config["introspection_endpoint"].is_string();
    let mut scopes = config["scope"].as_str().unwrap_or_default().split_whitespace();
    let needs_custom_scope = config["validate_scope"] == "yes"
        && scopes.any(|scope| !matches!(scope, "openid" | "profile" | "email"));
    let warns = verifies_any || (introspects_any && !needs_custom_scope);
    let message = "also accepts tokens that the provider has issued for other applications";
    let logs_in = config["unauth_action"] == "auth" && config["bearer_only"] == "no";
    InstanceLint {
        warning: warns.then_some((Code::AnyAudience, "config.verify_audience", message)),
        takes_any_audience: verifies_any || introspects_any,
        ..InstanceLint::of_login(instance, logs_in)
    }
}

#[cfg(test)]
mod tests;
