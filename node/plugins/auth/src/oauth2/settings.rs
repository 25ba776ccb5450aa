//! The configuration of one instance.

use http::HeaderName;
use troop_plugin_api::{Misconfigured, Setup};
use troop_plugins_shared::config::{Config, wrong};
use uuid::Uuid;

/// It has no `Debug`, because of the provision key.
pub(super) struct Settings {
    /// The instance, to which codes belong.
    pub id: Uuid,
    pub scopes: Option<Vec<String>>,
    pub needs_scope: bool,
    pub provision_key: String,
    /// Zero for no end.
    pub expires_in_s: u64,
    /// Zero for no end.
    pub refresh_ttl_s: u64,
    pub reuses_refresh_token: bool,
    pub authorization_code: bool,
    pub implicit: bool,
    pub client_credentials: bool,
    pub password: bool,
    pub accepts_forwarded_https: bool,
    pub is_global: bool,
    pub header: HeaderName,
    pub pkce: PkcePolicy,
    pub hide: bool,
    pub anonymous: Option<String>,
    pub realm: Option<String>,
}

/// Which applications must prove that they asked for the code that they send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PkcePolicy {
    None,
    Public,
    All,
}

impl Settings {
    pub fn configure(setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let config = Config(setup.config);
        let header = config.text("auth_header_name").unwrap_or("authorization");
        // The casts saturate.
        let seconds = |field: &str| config.number(field).unwrap_or(0.0) as u64;
        let key = config
            .text("provision_key")
            .ok_or_else(|| wrong("provision_key", "missing"))?;
        Ok(Settings {
            id: setup.id,
            scopes: config.optional_strings("scopes")?,
            needs_scope: config.flag("mandatory_scope")?,
            provision_key: key.to_owned(),
            expires_in_s: seconds("token_expiration"),
            refresh_ttl_s: seconds("refresh_token_ttl"),
            reuses_refresh_token: config.flag("reuse_refresh_token")?,
            authorization_code: config.flag("enable_authorization_code")?,
            implicit: config.flag("enable_implicit_grant")?,
            client_credentials: config.flag("enable_client_credentials")?,
            password: config.flag("enable_password_grant")?,
            accepts_forwarded_https: config.flag("accept_http_if_already_terminated")?,
            is_global: config.flag("global_credentials")?,
            header: HeaderName::try_from(header)
                .map_err(|_| wrong("auth_header_name", "not a header name"))?,
            pkce: match config.text("pkce") {
                Some("none") => PkcePolicy::None,
                Some("strict") => PkcePolicy::All,
                _ => PkcePolicy::Public,
            },
            hide: config.flag("hide_credentials")?,
            anonymous: config.text("anonymous").map(str::to_owned),
            realm: config.text("realm").map(str::to_owned),
        })
    }
}
