//! Checks the password of a request. Slow hashes are checked on blocking threads. Correct passwords are cached, so a
//! flood of wrong passwords cannot delay users who have already authenticated. If no thread becomes free in time, the
//! client gets a 503.

use super::users::{User, Users};
use crate::{
    authentication::{AuthError, finish, is_satisfied},
    credential_check::{challenge, missing_or_invalid},
    hidden_credentials,
    users::admit_user,
};
use base64::Engine as _;
use http::{
    HeaderName, HeaderValue,
    header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE},
};
use serde::Deserialize;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use troop_plugin_api::{
    AccessResult, Action, CONSUMER_HEADERS, Exchange, Handler, Misconfigured, Phases, PluginError, Reason,
    Refused, Reply,
};
use troop_plugins_shared::{base64_engines::BASE64, config::wrong, secret_cache::SecretCache, stop::refuse};
use troop_stdx::clock::now_s;

/// The time that SHA-crypt takes grows with the square of the password length. `htpasswd` does not accept longer
/// passwords either.
const PASSWORD_MAX_BYTES: usize = 256;

/// The number of threads that check slow hashes on the whole node. It bounds the CPU that clients without a valid
/// password can use.
const THREADS_MAX: usize = 2;

const THREAD_WAIT_MAX: Duration = Duration::from_secs(10);

/// How long a verified password stays cached. The only purpose of this limit is to bound how long its salted hash stays
/// in memory.
const VERIFIED_TTL_S: u64 = 3600;

static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

#[derive(Deserialize)]
pub(super) struct Config {
    htpasswd: String,
    realm: String,
    hide_credentials: bool,
    anonymous: Option<String>,
}

pub(super) struct FileCheck {
    users: Users,
    verified: Arc<SecretCache<()>>,
    /// Lets only one request per plugin instance wait for a hashing thread at a time, so that a flood on one route does
    /// not starve other routes.
    turn: Semaphore,
    challenge: HeaderValue,
    hide: bool,
    anonymous: Option<String>,
}

impl FileCheck {
    pub fn configure(config: Config, verified: &Arc<SecretCache<()>>) -> Result<Self, Misconfigured> {
        Ok(FileCheck {
            users: Users::parse(&config.htpasswd).map_err(|reason| wrong("htpasswd", &reason))?,
            verified: Arc::clone(verified),
            turn: Semaphore::new(1),
            challenge: challenge("Basic", Some(&config.realm), &[])?,
            hide: config.hide_credentials,
            anonymous: config.anonymous,
        })
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, PluginError> {
        let given = self.take(exchange);
        let mut outcome = Err(AuthError::refusal(
            Reply::error(401, "Unauthorized").with_header(WWW_AUTHENTICATE, self.challenge.clone()),
            missing_or_invalid(exchange),
        ));
        if let Some((name, password)) = given
            && let Some(user) = self.users.get(&name)
        {
            match self.verify(user, password).await? {
                Some(true) => {
                    admit_user(exchange, "htpasswd-auth", &format!("htpasswd:{name}"), &name);
                    outcome = Ok(());
                }
                Some(false) => {}
                None => {
                    let reply = Reply::error(503, "The password could not be checked in time");
                    let reply = reply.with_header(RETRY_AFTER, HeaderValue::from_static("1"));
                    let reason =
                        Refused::because(Reason::Unavailable, "too many passwords are being checked");
                    return Ok(refuse(exchange, reply, reason));
                }
            }
        }
        finish(exchange, outcome, self.anonymous.as_deref()).await
    }

    /// Returns the user name and the password, and hides them from the service if that is configured.
    fn take(&self, exchange: &mut Exchange<'_>) -> Option<(String, Vec<u8>)> {
        let given = credentials(&hidden_credentials::header(exchange, AUTHORIZATION.as_str())?)?;
        if self.hide {
            hidden_credentials::hide_header(exchange, &AUTHORIZATION);
        }
        Some(given)
    }

    /// Returns whether the password is correct, or `None` if no hashing thread became free in time.
    async fn verify(&self, user: &Arc<User>, password: Vec<u8>) -> Result<Option<bool>, PluginError> {
        if !user.hash.is_slow() {
            return Ok(Some(user.hash.matches(&password)));
        }
        let key = self
            .verified
            .hash_bytes("password", [user.hash_text.as_bytes(), password.as_slice()]);
        if self.verified.get(key).is_some() {
            return Ok(Some(true));
        }
        let waiting = async { (self.turn.acquire().await, THREADS.acquire().await) };
        let Ok((_turn, thread)) = timeout(THREAD_WAIT_MAX, waiting).await else {
            return Ok(None);
        };
        // Check the cache again: a browser sends many requests at once, and an earlier request may have verified the
        // password during the wait.
        if self.verified.get(key).is_some() {
            return Ok(Some(true));
        }
        let user = Arc::clone(user);
        let checking = spawn_blocking(move || {
            let _thread = thread;
            user.hash.matches(&password)
        });
        let is_right = checking
            .await
            .map_err(|error| PluginError::caused_by("cannot check a password", error))?;
        if is_right {
            self.verified.put(key, (), now_s() + VERIFIED_TTL_S);
        }
        Ok(Some(is_right))
    }
}

/// Parses the user name and the password from the value of `Authorization`.
fn credentials(value: &[u8]) -> Option<(String, Vec<u8>)> {
    let (scheme, coded) = std::str::from_utf8(value).ok()?.trim().split_once(' ')?;
    let plain = BASE64
        .decode(coded.trim_start())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = plain.iter().position(|byte| *byte == b':')?;
    let name = String::from_utf8(plain[..colon].to_vec()).ok()?;
    let password = &plain[colon + 1..];
    (password.len() <= PASSWORD_MAX_BYTES).then(|| (name, password.to_vec()))
}

impl Handler for FileCheck {
    fn identity_headers(&self) -> &[HeaderName] {
        &CONSUMER_HEADERS
    }

    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if is_satisfied(exchange, self.anonymous.as_deref()) {
            // A browser with a session still sends its password.
            self.take(exchange);
            return AccessResult::CONTINUE;
        }
        AccessResult::later(self.run(exchange))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::htpasswd_auth::HtpasswdAuth;
    use serde_json::json;
    use troop_plugins_testing::{TestExchange, TestResult, configured};

    /// An htpasswd file with two lines for the user `u`. The first line has the password `p:w`.
    const FILE: &str = "# staff\r\nu:$apr1$saltsalt$UN3HtJNalTCBfQQQEMvxF/:Ursula\r\n\r\nu:{PLAIN}second\n";

    /// The Basic credentials of the user `u` with the password `p:w`.
    const GOOD: &str = "Basic dTpwOnc=";

    async fn run(handler: &dyn Handler, authorization: &'static str) -> TestResult {
        let exchange = TestExchange {
            target: "/",
            headers: vec![("authorization", authorization)],
            ..TestExchange::default()
        };
        exchange.run_waiting(handler).await
    }

    #[tokio::test]
    async fn a_byte_order_mark_is_no_part_of_a_name() {
        for file in ["\u{feff}u:{PLAIN}p", "\u{feff}# a\n\u{feff}u:{PLAIN}p"] {
            let handler = configured(&HtpasswdAuth::default(), json!({"htpasswd": file}));
            // These are the credentials `u:p`.
            let result = run(&*handler, "Basic dTpw").await;
            assert_eq!(result.edit("x-credential-identifier"), Some(Some("u")));
        }
    }

    #[tokio::test]
    async fn only_a_user_of_the_file_passes_and_only_with_the_password() {
        let config = json!({"htpasswd": FILE, "realm": "a \"b\"", "hide_credentials": true});
        let handler = configured(&HtpasswdAuth::default(), config);
        for _first_and_remembered in 0..2 {
            let result = run(&*handler, GOOD).await;
            assert_eq!(result.edit("x-credential-identifier"), Some(Some("u")));
            assert_eq!(result.edit("authorization"), Some(None));
        }
        // The first three values encode `u:second`, `x:p:w` and `u:`. The fourth uses another scheme.
        for refused in [
            "Basic dTpzZWNvbmQ=",
            "Basic eDpwOnc=",
            "Basic dTo=",
            "Bearer dTpwOnc=",
            "Basic",
        ] {
            let reply = run(&*handler, refused).await.action.unwrap().expect(refused);
            assert_eq!(reply.status, 401);
            assert_eq!(reply.headers[0].1, r#"Basic realm="a \"b\"""#);
        }
    }

    #[tokio::test]
    async fn a_remembered_password_does_not_outlive_its_change() {
        let plugin = HtpasswdAuth::default();
        let before = configured(&plugin, json!({"htpasswd": FILE}));
        assert_eq!(run(&*before, GOOD).await.refused(), None);
        let after = configured(&plugin, json!({"htpasswd": "u:$apr1$x$.61V/urwpq5/FHUkybitK1"}));
        assert_eq!(
            run(&*after, GOOD).await.refused(),
            Some((401, "Unauthorized".into()))
        );
    }

    #[test]
    fn an_error_names_the_line_and_quotes_nothing() {
        let error = Users::parse("a:{PLAIN}x\nb:hunter2").err().unwrap();
        assert!(
            error.starts_with("line 2") && !error.contains("hunter2"),
            "{error}"
        );
        assert_eq!(Users::parse("hunter2").err().unwrap(), "line 1 is not NAME:HASH");
    }
}
