//! Converts the configuration of the `openid-connect` plugin into the options of the OpenID Connect engine.

use super::{clients, config::Config, fields::METHODS};
use crate::openid::{
    audience::{AudienceRules, Recipients},
    claims::{ClaimPath, Requirement},
    config::{claim_headers, http_client},
    cookies::{CookieOptions, SameSite},
    generated_keys::GeneratedKeys,
    login::{LoginOptions, LoginResult},
    logout::{LogoutOptions, LogoutPath},
    options::{Hiding, Methods, Options, UserInfoUse},
    possession::{PossessionOptions, ProofRequirement},
    presented::{ACCESS_TOKEN, CredentialPlaces, Places},
    provider::{Endpoints, ProviderOptions},
    refusal::{ErrorResponse, RefusalOptions},
    session::{SessionOptions, TokenExpiry},
    signature::{TimeRules, TokenRules},
    subject::{ConsumerRules, HeaderSource, SubjectRules},
};
use http::{HeaderName, Uri, Version, header::AUTHORIZATION};
use std::{sync::Arc, time::Duration};
use troop_client::{HttpClient, HttpProxy, Proxies};
use troop_jose::PUBLIC_KEY_ALGORITHMS;
use troop_plugin_api::{BackgroundTasks, Misconfigured};
use troop_plugins_shared::{
    client_certificate::ClientCertificate,
    config::{Milliseconds, named_header, wrong},
};

pub(super) fn read(
    config: &Config,
    client_keys: &Arc<GeneratedKeys>,
    tasks: &Arc<dyn BackgroundTasks>,
) -> Result<(Options, HttpClient), Misconfigured> {
    let issuer = config.issuer.as_str();
    let mut clients = clients::read(config, client_keys)?;
    let methods = methods(config, !clients.is_empty());
    let subject = config.subject()?;
    let is_verified = config.ssl_verify;
    let http = config.http(is_verified, tasks)?;
    if is_verified && !config.tls_client_auth_ssl_verify {
        let unverified = Arc::new(config.http(false, tasks)?);
        for client in &mut clients {
            client.certificate_http = Some(Arc::clone(&unverified));
        }
    }
    let provider = config.provider(issuer)?;
    let options = Options {
        client_argument: config.client_arg.clone(),
        methods,
        places: config.places(),
        token_rules: TokenRules {
            algorithms: PUBLIC_KEY_ALGORITHMS.map(str::to_owned).to_vec(),
            allows_secrets: config.enable_hs_signatures,
            verifies_signature: config.verify_signature,
            times: if config.verify_claims {
                TimeRules::default()
            } else {
                TimeRules::NONE
            },
            leeway_s: config.leeway.0,
            ..TokenRules::default()
        },
        audience: config.audience_rules(),
        possession: config.possession(),
        checks_active: config.introspection_check_active,
        user_info: UserInfoUse::required_if(
            config.search_user_info || config.upstream_user_info_header.is_some(),
        ),
        scopes: config.scopes.clone(),
        subject,
        session: config.session(),
        login: config.login()?,
        logout: config.logout(),
        refusals: config.refusals(issuer)?,
        anonymous: config.anonymous.clone(),
        on_preflight: config.run_on_preflight,
        hiding: match config.hide_credentials {
            Some(true) => Hiding::All,
            Some(false) => Hiding::Nothing,
            None => Hiding::Exchanged,
        },
        cache_lifetime: Duration::from_secs(config.cache_ttl.0),
        ..Options::new(vec![provider], clients, "kong")
    };
    Ok((options, http))
}

/// Returns the enabled authentication methods. All methods except `bearer` and `kong_oauth2` need a configured OAuth
/// client.
fn methods(config: &Config, has_client: bool) -> Methods {
    let has = |name: &str| config.auth_methods.iter().any(|listed| listed == name);
    Methods {
        session: has("session") && has_client,
        bearer: has("bearer"),
        introspection: has("introspection") && has_client,
        introspects_signed: config.introspect_jwt_tokens && has_client,
        user_info: has("userinfo") && has_client,
        oauth2: has("kong_oauth2"),
        refresh_token: has("refresh_token") && has_client,
        password: has("password") && has_client,
        client_credentials: has("client_credentials") && has_client,
        login: has("authorization_code") && has_client,
    }
}

/// Whether somebody has chosen the method `userinfo`, as opposed to leaving the default, which has all methods.
pub(super) fn chooses_user_info(methods: &[impl AsRef<str>]) -> bool {
    let has = |name: &str| methods.iter().any(|listed| listed.as_ref() == name);
    has("userinfo") && !METHODS.into_iter().all(has)
}

/// Converts a list of names into a claim path, or `None` if the list is empty.
fn path(names: &[String]) -> Option<ClaimPath> {
    (!names.is_empty()).then(|| names.to_vec())
}

/// Pairs argument names with their values by position. `field` names the list of values in the error for unequal
/// lengths.
fn arguments(
    names: &[String],
    values: &[String],
    field: &'static str,
) -> Result<Vec<(String, String)>, Misconfigured> {
    if names.len() != values.len() {
        return Err(wrong(field, "there must be one value for each name"));
    }
    Ok(names.iter().cloned().zip(values.iter().cloned()).collect())
}

/// Adds the header for a token, if `text` names a header. The suffix `:bearer` sends an access token with the prefix
/// `Bearer`.
fn add_token_header(
    headers: &mut Vec<(HeaderName, HeaderSource)>,
    field: &'static str,
    text: Option<&str>,
    source: HeaderSource,
) -> Result<(), Misconfigured> {
    let Some(text) = text else { return Ok(()) };
    headers.push(match text.split_once(':') {
        Some((name, form)) if form.eq_ignore_ascii_case("bearer") && source == HeaderSource::AccessToken => {
            (named_header(field, name)?, HeaderSource::Bearer)
        }
        Some(_) => return Err(wrong(field, "unknown form of the token")),
        None => (named_header(field, text)?, source),
    });
    Ok(())
}

impl Config {
    fn http(&self, is_verified: bool, tasks: &Arc<dyn BackgroundTasks>) -> Result<HttpClient, Misconfigured> {
        let timeout = Milliseconds::or(self.timeout, 10_000);
        let authorities = self.ssl_trusted_certificate.as_deref();
        let http = http_client(authorities, is_verified, timeout, "ssl_trusted_certificate")?.for_provider();
        let http = http.through(self.proxies()?);
        let Some(id) = self.tls_client_auth_cert_id else {
            return Ok(http);
        };
        Ok(http.identified_by(ClientCertificate {
            id,
            tasks: Arc::clone(tasks),
        }))
    }

    fn provider(&self, issuer: &str) -> Result<ProviderOptions, Misconfigured> {
        Ok(ProviderOptions {
            has_document: !self.using_pseudo_issuer,
            more_issuers: self.issuers_allowed.clone(),
            endpoints: Endpoints {
                authorization: self.authorization_endpoint.clone(),
                token: self.token_endpoint.clone(),
                introspection: self.introspection_endpoint.clone(),
                user_info: self.userinfo_endpoint.clone(),
                revocation: self.revocation_endpoint.clone(),
                end_session: self.end_session_endpoint.clone(),
            },
            certificate_endpoints: Endpoints {
                token: self.mtls_token_endpoint.clone(),
                introspection: self.mtls_introspection_endpoint.clone(),
                revocation: self.mtls_revocation_endpoint.clone(),
                ..Endpoints::default()
            },
            key_urls: self.extra_jwks_uris.clone(),
            token_arguments: arguments(
                &self.token_post_args_names,
                &self.token_post_args_values,
                "token_post_args_values",
            )?,
            keeps_connections: self.keepalive,
            http_version: match self.http_version {
                Some(version) if version < 1.1 => Version::HTTP_10,
                _ => Version::HTTP_11,
            },
            lifetime: Duration::from_secs(self.cache_ttl.0),
            interval: Duration::from_secs(self.rediscovery_lifetime.0),
            ..ProviderOptions::new(issuer)
        })
    }

    fn audience_rules(&self) -> AudienceRules {
        // `audience_required` is checked with the other required claims, and so also for sessions and grants.
        let recipients = if self.verify_audience == Some(false) || !self.audience_required.is_empty() {
            Recipients::Any
        } else {
            Recipients::Clients(self.client_id.clone())
        };
        AudienceRules {
            trusts_user_info: chooses_user_info(&self.auth_methods),
            ..AudienceRules::new(recipients, "audience_required")
        }
    }

    fn possession(&self) -> PossessionOptions {
        let need = |name: Option<&str>| match name {
            Some("strict") => ProofRequirement::Always,
            Some("optional") => ProofRequirement::IfBound,
            _ => ProofRequirement::Never,
        };
        PossessionOptions {
            certificate: need(self.proof_of_possession_mtls.as_deref()),
            key: need(self.proof_of_possession_dpop.as_deref()),
            proof_max_s: self.dpop_proof_lifetime.0,
            needs_nonce: self.dpop_use_nonce,
        }
    }

    fn proxies(&self) -> Result<Proxies, Misconfigured> {
        let proxy = |field: &'static str, url: Option<&str>| {
            let proxy = url.map(|url| HttpProxy::parse(url).ok_or_else(|| wrong(field, "not an HTTP proxy")));
            proxy.transpose()
        };
        Ok(Proxies {
            http: proxy("http_proxy", self.http_proxy.as_deref())?,
            https: proxy("https_proxy", self.https_proxy.as_deref())?,
        })
    }

    fn places(&self) -> CredentialPlaces {
        let bearer = self.bearer_token_param_type.clone();
        let cookie = self
            .bearer_token_cookie_name
            .as_deref()
            .filter(|_| bearer.iter().any(|place| place == "cookie"));
        CredentialPlaces {
            bearer: Places::from(bearer),
            bearer_cookies: cookie.into_iter().map(str::to_owned).collect(),
            bearer_arguments: vec![ACCESS_TOKEN.to_owned()],
            refuses_several: false,
            bearer_headers: vec![AUTHORIZATION],
            accepts_dpop: self.possession().key != ProofRequirement::Never,
            token_headers: ["access-token", "x-access-token"]
                .map(HeaderName::from_static)
                .to_vec(),
            refresh: self.refresh_token_param_type,
            password: self.password_param_type,
            client_credentials: self.client_credentials_param_type,
        }
    }

    fn subject(&self) -> Result<SubjectRules, Misconfigured> {
        let mut requirements = Vec::new();
        let mut require = |any_of: &[String], claim: &[String]| {
            if !any_of.is_empty() {
                let (claim, any_of) = (claim.to_vec(), any_of.to_vec());
                requirements.push(Requirement::Words { claim, any_of });
            }
        };
        require(&self.audience_required, &self.audience_claim);
        require(&self.scopes_required, &self.scopes_claim);
        require(&self.groups_required, &self.groups_claim);
        require(&self.roles_required, &self.roles_claim);
        require(&self.domains, &["hd".to_owned()]);
        requirements.push(Requirement::Without(self.claims_forbidden.clone()));
        Ok(SubjectRules {
            plugin: "openid-connect",
            requirements,
            consumer: ConsumerRules {
                claim: path(&self.consumer_claim),
                name: None,
                by: self.consumer_by.clone(),
                is_optional: self.consumer_optional,
            },
            credential_claim: self.credential_claim.clone(),
            groups_claim: path(&self.authenticated_groups_claim),
            consumer_groups_claim: self.consumer_groups_claim.clone(),
            needs_consumer_group: !self.consumer_groups_claim.is_empty() && !self.consumer_groups_optional,
            request_headers: self.request_headers()?,
            response_headers: self.response_headers()?,
        })
    }

    fn request_headers(&self) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
        let (claims, names) = (&self.upstream_headers_claims, &self.upstream_headers_names);
        let mut headers = claim_headers(claims, names, "upstream_headers_names")?;
        let mut add = |field, text, source| add_token_header(&mut headers, field, text, source);
        let name = self.upstream_access_token_header.as_deref();
        add("upstream_access_token_header", name, HeaderSource::AccessToken)?;
        let name = self.upstream_id_token_header.as_deref();
        add("upstream_id_token_header", name, HeaderSource::IdToken)?;
        let name = self.upstream_refresh_token_header.as_deref();
        add("upstream_refresh_token_header", name, HeaderSource::RefreshToken)?;
        let name = self.upstream_user_info_header.as_deref();
        add("upstream_user_info_header", name, HeaderSource::UserInfo)?;
        let name = self.upstream_introspection_header.as_deref();
        add("upstream_introspection_header", name, HeaderSource::AccessClaims)?;
        Ok(headers)
    }

    fn response_headers(&self) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
        let (claims, names) = (&self.downstream_headers_claims, &self.downstream_headers_names);
        let mut headers = claim_headers(claims, names, "downstream_headers_names")?;
        let mut add = |field, text, source| add_token_header(&mut headers, field, text, source);
        let name = self.downstream_access_token_header.as_deref();
        add("downstream_access_token_header", name, HeaderSource::AccessToken)?;
        let name = self.downstream_id_token_header.as_deref();
        add("downstream_id_token_header", name, HeaderSource::IdToken)?;
        Ok(headers)
    }

    fn session(&self) -> SessionOptions {
        SessionOptions {
            cookie: CookieOptions {
                path: self.session_cookie_path.as_deref().unwrap_or("/").to_owned(),
                domain: self.session_cookie_domain.clone(),
                http_only: self.session_cookie_http_only,
                secure: self.session_cookie_secure,
                same_site: match self.session_cookie_same_site.as_deref() {
                    Some("Strict") => SameSite::Strict,
                    Some("None") => SameSite::None,
                    _ => SameSite::Lax,
                },
                ..CookieOptions::new(self.session_cookie_name.as_deref().unwrap_or("session"))
            },
            idle_max_s: self.session_idling_timeout.0,
            rolling_max_s: self.session_rolling_timeout.0,
            absolute_max_s: self.session_absolute_timeout.0,
            expiry: if self.refresh_tokens {
                TokenExpiry::Renews
            } else {
                TokenExpiry::Ends
            },
        }
    }

    fn login(&self) -> Result<LoginOptions, Misconfigured> {
        let mut arguments = arguments(
            &self.authorization_query_args_names,
            &self.authorization_query_args_values,
            "authorization_query_args_values",
        )?;
        let audience = &self.audience;
        if !audience.is_empty() {
            arguments.push(("audience".to_owned(), audience.join(" ")));
        }
        let page = self.login_redirect_uri.first().cloned();
        let result = match (self.login_action.as_deref(), page) {
            (Some("response"), _) => LoginResult::Tokens,
            (Some("redirect"), Some(url)) => LoginResult::Redirect(url),
            (Some("redirect"), None) => return Err(wrong("login_redirect_uri", "missing")),
            _ => LoginResult::Page,
        };
        let cookie = self.authorization_cookie_name.as_deref();
        let usual = LoginOptions::new(cookie.unwrap_or("authorization"));
        Ok(LoginOptions {
            // Kong: 0 means no limit. In troop a login always has a time limit, so 0 selects the default.
            time_max: match self.authorization_rolling_timeout.0 {
                0 => usual.time_max,
                seconds => Duration::from_secs(seconds),
            },
            max_age_s: self.max_age.map(|max_age| max_age as u64),
            uses_pkce: self.require_proof_key_for_code_exchange != Some(false),
            by_form: self.response_mode.as_deref() == Some("form_post"),
            arguments,
            result,
            ..usual
        })
    }

    fn logout(&self) -> Option<LogoutOptions> {
        let options = LogoutOptions {
            path: self.logout_uri_suffix.clone().map(LogoutPath::Suffix),
            query_argument: self.logout_query_arg.clone(),
            form_argument: self.logout_post_arg.clone(),
            methods: self.logout_methods.clone(),
            revokes: self.logout_revoke,
            redirect_uri: self.logout_redirect_uri.first().cloned(),
            sends_hint: true,
            skips_provider: false,
        };
        let is_used =
            options.path.is_some() || options.query_argument.is_some() || options.form_argument.is_some();
        is_used.then_some(options)
    }

    fn refusals(&self, issuer: &str) -> Result<RefusalOptions, Misconfigured> {
        let realm = issuer
            .parse::<Uri>()
            .ok()
            .and_then(|url| Some(url.host()?.to_owned()));
        let response = |status, message: &str, pages: &[String], field| {
            ErrorResponse::new(status, message).or_redirect(pages.first().map(String::as_str), field)
        };
        let unauthorized = self.unauthorized_error_message.as_deref();
        let forbidden = self.forbidden_error_message.as_deref();
        Ok(RefusalOptions {
            unauthorized: response(
                401,
                unauthorized.unwrap_or("Unauthorized"),
                &self.unauthorized_redirect_uri,
                "unauthorized_redirect_uri",
            )?,
            forbidden: response(
                403,
                forbidden.unwrap_or("Forbidden"),
                &self.forbidden_redirect_uri,
                "forbidden_redirect_uri",
            )?,
            failed: response(
                500,
                "An unexpected error occurred",
                &self.unexpected_redirect_uri,
                "unexpected_redirect_uri",
            )?,
            shows_reason: self.display_errors,
            shows_code: self.expose_error_code,
            ..RefusalOptions::new(realm.as_deref().unwrap_or("kong"))
        })
    }
}
