//! Reads user name and password, and asks the directory.
//! There is no consumer; the service and the logs see the user name.

use super::{
    bind::{Directory, Encryption, LdapError, escape},
    result_cache::ResultCache,
};
use crate::authentication::{AuthError, admit_without_consumer, finish, is_satisfied};
use base64::Engine as _;
use http::{
    HeaderName, HeaderValue,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION, WWW_AUTHENTICATE},
};
use serde_json::json;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;
use troop_plugin_api::{
    AccessResult, Action, CONSUMER_HEADERS, Credential, Exchange, Handler, Misconfigured, Phases,
    PluginError, Reply,
};
use troop_plugins_shared::{
    base64_engines::BASE64,
    config::{Config, wrong},
};
use troop_schema::Record;
use uuid::Uuid;

pub(super) struct PasswordCheck {
    directory: Directory,
    results: Arc<ResultCache>,
    /// For how long an answer is used again.
    life: Duration,
    attribute: String,
    base_dn: String,
    scheme: String,
    challenge: HeaderValue,
    hide: bool,
    anonymous: Option<String>,
}

struct Credentials {
    username: String,
    password: String,
}

impl PasswordCheck {
    pub fn configure(config: &Record, results: &Arc<ResultCache>) -> Result<Self, Misconfigured> {
        let config = Config(config);
        let text = |field| config.text(field).ok_or_else(|| wrong(field, "missing"));
        let encryption = match (config.flag("ldaps")?, config.flag("start_tls")?) {
            (true, _) => Encryption::Ldaps,
            (false, true) => Encryption::StartTls,
            (false, false) => Encryption::None,
        };
        let scheme = config.text("header_type").unwrap_or("ldap");
        // Kong: only its own scheme is in capitals.
        let shown = if scheme.eq_ignore_ascii_case("ldap") {
            "LDAP"
        } else {
            scheme
        };
        let challenge = match config.text("realm") {
            Some(realm) => format!("{shown} realm=\"{realm}\""),
            None => shown.to_owned(),
        };
        let life = config.number("cache_ttl").unwrap_or(60.0);
        Ok(PasswordCheck {
            directory: Directory {
                host: text("ldap_host")?.to_owned(),
                port: config.integer("ldap_port")?,
                encryption,
                verify: config.flag("verify_ldap_host")?,
                timeout: config.milliseconds("timeout", 10_000.0)?,
                keepalive: config.milliseconds("keepalive", 60_000.0)?,
                idle: Mutex::default(),
            },
            results: Arc::clone(results),
            life: Duration::try_from_secs_f64(life.max(0.0))
                .map_err(|_| wrong("cache_ttl", "out of range"))?,
            attribute: text("attribute")?.to_owned(),
            base_dn: text("base_dn")?.to_owned(),
            scheme: scheme.to_owned(),
            challenge: HeaderValue::try_from(challenge)
                .map_err(|_| wrong("realm", "not a valid header value"))?,
            hide: config.flag("hide_credentials")?,
            anonymous: config.text("anonymous").map(str::to_owned),
        })
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let outcome = self.authenticate(exchange).await;
        finish(exchange, outcome, self.anonymous.as_deref()).await
    }

    /// Kong: `Proxy-Authorization` counts first.
    async fn authenticate(&self, exchange: &mut Exchange<'_>) -> Result<(), AuthError> {
        for name in [PROXY_AUTHORIZATION, AUTHORIZATION] {
            let Some(credentials) = self.read(exchange, &name) else {
                continue;
            };
            let is_valid = self.is_valid(&credentials).await;
            if is_valid.map_err(|error| PluginError::caused_by("cannot check a password", error))? {
                self.admit(exchange, &credentials.username);
                return Ok(());
            }
        }
        let reply = Reply::error(401, "Unauthorized");
        Err(reply.with_header(WWW_AUTHENTICATE, self.challenge.clone()).into())
    }

    fn read(&self, exchange: &Exchange<'_>, name: &HeaderName) -> Option<Credentials> {
        let value = exchange.request.header(name.as_str())?;
        let text = std::str::from_utf8(&value).ok()?.trim();
        let (scheme, coded) = text.split_once(char::is_whitespace)?;
        if !scheme.eq_ignore_ascii_case(&self.scheme) {
            return None;
        }
        let plain = String::from_utf8(BASE64.decode(coded.trim_start()).ok()?).ok()?;
        let (username, password) = plain.split_once(':')?;
        // RFC 4513 §5.1.2: servers accept every name without a password, as an anonymous user.
        let is_complete = !username.is_empty() && !password.is_empty();
        is_complete.then(|| Credentials {
            username: username.to_owned(),
            password: password.to_owned(),
        })
    }

    async fn is_valid(&self, credentials: &Credentials) -> Result<bool, LdapError> {
        let dn = format!(
            "{}={},{}",
            self.attribute,
            escape(&credentials.username),
            self.base_dn
        );
        let directory = &self.directory;
        let (host, port) = (directory.host.as_bytes(), directory.port.to_be_bytes());
        // An answer that came without a verified certificate must not count where one is required.
        let tls = [directory.encryption as u8, u8::from(directory.verify)];
        let password = &credentials.password;
        let question = [host, &port, &tls, dn.as_bytes(), password.as_bytes()];
        let asking = directory.accepts(&dn, password);
        // Includes the time in which this request waits for the answer to another one: if that fails, the next
        // one asks.
        let answer = timeout(directory.timeout, self.results.get(&question, self.life, asking));
        answer.await.map_err(|_| LdapError::Timeout(directory.timeout))?
    }

    fn admit(&self, exchange: &mut Exchange<'_>, username: &str) {
        if self.hide {
            exchange.request.remove_header(AUTHORIZATION);
            exchange.request.remove_header(PROXY_AUTHORIZATION);
        }
        let id = format!("ldap://{}/{}#{username}", self.directory.host, self.base_dn);
        let record = json!({ "username": username });
        let credential = Credential::new(
            Uuid::new_v5(&Uuid::NAMESPACE_URL, id.as_bytes()),
            Uuid::nil(),
            record.as_object().cloned().unwrap_or_default(),
        );
        let identifier = HeaderValue::from_bytes(username.as_bytes()).ok();
        admit_without_consumer(exchange, Arc::new(credential), identifier);
    }
}

impl Handler for PasswordCheck {
    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if is_satisfied(exchange, self.anonymous.as_deref()) {
            return AccessResult::CONTINUE;
        }
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests;
