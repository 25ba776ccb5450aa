//! `oidc`: authentication by an identity provider, for browsers and for clients with tokens.
//! The fields are those of the community plugin with this name and of its fork: switches are the texts `yes` and `no`.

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
use troop_schema::{Category, Descriptor, Effect, Field, InstanceLint, Meaning, PluginSchema, typedef};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .summary("OpenID Connect, with the settings that Kong's plugin of this name has.")
    .level(3)
    .fields(&[("filters", Meaning::Pattern)])
    .essential("discovery client_id client_secret redirect_uri scope bearer_only")
    .lint(lint);

/// The entity with the keys of cookies.
const COOKIE_KEYS: &str = "oidc_cookie_keys";

/// The entity for what nodes share while they serve browsers.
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
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: options::Config = setup.read(self)?;
        let options = options::read(&config)?;
        let timeout = Milliseconds::or(config.timeout, 10_000);
        let is_verified = config.ssl_verify.as_deref() != Some("no");
        let http = http_client(None, is_verified, timeout, "ssl_verify")?;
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
            agreement: Some(ClusterStorage {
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
                .describe("Id of the client at the provider."),
        ),
        (
            "client_secret",
            Field::string()
                .required()
                .referenceable()
                .secret()
                .describe("Secret of the client."),
        ),
        (
            "discovery",
            typedef::url()
                .required()
                .default("https://.well-known/openid-configuration")
                .describe("URL of the provider's discovery document."),
        ),
        (
            "introspection_endpoint",
            typedef::url().describe("URL that checks tokens; null if the provider checks none."),
        ),
        (
            "introspection_endpoint_auth_method",
            Field::string()
                .one_of(ClientAuthentication::SECRET_NAMES)
                .describe("How the client authenticates there; null: as for tokens."),
        ),
        (
            "token_endpoint_auth_method",
            Field::string()
                .one_of(ClientAuthentication::SECRET_NAMES)
                .default("client_secret_post")
                .describe("How the client authenticates at the provider."),
        ),
        (
            "timeout",
            Field::number()
                .between(1, 600_000)
                .describe("Longest time for a response of the provider, in ms; null means 10 s."),
        ),
        (
            "ssl_verify",
            switch("yes", "Whether the certificate of the provider is verified."),
        ),
        (
            "scope",
            Field::string()
                .default("openid")
                .describe("Scopes that the provider is asked for."),
        ),
        (
            "response_type",
            Field::string()
                .default("code")
                .one_of(["code"])
                .describe("What the provider returns for a login. Only a code is supported."),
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
                "Whether clients without a valid token are refused instead of redirected.",
            ),
        ),
        (
            "bearer_jwt_auth_enable",
            switch("no", "Whether signed tokens are checked by the node itself."),
        ),
        (
            "bearer_jwt_auth_allowed_auds",
            texts().describe("Audiences of which a signed token needs one; null for the client's id."),
        ),
        (
            "bearer_jwt_auth_signing_algs",
            Field::array(Field::string().one_of(PUBLIC_KEY_ALGORITHMS))
                .or_single()
                .required()
                .default(json!(["RS256"]))
                .describe("Algorithms of signed tokens."),
        ),
        (
            "use_jwks",
            switch(
                "no",
                "Whether tokens are checked by their signature instead of by the provider.",
            ),
        ),
        (
            "validate_scope",
            switch("no", "Whether tokens need the scopes in `scope`."),
        ),
        (
            "introspection_cache_ignore",
            switch(
                "no",
                "Whether the provider checks a token again for each request.",
            ),
        ),
        (
            "skip_already_auth_requests",
            switch(
                "no",
                "Whether requests are skipped if another plugin has authenticated them.",
            ),
        ),
        (
            "filters",
            Field::string().describe("Lua patterns, with commas between them, of paths that need no login."),
        ),
        (
            "ignore_auth_filters",
            Field::string().describe("Further such patterns."),
        ),
    ]
}

fn browser() -> Fields {
    vec![
        (
            "unauth_action",
            Field::string()
                .default("auth")
                .one_of(["auth", "deny"])
                .describe("Whether browsers without a session are sent to the provider or refused."),
        ),
        (
            "redirect_uri",
            typedef::url().describe("Where the provider sends browsers after a login; null for a path of the request."),
        ),
        (
            "redirect_uri_path",
            Field::string().starts_with("/").describe(
                "This path of the requested host; null for the path of the request with the slash at its end added or \
                 removed.",
            ),
        ),
        (
            "session_secret",
            Field::string()
                .referenceable()
                .secret()
                .describe("Secret that encrypts cookies; null for keys that the cluster makes and replaces every week."),
        ),
        ("logout_path", Field::string().default("/logout").describe("Path that ends the session.")),
        ("redirect_after_logout_uri", Field::string().default("/").describe("Page after a logout.")),
        (
            "redirect_after_logout_with_id_token_hint",
            switch("no", "Whether the provider gets the ID token at a logout."),
        ),
        ("revoke_tokens_on_logout", switch("no", "Whether a logout makes the tokens invalid at the provider.")),
        ("recovery_page_path", Field::string().describe("Page for errors of the provider; null for a 500 response.")),
    ]
}

fn headers() -> Fields {
    vec![
        (
            "userinfo_header_name",
            header(
                "X-USERINFO",
                "Header with the claims of the user, JSON in Base64.",
            ),
        ),
        (
            "id_token_header_name",
            header(
                "X-ID-Token",
                "Header with the claims of the ID token, JSON in Base64.",
            ),
        ),
        (
            "access_token_header_name",
            header("X-Access-Token", "Header with the access token."),
        ),
        (
            "access_token_as_bearer",
            switch("no", "Whether the word `Bearer` is before the access token."),
        ),
        (
            "disable_userinfo_header",
            switch("no", "Whether the service does not get the claims of the user."),
        ),
        (
            "disable_id_token_header",
            switch("no", "Whether the service does not get the ID token."),
        ),
        (
            "disable_access_token_header",
            switch("no", "Whether the service does not get the access token."),
        ),
        (
            "header_names",
            texts().describe("Headers with single claims for the service."),
        ),
        (
            "header_claims",
            texts().describe("The claims in these headers, in the same order."),
        ),
        (
            "groups_claim",
            Field::string()
                .default("groups")
                .describe("Claim with the groups that `acl` checks."),
        ),
    ]
}

fn lint(instance: &Value) -> InstanceLint {
    let config = &instance["config"];
    InstanceLint::of_login(
        instance,
        config["unauth_action"] == "auth" && config["bearer_only"] == "no",
    )
}

#[cfg(test)]
mod tests;
