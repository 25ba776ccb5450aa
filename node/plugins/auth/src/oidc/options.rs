//! Converts the configuration of the `oidc` plugin into the options of the OpenID Connect engine.

use crate::openid::{
    audience::{AudienceRules, Recipients},
    claims::Requirement,
    client_authentication::{Client, ClientAuthentication},
    config::claim_headers,
    login::{CallbackPath, LoginOptions},
    logout::{LogoutOptions, LogoutPath},
    options::{Methods, Options, UserInfoUse},
    provider::ProviderOptions,
    refusal::{ErrorResponse, RefusalOptions},
    signature::TokenRules,
    subject::{HeaderSource, SubjectRules},
};
use http::HeaderName;
use regex::RegexSet;
use serde::Deserialize;
use std::time::Duration;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Milliseconds, named_header, wrong};
use troop_web::lua_pattern::to_regex;

/// The clock skew that is tolerated when the times of a token are checked.
const LEEWAY_S: u64 = 120;

#[derive(Deserialize)]
pub(super) struct Config {
    client_id: String,
    client_secret: Option<String>,
    discovery: String,
    introspection_endpoint: Option<String>,
    introspection_endpoint_auth_method: Option<String>,
    token_endpoint_auth_method: Option<String>,
    pub timeout: Option<Milliseconds>,
    pub ssl_verify: Option<String>,
    scope: Option<String>,
    realm: Option<String>,
    bearer_only: Switch,
    bearer_jwt_auth_enable: Switch,
    bearer_jwt_auth_allowed_auds: Option<Vec<String>>,
    bearer_jwt_auth_signing_algs: Vec<String>,
    use_jwks: Switch,
    verify_audience: Option<String>,
    validate_scope: Switch,
    introspection_cache_ignore: Switch,
    skip_already_auth_requests: Switch,
    filters: Option<String>,
    ignore_auth_filters: Option<String>,
    unauth_action: Option<String>,
    redirect_uri: Option<String>,
    redirect_uri_path: Option<String>,
    pub session_secret: Option<String>,
    logout_path: Option<String>,
    redirect_after_logout_uri: Option<String>,
    redirect_after_logout_with_id_token_hint: Switch,
    revoke_tokens_on_logout: Switch,
    recovery_page_path: Option<String>,
    userinfo_header_name: Option<String>,
    id_token_header_name: Option<String>,
    access_token_header_name: Option<String>,
    access_token_as_bearer: Switch,
    disable_userinfo_header: Switch,
    disable_id_token_header: Switch,
    disable_access_token_header: Switch,
    header_names: Vec<String>,
    header_claims: Vec<String>,
    groups_claim: Option<String>,
}

/// A `yes` or `no` field, which is true if its value is `yes`.
#[derive(Deserialize)]
#[serde(from = "Option<String>")]
struct Switch(bool);

impl From<Option<String>> for Switch {
    fn from(text: Option<String>) -> Self {
        Switch(text.as_deref() == Some("yes"))
    }
}

pub(super) fn read(config: &Config) -> Result<Options, Misconfigured> {
    let mut provider = ProviderOptions::new(&config.discovery);
    provider.endpoints.introspection = config.introspection_endpoint.clone();
    // The plugin has no field for the issuer, so the issuer in the discovery document is trusted.
    provider.names_itself = true;
    let method = |name: Option<&str>| name.and_then(ClientAuthentication::read);
    let client = Client {
        authentication: method(config.token_endpoint_auth_method.as_deref()),
        introspection: method(config.introspection_endpoint_auth_method.as_deref()),
        redirect_uri: config.redirect_uri.clone(),
        ..Client::new(config.client_id.clone(), config.client_secret.clone())
    };
    let (verifies, introspects) = (
        config.bearer_jwt_auth_enable.0 || config.use_jwks.0,
        provider.endpoints.introspection.is_some(),
    );
    let redirects = !config.bearer_only.0 && config.unauth_action.as_deref() != Some("deny");
    let options = Options::new(
        vec![provider],
        vec![client],
        config.realm.as_deref().unwrap_or("kong"),
    );
    let scope = config.scope.as_deref().unwrap_or_default();
    let callback = config.redirect_uri_path.clone();
    let failed = ErrorResponse::new(500, "An unexpected error occurred");
    Ok(Options {
        methods: Methods {
            session: !config.bearer_only.0,
            bearer: verifies,
            introspection: introspects,
            login: redirects,
            ..Methods::default()
        },
        token_rules: TokenRules {
            algorithms: config.bearer_jwt_auth_signing_algs.clone(),
            leeway_s: LEEWAY_S,
            ..TokenRules::default()
        },
        audience: audience_rules(config),
        accepts_id_tokens: true,
        user_info: if config.disable_userinfo_header.0 {
            UserInfoUse::Never
        } else {
            UserInfoUse::IfPossible
        },
        scopes: scope.split_whitespace().map(str::to_owned).collect(),
        subject: subject(config)?,
        login: LoginOptions {
            callback_path: Some(callback.map_or(CallbackPath::Toggled, CallbackPath::Fixed)),
            ..LoginOptions::new("authorization")
        },
        logout: Some(LogoutOptions {
            path: config.logout_path.clone().map(LogoutPath::Exact),
            methods: ["GET", "POST"].map(str::to_owned).to_vec(),
            revokes: config.revoke_tokens_on_logout.0,
            redirect_uri: config.redirect_after_logout_uri.clone(),
            skips_provider: config.redirect_after_logout_uri.is_some(),
            sends_hint: config.redirect_after_logout_with_id_token_hint.0,
            ..LogoutOptions::default()
        }),
        refusals: RefusalOptions {
            failed: failed.or_redirect(config.recovery_page_path.as_deref(), "recovery_page_path")?,
            ..options.refusals
        },
        skips_authenticated: config.skip_already_auth_requests.0,
        open_paths: open_paths(config)?,
        cache_lifetime: if config.introspection_cache_ignore.0 {
            Duration::ZERO
        } else {
            options.cache_lifetime
        },
        ..options
    })
}

fn audience_rules(config: &Config) -> AudienceRules {
    let listed = config.bearer_jwt_auth_allowed_auds.clone();
    let client = vec![config.client_id.clone()];
    let recipients = match listed.clone().filter(|listed| !listed.is_empty()) {
        _ if config.verify_audience.as_deref() == Some("no") => Recipients::Any,
        Some(listed) => Recipients::Audiences(listed),
        None => Recipients::Clients(client.clone()),
    };
    let mut rules = AudienceRules::new(recipients, "bearer_jwt_auth_allowed_auds");
    if config.bearer_jwt_auth_enable.0 {
        rules.signed = Recipients::Audiences(listed.unwrap_or(client));
    }
    rules
}

fn subject(config: &Config) -> Result<SubjectRules, Misconfigured> {
    let scope = Requirement::Words {
        claim: vec!["scope".to_owned()],
        any_of: config.scope.clone().into_iter().collect(),
    };
    Ok(SubjectRules {
        plugin: "oidc",
        requirements: if config.validate_scope.0 {
            vec![scope]
        } else {
            Vec::new()
        },
        credential_claim: vec!["sub".to_owned()],
        groups_claim: config.groups_claim.as_deref().map(|claim| vec![claim.to_owned()]),
        request_headers: request_headers(config)?,
        ..SubjectRules::default()
    })
}

fn request_headers(config: &Config) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
    let token = if config.access_token_as_bearer.0 {
        HeaderSource::Bearer
    } else {
        HeaderSource::AccessToken
    };
    let mut headers = claim_headers(&config.header_claims, &config.header_names, "header_names")?;
    if let (Some(name), false) = (&config.userinfo_header_name, config.disable_userinfo_header.0) {
        let name = named_header("userinfo_header_name", name)?;
        headers.push((name, HeaderSource::AnyClaims));
    }
    if let (Some(name), false) = (&config.id_token_header_name, config.disable_id_token_header.0) {
        let name = named_header("id_token_header_name", name)?;
        headers.push((name, HeaderSource::IdClaims));
    }
    if let (Some(name), false) = (
        &config.access_token_header_name,
        config.disable_access_token_header.0,
    ) {
        let name = named_header("access_token_header_name", name)?;
        headers.push((name, token));
    }
    Ok(headers)
}

fn open_paths(config: &Config) -> Result<RegexSet, Misconfigured> {
    let mut patterns = Vec::new();
    for (field, text) in [
        ("filters", &config.filters),
        ("ignore_auth_filters", &config.ignore_auth_filters),
    ] {
        let written = text.as_deref().unwrap_or_default().split(',').map(str::trim);
        for pattern in written.filter(|pattern| !pattern.is_empty()) {
            patterns.push(to_regex(pattern).ok_or_else(|| not_a_pattern(field))?);
        }
    }
    RegexSet::new(patterns).map_err(|_| not_a_pattern("filters"))
}

fn not_a_pattern(field: &'static str) -> Misconfigured {
    wrong(field, "not a valid pattern")
}
