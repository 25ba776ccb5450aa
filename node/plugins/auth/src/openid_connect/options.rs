//! From the fields of `openid-connect` to the options of the engine.

use super::clients;
use crate::openid::{
    claims::{ClaimPath, Requirement},
    config::{claim_headers, header, http_client, places},
    cookies::{CookieOptions, SameSite},
    login::{LoginOptions, LoginResult},
    logout::{LogoutOptions, LogoutPath},
    options::{Methods, Options, UserInfoUse},
    own_keys::OwnKeys,
    possession::{Need, PossessionOptions},
    presented::{ACCESS_TOKEN, CredentialPlaces},
    provider::{Endpoints, ProviderOptions},
    refusal::{Answer, RefusalOptions},
    session::{SessionOptions, TokenExpiry},
    signature::{TimeRules, TokenRules},
    subject::{ConsumerField, ConsumerRules, HeaderSource, SubjectRules},
};
use http::{HeaderName, Uri, Version, header::AUTHORIZATION};
use regex::RegexSet;
use std::{sync::Arc, time::Duration};
use troop_client::{HttpClient, HttpProxy, Proxies};
use troop_jose::PUBLIC_KEY_ALGORITHMS;
use troop_plugin_api::{BackgroundTasks, Misconfigured};
use troop_plugins_shared::{
    client_certificate::ClientCertificate,
    config::{Config, wrong},
};
use troop_schema::Record;

pub(super) fn read(
    record: &Record,
    client_keys: &Arc<OwnKeys>,
    tasks: &Arc<dyn BackgroundTasks>,
) -> Result<(Options, HttpClient), Misconfigured> {
    let reader = Reader(Config(record));
    let config = &reader.0;
    let issuer = config.text("issuer").ok_or_else(|| wrong("issuer", "missing"))?;
    let mut clients = clients::read(config, client_keys)?;
    let methods = methods(&reader.list("auth_methods")?, &reader, !clients.is_empty())?;
    let subject = reader.subject()?;
    if methods.bearer && reader.list("audience_required")?.is_empty() {
        tracing::warn!(
            issuer,
            "openid-connect accepts tokens for any service; set audience_required"
        );
    }
    let is_verified = config.flag("ssl_verify")?;
    let http = reader.http(is_verified, tasks)?;
    if is_verified && !config.flag("tls_client_auth_ssl_verify")? {
        let unverified = Arc::new(reader.http(false, tasks)?);
        for client in &mut clients {
            client.certificate_http = Some(Arc::clone(&unverified));
        }
    }
    let options = Options {
        providers: vec![reader.provider(issuer)?],
        clients,
        client_argument: config.text("client_arg").map(str::to_owned),
        methods,
        places: reader.places()?,
        token_rules: TokenRules {
            algorithms: PUBLIC_KEY_ALGORITHMS.map(str::to_owned).to_vec(),
            allows_secrets: config.flag("enable_hs_signatures")?,
            verifies_signature: config.flag("verify_signature")?,
            times: if config.flag("verify_claims")? {
                TimeRules::default()
            } else {
                TimeRules::NONE
            },
            leeway_s: reader.seconds("leeway"),
            ..TokenRules::default()
        },
        audiences: None,
        accepts_id_tokens: false,
        possession: reader.possession()?,
        checks_active: config.flag("introspection_check_active")?,
        user_info: UserInfoUse::required_if(
            config.flag("search_user_info")? || config.text("upstream_user_info_header").is_some(),
        ),
        scopes: reader.list("scopes")?,
        subject,
        session: reader.session()?,
        login: reader.login()?,
        logout: reader.logout()?,
        refusals: reader.refusals(issuer)?,
        anonymous: config.text("anonymous").map(str::to_owned),
        on_preflight: config.flag("run_on_preflight")?,
        hides_credentials: config.flag("hide_credentials")?,
        skips_authenticated: false,
        open_paths: RegexSet::empty(),
        cache_lifetime: Duration::from_secs(reader.seconds("cache_ttl")),
    };
    Ok((options, http))
}

/// Everything but signed tokens and those of `oauth2` needs a client at the provider.
fn methods(names: &[String], reader: &Reader<'_>, has_client: bool) -> Result<Methods, Misconfigured> {
    let has = |name: &str| names.iter().any(|own| own == name);
    Ok(Methods {
        session: has("session") && has_client,
        bearer: has("bearer"),
        introspection: has("introspection") && has_client,
        introspects_signed: reader.0.flag("introspect_jwt_tokens")? && has_client,
        user_info: has("userinfo") && has_client,
        oauth2: has("kong_oauth2"),
        refresh_token: has("refresh_token") && has_client,
        password: has("password") && has_client,
        client_credentials: has("client_credentials") && has_client,
        login: has("authorization_code") && has_client,
    })
}

struct Reader<'a>(Config<'a>);

impl Reader<'_> {
    fn list(&self, field: &'static str) -> Result<Vec<String>, Misconfigured> {
        Ok(self.0.optional_strings(field)?.unwrap_or_default())
    }

    fn path(&self, field: &'static str) -> Result<Option<ClaimPath>, Misconfigured> {
        Ok(Some(self.list(field)?).filter(|path| !path.is_empty()))
    }

    fn first(&self, field: &'static str) -> Result<Option<String>, Misconfigured> {
        Ok(self.list(field)?.into_iter().next())
    }

    /// Arguments whose names are in one field and whose values are in another.
    fn arguments(
        &self,
        names: &'static str,
        values: &'static str,
    ) -> Result<Vec<(String, String)>, Misconfigured> {
        let (names, texts) = (self.list(names)?, self.list(values)?);
        if names.len() != texts.len() {
            return Err(wrong(values, "there must be one value for each name"));
        }
        Ok(names.into_iter().zip(texts).collect())
    }

    /// The schema allows no negative numbers.
    fn seconds(&self, field: &str) -> u64 {
        self.0.number(field).unwrap_or_default() as u64
    }

    fn http(&self, is_verified: bool, tasks: &Arc<dyn BackgroundTasks>) -> Result<HttpClient, Misconfigured> {
        let timeout = self.0.milliseconds("timeout", 10_000.0)?;
        let authorities = self.0.text("ssl_trusted_certificate");
        let http = http_client(authorities, is_verified, timeout, "ssl_trusted_certificate")?;
        let http = http.through(self.proxies()?);
        let Some(id) = self.0.text("tls_client_auth_cert_id") else {
            return Ok(http);
        };
        Ok(http.identified_by(ClientCertificate {
            id: id
                .parse()
                .map_err(|_| wrong("tls_client_auth_cert_id", "not an id"))?,
            tasks: Arc::clone(tasks),
        }))
    }

    fn provider(&self, issuer: &str) -> Result<ProviderOptions, Misconfigured> {
        let url = |field: &str| self.0.text(field).map(str::to_owned);
        Ok(ProviderOptions {
            issuer: issuer.to_owned(),
            document_url: None,
            has_document: !self.0.flag("using_pseudo_issuer")?,
            names_itself: false,
            more_issuers: self.list("issuers_allowed")?,
            endpoints: Endpoints {
                authorization: url("authorization_endpoint"),
                token: url("token_endpoint"),
                introspection: url("introspection_endpoint"),
                user_info: url("userinfo_endpoint"),
                revocation: url("revocation_endpoint"),
                end_session: url("end_session_endpoint"),
            },
            certificate_endpoints: Endpoints {
                token: url("mtls_token_endpoint"),
                introspection: url("mtls_introspection_endpoint"),
                revocation: url("mtls_revocation_endpoint"),
                ..Endpoints::default()
            },
            key_urls: self.list("extra_jwks_uris")?,
            token_arguments: self.arguments("token_post_args_names", "token_post_args_values")?,
            keeps_connections: self.0.flag("keepalive")?,
            http_version: match self.0.number("http_version") {
                Some(version) if version < 1.1 => Version::HTTP_10,
                _ => Version::HTTP_11,
            },
            lifetime: Duration::from_secs(self.seconds("cache_ttl")),
            interval: Duration::from_secs(self.seconds("rediscovery_lifetime")),
        })
    }

    fn possession(&self) -> Result<PossessionOptions, Misconfigured> {
        let need = |field: &str| match self.0.text(field) {
            Some("strict") => Need::Always,
            Some("optional") => Need::IfBound,
            _ => Need::Never,
        };
        Ok(PossessionOptions {
            certificate: need("proof_of_possession_mtls"),
            key: need("proof_of_possession_dpop"),
            proof_max_s: self.seconds("dpop_proof_lifetime"),
            needs_nonce: self.0.flag("dpop_use_nonce")?,
        })
    }

    fn proxies(&self) -> Result<Proxies, Misconfigured> {
        let proxy = |field: &'static str| {
            let proxy = self
                .0
                .text(field)
                .map(|url| HttpProxy::parse(url).ok_or_else(|| wrong(field, "not an HTTP proxy")));
            proxy.transpose()
        };
        Ok(Proxies {
            http: proxy("http_proxy")?,
            https: proxy("https_proxy")?,
        })
    }

    fn places(&self) -> Result<CredentialPlaces, Misconfigured> {
        let bearer = self.list("bearer_token_param_type")?;
        let cookie = self
            .0
            .text("bearer_token_cookie_name")
            .filter(|_| bearer.iter().any(|place| place == "cookie"));
        Ok(CredentialPlaces {
            bearer: places(&bearer),
            bearer_cookies: cookie.into_iter().map(str::to_owned).collect(),
            bearer_arguments: vec![ACCESS_TOKEN.to_owned()],
            refuses_several: false,
            bearer_headers: vec![AUTHORIZATION],
            accepts_dpop: self.possession()?.key != Need::Never,
            token_headers: ["access-token", "x-access-token"]
                .map(HeaderName::from_static)
                .to_vec(),
            refresh: places(&self.list("refresh_token_param_type")?),
            password: places(&self.list("password_param_type")?),
            client_credentials: places(&self.list("client_credentials_param_type")?),
        })
    }

    fn subject(&self) -> Result<SubjectRules, Misconfigured> {
        let mut requirements = Vec::new();
        for (required, claim) in [
            ("audience_required", "audience_claim"),
            ("scopes_required", "scopes_claim"),
            ("groups_required", "groups_claim"),
            ("roles_required", "roles_claim"),
        ] {
            let any_of = self.list(required)?;
            if !any_of.is_empty() {
                let claim = self.list(claim)?;
                requirements.push(Requirement::Words { claim, any_of });
            }
        }
        let domains = self.list("domains")?;
        if !domains.is_empty() {
            requirements.push(Requirement::Words {
                claim: vec!["hd".to_owned()],
                any_of: domains,
            });
        }
        requirements.push(Requirement::Without(self.list("claims_forbidden")?));
        let by = self.list("consumer_by")?;
        let by = by.iter().map(|field| match field.as_str() {
            "id" => ConsumerField::Id,
            "username" => ConsumerField::Username,
            _ => ConsumerField::CustomId,
        });
        Ok(SubjectRules {
            requirements,
            consumer: ConsumerRules {
                claim: self.path("consumer_claim")?,
                name: None,
                by: by.collect(),
                is_optional: self.0.flag("consumer_optional")?,
            },
            credential_claim: self.list("credential_claim")?,
            groups_claim: self.path("authenticated_groups_claim")?,
            request_headers: self.request_headers()?,
            response_headers: self.response_headers()?,
        })
    }

    fn request_headers(&self) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
        let claims = self.list("upstream_headers_claims")?;
        let names = self.list("upstream_headers_names")?;
        let mut headers = claim_headers(&claims, &names, "upstream_headers_names")?;
        headers.extend(self.token_header("upstream_access_token_header", HeaderSource::AccessToken)?);
        headers.extend(self.token_header("upstream_id_token_header", HeaderSource::IdToken)?);
        headers.extend(self.token_header("upstream_refresh_token_header", HeaderSource::RefreshToken)?);
        headers.extend(self.token_header("upstream_user_info_header", HeaderSource::UserInfo)?);
        headers.extend(self.token_header("upstream_introspection_header", HeaderSource::AccessClaims)?);
        Ok(headers)
    }

    fn response_headers(&self) -> Result<Vec<(HeaderName, HeaderSource)>, Misconfigured> {
        let claims = self.list("downstream_headers_claims")?;
        let names = self.list("downstream_headers_names")?;
        let mut headers = claim_headers(&claims, &names, "downstream_headers_names")?;
        headers.extend(self.token_header("downstream_access_token_header", HeaderSource::AccessToken)?);
        headers.extend(self.token_header("downstream_id_token_header", HeaderSource::IdToken)?);
        Ok(headers)
    }

    fn token_header(
        &self,
        field: &'static str,
        source: HeaderSource,
    ) -> Result<Option<(HeaderName, HeaderSource)>, Misconfigured> {
        let Some(text) = self.0.text(field) else {
            return Ok(None);
        };
        Ok(Some(match text.split_once(':') {
            Some((name, form))
                if form.eq_ignore_ascii_case("bearer") && source == HeaderSource::AccessToken =>
            {
                (header(name, field)?, HeaderSource::Bearer)
            }
            Some(_) => return Err(wrong(field, "unknown form of the token")),
            None => (header(text, field)?, source),
        }))
    }

    fn session(&self) -> Result<SessionOptions, Misconfigured> {
        let config = &self.0;
        Ok(SessionOptions {
            cookie: CookieOptions {
                path: config.text("session_cookie_path").unwrap_or("/").to_owned(),
                domain: config.text("session_cookie_domain").map(str::to_owned),
                http_only: config.flag("session_cookie_http_only")?,
                secure: config
                    .0
                    .get("session_cookie_secure")
                    .and_then(serde_json::Value::as_bool),
                same_site: match config.text("session_cookie_same_site") {
                    Some("Strict") => SameSite::Strict,
                    Some("None") => SameSite::None,
                    _ => SameSite::Lax,
                },
                ..CookieOptions::new(config.text("session_cookie_name").unwrap_or("session"))
            },
            idle_max_s: self.seconds("session_idling_timeout"),
            rolling_max_s: self.seconds("session_rolling_timeout"),
            absolute_max_s: self.seconds("session_absolute_timeout"),
            expiry: if config.flag("refresh_tokens")? {
                TokenExpiry::Renews
            } else {
                TokenExpiry::Ends
            },
        })
    }

    fn login(&self) -> Result<LoginOptions, Misconfigured> {
        let mut arguments = self.arguments(
            "authorization_query_args_names",
            "authorization_query_args_values",
        )?;
        let audience = self.list("audience")?;
        if !audience.is_empty() {
            arguments.push(("audience".to_owned(), audience.join(" ")));
        }
        let page = self.first("login_redirect_uri")?;
        let result = match (self.0.text("login_action"), page) {
            (Some("response"), _) => LoginResult::Tokens,
            (Some("redirect"), Some(url)) => LoginResult::Redirect(url),
            (Some("redirect"), None) => return Err(wrong("login_redirect_uri", "missing")),
            _ => LoginResult::Page,
        };
        let cookie = self.0.text("authorization_cookie_name");
        let usual = LoginOptions::new(cookie.unwrap_or("authorization"));
        Ok(LoginOptions {
            // Kong: 0 stands for no limit. Here a login always has one.
            time_max: match self.seconds("authorization_rolling_timeout") {
                0 => usual.time_max,
                seconds => Duration::from_secs(seconds),
            },
            max_age_s: self.0.number("max_age").map(|max_age| max_age as u64),
            uses_pkce: self.0.get("require_proof_key_for_code_exchange") != Some(&false.into()),
            by_form: self.0.text("response_mode") == Some("form_post"),
            arguments,
            result,
            ..usual
        })
    }

    fn logout(&self) -> Result<Option<LogoutOptions>, Misconfigured> {
        let text = |field: &str| self.0.text(field).map(str::to_owned);
        let options = LogoutOptions {
            path: text("logout_uri_suffix").map(LogoutPath::Suffix),
            query_argument: text("logout_query_arg"),
            form_argument: text("logout_post_arg"),
            methods: self.list("logout_methods")?,
            revokes: self.0.flag("logout_revoke")?,
            redirect_uri: self.first("logout_redirect_uri")?,
            sends_hint: true,
            skips_provider: false,
        };
        let is_used =
            options.path.is_some() || options.query_argument.is_some() || options.form_argument.is_some();
        Ok(is_used.then_some(options))
    }

    fn refusals(&self, issuer: &str) -> Result<RefusalOptions, Misconfigured> {
        let realm = issuer
            .parse::<Uri>()
            .ok()
            .and_then(|url| Some(url.host()?.to_owned()));
        let answer = |status, message: &str, field| -> Result<Answer, Misconfigured> {
            Answer::new(status, message).or_redirect(self.first(field)?.as_deref(), field)
        };
        let message = |field: &str, usual| self.0.text(field).unwrap_or(usual).to_owned();
        let unauthorized = message("unauthorized_error_message", "Unauthorized");
        let forbidden = message("forbidden_error_message", "Forbidden");
        let failed = "An unexpected error occurred";
        Ok(RefusalOptions {
            unauthorized: answer(401, &unauthorized, "unauthorized_redirect_uri")?,
            forbidden: answer(403, &forbidden, "forbidden_redirect_uri")?,
            failed: answer(500, failed, "unexpected_redirect_uri")?,
            shows_reason: self.0.flag("display_errors")?,
            shows_code: self.0.flag("expose_error_code")?,
            ..RefusalOptions::new(realm.as_deref().unwrap_or("kong"))
        })
    }
}
