//! From the fields of `oidc` to the options of the engine.

use crate::openid::{
    claims::Requirement,
    client_authentication::{Client, ClientAuthentication},
    config::{claim_headers, header},
    login::{CallbackPath, LoginOptions},
    logout::{LogoutOptions, LogoutPath},
    options::{Methods, Options, UserInfoUse},
    provider::ProviderOptions,
    refusal::{Answer, RefusalOptions},
    session::SessionOptions,
    signature::TokenRules,
    subject::{HeaderSource, SubjectRules},
};
use http::HeaderName;
use regex::RegexSet;
use std::time::Duration;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::{Config, wrong};
use troop_web::lua_pattern::to_regex;

/// The plugin accepts clocks that differ this much.
const LEEWAY_S: u64 = 120;

pub(super) fn read(config: &Config<'_>) -> Result<Options, Misconfigured> {
    let is = |field: &str| config.text(field) == Some("yes");
    let text = |field: &str| config.text(field).map(str::to_owned);
    let id = text("client_id").unwrap_or_default();
    let mut provider = ProviderOptions::new(config.text("discovery").unwrap_or_default());
    provider.endpoints.introspection = text("introspection_endpoint");
    // The plugin has no field for issuers.
    provider.names_itself = true;
    let client = Client {
        authentication: config
            .text("token_endpoint_auth_method")
            .and_then(ClientAuthentication::read),
        introspection: config
            .text("introspection_endpoint_auth_method")
            .and_then(ClientAuthentication::read),
        redirect_uri: text("redirect_uri"),
        ..Client::new(id.clone(), text("client_secret"))
    };
    let (verifies, asks) = (
        is("bearer_jwt_auth_enable") || is("use_jwks"),
        provider.endpoints.introspection.is_some(),
    );
    let redirects = !is("bearer_only") && config.text("unauth_action") != Some("deny");
    let audiences = config.optional_strings("bearer_jwt_auth_allowed_auds")?;
    let options = Options::new(
        vec![provider],
        vec![client],
        config.text("realm").unwrap_or("kong"),
    );
    let failed = Answer::new(500, "An unexpected error occurred");
    Ok(Options {
        methods: Methods {
            session: !is("bearer_only"),
            bearer: verifies,
            introspection: asks,
            login: redirects,
            ..Methods::default()
        },
        token_rules: TokenRules {
            algorithms: config.strings("bearer_jwt_auth_signing_algs")?,
            leeway_s: LEEWAY_S,
            ..TokenRules::default()
        },
        audiences: is("bearer_jwt_auth_enable").then(|| audiences.unwrap_or_else(|| vec![id])),
        accepts_id_tokens: true,
        user_info: if is("disable_userinfo_header") {
            UserInfoUse::Never
        } else {
            UserInfoUse::IfPossible
        },
        scopes: config
            .text("scope")
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
        subject: subject(config)?,
        session: SessionOptions::new("session"),
        login: LoginOptions {
            callback_path: Some(text("redirect_uri_path").map_or(CallbackPath::Toggled, CallbackPath::Fixed)),
            ..LoginOptions::new("authorization")
        },
        logout: Some(LogoutOptions {
            path: text("logout_path").map(LogoutPath::Exact),
            methods: ["GET", "POST"].map(str::to_owned).to_vec(),
            revokes: is("revoke_tokens_on_logout"),
            redirect_uri: text("redirect_after_logout_uri"),
            skips_provider: config.text("redirect_after_logout_uri").is_some(),
            sends_hint: is("redirect_after_logout_with_id_token_hint"),
            ..LogoutOptions::default()
        }),
        refusals: RefusalOptions {
            failed: failed.or_redirect(config.text("recovery_page_path"), "recovery_page_path")?,
            ..options.refusals
        },
        skips_authenticated: is("skip_already_auth_requests"),
        open_paths: open_paths(config)?,
        cache_lifetime: if is("introspection_cache_ignore") {
            Duration::ZERO
        } else {
            options.cache_lifetime
        },
        ..options
    })
}

fn subject(config: &Config<'_>) -> Result<SubjectRules, Misconfigured> {
    let is = |field: &str| config.text(field) == Some("yes");
    let scope = Requirement::Words {
        claim: vec!["scope".to_owned()],
        any_of: config.text("scope").map(str::to_owned).into_iter().collect(),
    };
    Ok(SubjectRules {
        requirements: if is("validate_scope") {
            vec![scope]
        } else {
            Vec::new()
        },
        credential_claim: vec!["sub".to_owned()],
        groups_claim: config.text("groups_claim").map(|claim| vec![claim.to_owned()]),
        request_headers: request_headers(config)?,
        ..SubjectRules::default()
    })
}

fn request_headers(config: &Config<'_>) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
    let is = |field: &str| config.text(field) == Some("yes");
    let list = |field| Ok(config.optional_strings(field)?.unwrap_or_default());
    let token = if is("access_token_as_bearer") {
        HeaderSource::Bearer
    } else {
        HeaderSource::AccessToken
    };
    let mut headers = claim_headers(&list("header_claims")?, &list("header_names")?, "header_names")?;
    for (field, is_off, source) in [
        (
            "userinfo_header_name",
            is("disable_userinfo_header"),
            HeaderSource::AnyClaims,
        ),
        (
            "id_token_header_name",
            is("disable_id_token_header"),
            HeaderSource::IdClaims,
        ),
        (
            "access_token_header_name",
            is("disable_access_token_header"),
            token,
        ),
    ] {
        if let (Some(name), false) = (config.text(field), is_off) {
            headers.push((header(name, field)?, source));
        }
    }
    Ok(headers)
}

fn open_paths(config: &Config<'_>) -> Result<RegexSet, Misconfigured> {
    let mut patterns = Vec::new();
    for field in ["filters", "ignore_auth_filters"] {
        let written = config.text(field).unwrap_or_default().split(',').map(str::trim);
        for pattern in written.filter(|pattern| !pattern.is_empty()) {
            patterns.push(to_regex(pattern).ok_or_else(|| not_a_pattern(field))?);
        }
    }
    RegexSet::new(patterns).map_err(|_| not_a_pattern("filters"))
}

fn not_a_pattern(field: &'static str) -> Misconfigured {
    wrong(field, "not a valid pattern")
}
