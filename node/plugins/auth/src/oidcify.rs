//! `oidcify`: authentication by an identity provider, for browsers and for clients with tokens.
//! The fields are those of the community plugin with this name.

use crate::openid::{
    audience::{AudienceRules, Recipients},
    client_authentication::Client,
    config::{http_client, texts},
    cookie_keys::{self, CookieKeys},
    engine::{Engine, Resources},
    handler::OpenId,
    login::LoginOptions,
    logout::{LogoutOptions, LogoutPath},
    options::{Methods, Options, UserInfoUse},
    provider::ProviderOptions,
    providers::Providers,
    session::{SessionOptions, TokenExpiry},
    signature::TokenRules,
    subject::{ConsumerField, ConsumerRules, HeaderSource, SubjectRules},
};
use http::HeaderName;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_jose::PUBLIC_KEY_ALGORITHMS;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::{
    config::{flag, named_header, secret, wrong},
    named_file,
};
use troop_schema::{
    Access, Category, Descriptor, Effect, Field, InstanceLint, Masking, Meaning, PluginSchema, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Authenticates)
    .extra_kib(12)
    .summary("OpenID Connect, with the settings that Kong's plugin of this name has.")
    .replaceable()
    .fields(&[("ca_cert_files", Meaning::File)])
    .essential("issuer client_id client_secret redirect_uri scopes")
    .lint(lint);

/// The name of the entity type that stores the cookie encryption keys.
const COOKIE_KEYS: &str = "oidcify_cookie_keys";

/// The timeout for requests to the identity provider, so that a slow provider cannot hold up client requests for
/// longer.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Oidcify {
    providers: Providers,
    cookie_keys: Arc<CookieKeys>,
}

impl Oidcify {
    pub fn with(providers: &Providers) -> Self {
        Oidcify {
            providers: providers.clone(),
            ..Oidcify::default()
        }
    }
}

impl Plugin for Oidcify {
    fn name(&self) -> &'static str {
        "oidcify"
    }

    fn priority(&self) -> i32 {
        1000
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("oidcify", [provider(), clients()].concat())
            .without_consumer()
            .entity(cookie_keys::entity(COOKIE_KEYS))
            .described(DESCRIPTOR)
            .neutral_to_access(
                "redirect_unauthenticated headers_from_claims id_token_claims_header userinfo_claims_header \
             logout_path post_logout_redirect_uri",
            )
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let config: Config = setup.read(self)?;
        let options = options(&config)?;
        let files = &config.ca_cert_files;
        let read = |path: &String| {
            named_file::read(path).map_err(|error| wrong("ca_cert_files", &error.to_string()))
        };
        let authorities = files.iter().map(read).collect::<Result<Vec<_>, _>>()?.join("\n");
        let authorities = (!files.is_empty()).then_some(authorities.as_str());
        let is_verified = !config.insecure_skip_verify;
        let http = http_client(authorities, is_verified, TIMEOUT, "ca_cert_files")?.for_provider();
        let secrets = [
            secret("cookie_hash_key_hex", config.cookie_hash_key_hex.as_deref())?,
            secret("cookie_block_key_hex", config.cookie_block_key_hex.as_deref())?,
        ];
        let cookie_keys = if secrets.iter().any(Option::is_some) {
            Arc::new(CookieKeys::of_secret(
                &secrets.map(Option::unwrap_or_default).join(" "),
            ))
        } else {
            self.cookie_keys.start(COOKIE_KEYS, setup.background_tasks);
            Arc::clone(&self.cookie_keys)
        };
        let resources = Resources::new(&self.providers, http, cookie_keys, setup.background_tasks);
        Ok(Arc::new(OpenId::new(Engine::start(options, resources))))
    }
}

type Fields = Vec<(&'static str, Field)>;

fn provider() -> Fields {
    vec![
        (
            "issuer",
            typedef::url()
                .required()
                .access(Access::Selects)
                .describe("Issuer URL of the identity provider."),
        ),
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
            "redirect_uri",
            typedef::url()
                .required()
                .access(Access::Selects)
                .describe("URL to which the provider redirects the browser after login."),
        ),
        (
            "scopes",
            texts()
                .default(json!(["openid"]))
                .access(Access::Selects)
                .describe("Scopes that are requested from the identity provider."),
        ),
        (
            "use_pkce",
            flag(true)
                .access(Access::CHECKS)
                .describe("Whether logins are protected by PKCE."),
        ),
        (
            "use_userinfo",
            flag(false)
                .access(Access::Selects)
                .describe("Whether the provider's user info endpoint is queried after login."),
        ),
        (
            "ca_cert_files",
            texts().access(Access::Selects).describe(
                "Paths of PEM files on each node with the CA certificates for verifying the provider. If \
                 null, the CAs in the node setting `trusted_certificates` are used.",
            ),
        ),
        (
            "insecure_skip_verify",
            flag(false)
                .access(Access::SKIPS)
                .describe("Whether verification of the provider's certificate is skipped."),
        ),
    ]
}

fn clients() -> Fields {
    let secret = |text| Field::string().referenceable().secret().describe(text);
    let name = |text| typedef::header_name().describe(text);
    vec![
        (
            "consumer_name",
            Field::string()
                .required()
                .access(Access::Selects)
                .describe("`username` of the consumer that is assigned to every authenticated request."),
        ),
        (
            "cookie_name",
            typedef::cookie_name()
                .default("OIDCSESSION")
                .access(Access::Selects)
                .describe("Name of the session cookie."),
        ),
        (
            "cookie_hash_key_hex",
            secret(
                "Secret that encrypts cookies. If null, the cluster generates keys and rotates them every \
                 week.",
            )
            .credential(),
        ),
        (
            "cookie_block_key_hex",
            secret(
                "Secret that is combined with `cookie_hash_key_hex` to derive the key that encrypts \
                 cookies.",
            )
            .credential(),
        ),
        (
            "session_lifetime_seconds",
            Field::integer()
                .default(0)
                .between(0, 100_000_000)
                .access(Access::Selects)
                .describe(
                    "Lifetime of a session, in seconds. With 0, the session ends when its ID token expires.",
                ),
        ),
        (
            "redirect_unauthenticated",
            flag(true)
                .describe("Whether browsers without a session are redirected to the provider's login page."),
        ),
        (
            "bearer_jwt_allowed_auds",
            texts().access(Access::Accepts).describe(
                "A bearer JWT must have one of these audiences. If null, bearer JWTs are not accepted.",
            ),
        ),
        (
            "bearer_jwt_allowed_algs",
            Field::array(Field::string().one_of(PUBLIC_KEY_ALGORITHMS))
                .or_single()
                .required()
                .default(json!(["RS256"]))
                .access(Access::Accepts)
                .describe("Signature algorithms that are accepted for bearer JWTs."),
        ),
        (
            "headers_from_claims",
            Field::map(typedef::header_name(), Field::string()).describe(
                "Claims that are sent to the service in headers. Each key is a header name, and each value \
                 is the name of a claim.",
            ),
        ),
        (
            "id_token_claims_header",
            name("Header in which the service gets the ID token's claims, as Base64-encoded JSON."),
        ),
        (
            "userinfo_claims_header",
            name("Header in which the service gets the user info, as Base64-encoded JSON."),
        ),
        (
            "groups_claim",
            Field::string()
                .default("groups")
                .access(Access::Selects)
                .describe("Claim that contains the user's groups, for the `acl` plugin."),
        ),
        (
            "skip_already_auth",
            flag(false).access(Access::SKIPS).describe(
                "Whether this plugin skips requests that another plugin has already authenticated.",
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
            "post_logout_redirect_uri",
            typedef::url().describe("URL to which the provider redirects the browser after logout."),
        ),
    ]
}

#[derive(Deserialize)]
struct Config {
    issuer: String,
    client_id: String,
    client_secret: Option<String>,
    redirect_uri: Option<String>,
    scopes: Vec<String>,
    use_pkce: bool,
    use_userinfo: bool,
    ca_cert_files: Vec<String>,
    insecure_skip_verify: bool,
    consumer_name: Option<String>,
    cookie_name: Option<String>,
    cookie_hash_key_hex: Option<String>,
    cookie_block_key_hex: Option<String>,
    session_lifetime_seconds: u64,
    redirect_unauthenticated: bool,
    bearer_jwt_allowed_auds: Vec<String>,
    bearer_jwt_allowed_algs: Vec<String>,
    headers_from_claims: BTreeMap<String, String>,
    id_token_claims_header: Option<String>,
    userinfo_claims_header: Option<String>,
    groups_claim: Option<String>,
    skip_already_auth: bool,
    logout_path: Option<String>,
    post_logout_redirect_uri: Option<String>,
}

fn options(config: &Config) -> Result<Options, Misconfigured> {
    let audiences = config.bearer_jwt_allowed_auds.clone();
    let lifetime_s = config.session_lifetime_seconds;
    let client = Client {
        redirect_uri: config.redirect_uri.clone(),
        ..Client::new(config.client_id.clone(), config.client_secret.clone())
    };
    let provider = ProviderOptions::new(&config.issuer);
    Ok(Options {
        methods: Methods {
            session: true,
            bearer: !audiences.is_empty(),
            login: config.redirect_unauthenticated,
            ..Methods::default()
        },
        token_rules: TokenRules {
            algorithms: config.bearer_jwt_allowed_algs.clone(),
            ..TokenRules::default()
        },
        audience: AudienceRules::new(Recipients::Audiences(audiences), "bearer_jwt_allowed_auds"),
        accepts_id_tokens: true,
        user_info: UserInfoUse::required_if(config.use_userinfo),
        scopes: config.scopes.clone(),
        subject: SubjectRules {
            plugin: "oidcify",
            consumer: ConsumerRules {
                name: config.consumer_name.clone(),
                by: vec![ConsumerField::Username],
                ..ConsumerRules::default()
            },
            credential_claim: vec!["sub".to_owned()],
            groups_claim: config.groups_claim.clone().map(|claim| vec![claim]),
            request_headers: request_headers(config)?,
            ..SubjectRules::default()
        },
        session: SessionOptions {
            idle_max_s: 0,
            rolling_max_s: 0,
            absolute_max_s: lifetime_s,
            expiry: if lifetime_s == 0 {
                TokenExpiry::EndsWithIdToken
            } else {
                TokenExpiry::Ignored
            },
            ..SessionOptions::new(config.cookie_name.as_deref().unwrap_or("OIDCSESSION"))
        },
        login: LoginOptions {
            uses_pkce: config.use_pkce,
            ..LoginOptions::new("authorization")
        },
        logout: Some(LogoutOptions {
            path: config.logout_path.clone().map(LogoutPath::Exact),
            methods: ["GET", "POST"].map(str::to_owned).to_vec(),
            redirect_uri: config.post_logout_redirect_uri.clone(),
            sends_hint: true,
            ..LogoutOptions::default()
        }),
        skips_authenticated: config.skip_already_auth,
        ..Options::new(vec![provider], vec![client], "kong")
    })
}

fn request_headers(config: &Config) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
    let mut headers = Vec::new();
    for (name, claim) in &config.headers_from_claims {
        let source = HeaderSource::Claim(vec![claim.clone()]);
        headers.push((named_header("headers_from_claims", name)?, source));
    }
    if let Some(name) = &config.id_token_claims_header {
        let name = named_header("id_token_claims_header", name)?;
        headers.push((name, HeaderSource::IdClaims));
    }
    if let Some(name) = &config.userinfo_claims_header {
        let name = named_header("userinfo_claims_header", name)?;
        headers.push((name, HeaderSource::UserInfo));
    }
    Ok(headers)
}

fn lint(instance: &Value) -> InstanceLint {
    InstanceLint::of_login(instance, instance["config"]["redirect_unauthenticated"] == true)
}

#[cfg(test)]
mod tests;
