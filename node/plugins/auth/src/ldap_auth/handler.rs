//! Reads the user name and password from the request, and checks them against the LDAP directory.
//! LDAP users are not consumers. The service and the logs see the user name.

use super::{
    bind::{Directory, Encryption, LdapError, escape},
    result_cache::ResultCache,
};
use crate::{
    authentication::AuthError,
    credential_check::{CredentialCheck, missing_or_invalid, name_and_password, refused},
    hidden_credentials::{self, hide_authorization, hide_header},
    users::admit_user,
};
use http::{
    HeaderName,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use serde::Deserialize;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;
use troop_client::Egress;
use troop_plugin_api::{AccessResult, Exchange, Misconfigured, PluginError};
use troop_plugins_shared::config::{Milliseconds, wrong};
use troop_telemetry::Attempts;

#[derive(Deserialize)]
pub(super) struct Config {
    ldap_host: String,
    ldap_port: u16,
    ldaps: bool,
    start_tls: bool,
    verify_ldap_host: bool,
    base_dn: String,
    attribute: String,
    cache_ttl: f64,
    timeout: Option<Milliseconds>,
    keepalive: Option<Milliseconds>,
    header_type: Option<String>,
    hide_credentials: bool,
}

pub(super) struct PasswordCheck {
    directory: Directory,
    attempts: Attempts,
    results: Arc<ResultCache>,
    /// How long a bind result is cached.
    ttl: Duration,
    scheme: String,
    config: Config,
}

impl CredentialCheck for PasswordCheck {
    fn scheme(&self) -> Option<&str> {
        // Kong: the default scheme is written in capitals as `LDAP`, and any other scheme is written as configured.
        let is_default = self.scheme.eq_ignore_ascii_case("ldap");
        Some(if is_default { "LDAP" } else { self.scheme.as_str() })
    }

    fn hide_unchecked<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if self.config.hide_credentials {
            hide_authorization(exchange, |value| self.read(value).is_some());
        }
        AccessResult::CONTINUE
    }

    /// Kong: `Proxy-Authorization` is tried before `Authorization`.
    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        for name in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let Some((username, password)) = self.take(exchange, &name) else {
                continue;
            };
            let is_valid = self.is_valid(&username, &password).await;
            if is_valid.map_err(|error| PluginError::caused_by("cannot check a password", error))? {
                self.admit(exchange, &username);
                return Ok(());
            }
        }
        Err(refused("Unauthorized", missing_or_invalid(exchange)))
    }
}

impl PasswordCheck {
    pub fn configure(config: Config, results: &Arc<ResultCache>) -> Result<Self, Misconfigured> {
        let encryption = match (config.ldaps, config.start_tls) {
            (true, _) => Encryption::Ldaps,
            (false, true) => Encryption::StartTls,
            (false, false) => Encryption::None,
        };
        let settings = (
            (
                &config.ldap_host,
                config.ldap_port,
                &config.base_dn,
                &config.attribute,
            ),
            (config.ldaps, config.start_tls, config.verify_ldap_host),
        );
        Ok(PasswordCheck {
            directory: Directory {
                host: config.ldap_host.clone(),
                port: config.ldap_port,
                egress: Egress::current(),
                encryption,
                verify: config.verify_ldap_host,
                timeout: Milliseconds::or(config.timeout, 10_000),
                keepalive: Milliseconds::or(config.keepalive, 60_000),
                idle: Mutex::default(),
            },
            attempts: Attempts::for_settings(
                settings,
                format!(
                    "the LDAP server at {}:{} fails",
                    config.ldap_host, config.ldap_port
                ),
            ),
            results: Arc::clone(results),
            ttl: Duration::try_from_secs_f64(config.cache_ttl.max(0.0))
                .map_err(|_| wrong("cache_ttl", "out of range"))?,
            scheme: config.header_type.as_deref().unwrap_or("ldap").to_owned(),
            config,
        })
    }

    fn take(&self, exchange: &mut Exchange<'_>, name: &HeaderName) -> Option<(String, String)> {
        let credentials = self.read(&hidden_credentials::header(exchange, name.as_str())?)?;
        if self.config.hide_credentials {
            hide_header(exchange, name);
        }
        Some(credentials)
    }

    fn read(&self, value: &[u8]) -> Option<(String, String)> {
        let text = std::str::from_utf8(value).ok()?.trim();
        let (scheme, coded) = text.split_once(char::is_whitespace)?;
        if !scheme.eq_ignore_ascii_case(&self.scheme) {
            return None;
        }
        // An empty password is refused, because servers accept any name without a password as an anonymous bind (RFC
        // 4513 §5.1.2).
        name_and_password(coded).filter(|(_, password)| !password.is_empty())
    }

    async fn is_valid(&self, username: &str, password: &str) -> Result<bool, LdapError> {
        let dn = format!(
            "{}={},{}",
            self.config.attribute,
            escape(username),
            self.config.base_dn
        );
        let directory = &self.directory;
        let (host, port) = (directory.host.as_bytes(), directory.port.to_be_bytes());
        // The TLS settings are part of the cache key, so that a result obtained without certificate verification is not
        // reused by an instance that requires it.
        let tls = [directory.encryption as u8, u8::from(directory.verify)];
        let key_parts = [host, &port, &tls, dn.as_bytes(), password.as_bytes()];
        let asking = self.attempts.watch(directory.accepts(&dn, password));
        // The timeout includes the time spent waiting for another request's bind with the same credentials. If that
        // bind fails, the next waiting request binds.
        let result = timeout(directory.timeout, self.results.get(&key_parts, self.ttl, asking));
        let result = result.await.map_err(|_| LdapError::Timeout(directory.timeout));
        result.inspect_err(|error| self.attempts.failed(error))?
    }

    fn admit(&self, exchange: &mut Exchange<'_>, username: &str) {
        let id = format!(
            "ldap://{}/{}#{username}",
            self.directory.host, self.config.base_dn
        );
        admit_user(exchange, "ldap-auth", &id, username);
    }
}

#[cfg(test)]
mod tests;
