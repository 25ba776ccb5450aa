//! A login in progress: what the browser keeps in an encrypted cookie until it comes back from the provider.
//! State, nonce and PKCE verifier have 256 random bits each and are used once.

use super::{
    client_authentication::random_text,
    cookies::{CookieOptions, SameSite, is_first_part},
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use troop_plugin_api::Request;
use troop_stdx::clock::now_s;
use troop_web::query::written;

/// Characters of the state that are part of the cookie's name, so that each tab has its own login.
const NAME_CHARACTERS: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct LoginOptions {
    /// The cookies of logins begin with its name.
    pub cookie: CookieOptions,
    /// Time for a login at the provider.
    pub time_max: Duration,
    /// Whether the provider sends the browser back with a `POST` request instead of a query.
    pub by_form: bool,
    /// Whether the code is bound to the login (RFC 7636). The nonce does the same for the ID token.
    pub uses_pkce: bool,
    /// The longest time since the user entered a password, in seconds.
    pub max_age_s: Option<u64>,
    /// Further arguments of the login page.
    pub arguments: Vec<(String, String)>,
    /// What a browser gets after the login.
    pub result: LoginResult,
    /// A path for the provider to send the browser back to, if the client has no such URL.
    pub callback_path: Option<CallbackPath>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LoginResult {
    /// The page that it asked for.
    Page,
    /// This page.
    Redirect(String),
    /// The tokens.
    Tokens,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallbackPath {
    Fixed(String),
    /// That of the request, with a slash at its end toggled.
    Toggled,
}

impl CallbackPath {
    pub fn of(&self, path: &str) -> String {
        match self {
            CallbackPath::Fixed(fixed) => fixed.clone(),
            CallbackPath::Toggled if path == "/" => "/cb".to_owned(),
            CallbackPath::Toggled => match path.strip_suffix('/') {
                Some(shorter) => shorter.to_owned(),
                None => format!("{path}/"),
            },
        }
    }
}

/// It has no `Debug`, because of the secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingLogin {
    #[serde(rename = "s")]
    pub state: String,
    #[serde(rename = "n")]
    pub nonce: String,
    #[serde(rename = "v")]
    pub verifier: String,
    /// Path and query that the browser asked for.
    #[serde(rename = "t")]
    pub target: String,
    #[serde(rename = "r")]
    pub redirect_uri: String,
    #[serde(rename = "c")]
    pub client: usize,
    #[serde(rename = "b")]
    pub began_s: u64,
    /// Logins in vain before it. The cookie that counts them is not sent with a form of the provider.
    #[serde(rename = "l", default)]
    pub rounds: u64,
}

impl PendingLogin {
    pub fn new(client: usize, redirect_uri: String, target: &str) -> Self {
        PendingLogin {
            state: random_text(),
            nonce: random_text(),
            verifier: random_text(),
            target: own_path(target).to_owned(),
            redirect_uri,
            client,
            began_s: now_s(),
            rounds: 0,
        }
    }

    /// What is left of it after the user has logged in: where the browser went.
    pub fn finished(&self) -> Self {
        PendingLogin {
            nonce: String::new(),
            verifier: String::new(),
            redirect_uri: String::new(),
            ..self.clone()
        }
    }

    pub fn is_finished(&self) -> bool {
        self.verifier.is_empty()
    }

    /// Whether the browser that comes back is the one that left, in time.
    pub fn belongs_to(&self, state: &str, options: &LoginOptions) -> bool {
        let is_same: bool = self.state.as_bytes().ct_eq(state.as_bytes()).into();
        is_same && now_s().saturating_sub(self.began_s) < options.time_max.as_secs()
    }

    /// The URL of the provider's login page.
    pub fn url(&self, endpoint: &str, client_id: &str, scopes: &[String], options: &LoginOptions) -> String {
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier.as_bytes()));
        let scope = scopes.join(" ");
        let mut query = vec![
            ("response_type", "code"),
            ("client_id", client_id),
            ("redirect_uri", &self.redirect_uri),
            ("scope", &scope),
            ("state", &self.state),
            ("nonce", &self.nonce),
        ];
        if options.uses_pkce {
            query.extend([
                ("code_challenge", challenge.as_str()),
                ("code_challenge_method", "S256"),
            ]);
        }
        if options.by_form {
            query.push(("response_mode", "form_post"));
        }
        let max_age = options.max_age_s.map(|max_age_s| max_age_s.to_string());
        query.extend(max_age.iter().map(|max_age| ("max_age", max_age.as_str())));
        query.extend(
            options
                .arguments
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        format!("{endpoint}{separator}{}", written(&query))
    }
}

impl LoginOptions {
    /// Logins of at most ten minutes that lead to the page that was asked for.
    pub fn new(cookie: &str) -> Self {
        LoginOptions {
            cookie: CookieOptions {
                is_read_as_sent: true,
                ..CookieOptions::new(cookie)
            },
            time_max: Duration::from_secs(600),
            by_form: false,
            uses_pkce: true,
            max_age_s: None,
            arguments: Vec::new(),
            result: LoginResult::Page,
            callback_path: None,
        }
    }

    /// The cookies of all logins in a request.
    pub fn all_cookies(&self, request: &Request<'_>, is_https: bool) -> Vec<CookieOptions> {
        let ends = self.cookie.name_ends(request, is_https).into_iter();
        // Longer ones are further parts of a long cookie.
        let starts = ends.filter(|end| end.len() == NAME_CHARACTERS);
        starts.map(|start| self.cookie_of(&start)).collect()
    }

    /// Whether this is a login's cookie, or a further part of it. The service may have `authorization_required`.
    pub fn is_cookie(&self, name: &str, value: &[u8]) -> bool {
        let end = self.cookie.rest_of(name).and_then(|rest| rest.strip_prefix('_'));
        let part = end.and_then(|end| end.get(NAME_CHARACTERS..));
        match part.map(str::as_bytes) {
            Some([]) => is_first_part(value),
            Some([b'_', b'1'..=b'9']) => true,
            _ => false,
        }
    }

    /// The cookie of the login with this state.
    pub fn cookie_of(&self, state: &str) -> CookieOptions {
        let start: String = state.chars().take(NAME_CHARACTERS).collect();
        CookieOptions {
            name: format!("{}_{start}", self.cookie.name),
            // The provider's page sends the form, which is another site.
            same_site: if self.by_form {
                SameSite::None
            } else {
                SameSite::Lax
            },
            ..self.cookie.clone()
        }
    }
}

/// The target if it is a path of this origin. Browsers take `//host` and `/\host` for another one.
fn own_path(target: &str) -> &str {
    let is_own = target.starts_with('/') && !target[1..].starts_with(['/', '\\']);
    if is_own && !target.contains(|char: char| char.is_control()) {
        target
    } else {
        "/"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> LoginOptions {
        LoginOptions {
            arguments: vec![("audience".to_owned(), "a b".to_owned())],
            ..LoginOptions::new("authorization")
        }
    }

    #[test]
    fn the_browser_returns_only_to_a_path_of_the_same_origin() {
        for (target, path) in [
            ("/a?b=//c", "/a?b=//c"),
            ("//evil.test", "/"),
            ("/\\evil.test", "/"),
            ("http://evil.test/", "/"),
            ("/\tevil", "/"),
            ("", "/"),
        ] {
            assert_eq!(own_path(target), path);
        }
    }

    #[test]
    fn a_login_has_new_secrets_and_sends_only_the_hash_of_the_verifier() {
        let login = PendingLogin::new(0, "https://a.test/cb".to_owned(), "/x");
        let other = PendingLogin::new(0, String::new(), "/x");
        for (one, two) in [
            (&login.state, &other.state),
            (&login.nonce, &other.nonce),
            (&login.verifier, &other.verifier),
        ] {
            assert!(one != two && (43..=128).contains(&one.len()));
        }
        let url = login.url(
            "https://idp.test/auth?x=1",
            "shop",
            &["openid".to_owned()],
            &options(),
        );
        assert!(
            url.starts_with("https://idp.test/auth?x=1&response_type=code&client_id=shop&"),
            "{url}"
        );
        assert!(url.contains("redirect_uri=https%3A%2F%2Fa.test%2Fcb&") && url.ends_with("&audience=a%20b"));
        assert!(url.contains("code_challenge_method=S256") && !url.contains(&login.verifier));
    }

    #[test]
    fn a_login_ends_after_its_time_and_belongs_to_one_state() {
        let mut login = PendingLogin::new(0, String::new(), "/");
        let state = login.state.clone();
        assert!(login.belongs_to(&state, &options()) && !login.belongs_to("x", &options()));
        login.began_s -= 600;
        assert!(!login.belongs_to(&state, &options()));
    }

    #[test]
    fn a_toggled_callback_path_differs_from_the_path() {
        for (path, callback) in [("/", "/cb"), ("/a", "/a/"), ("/a/", "/a")] {
            assert_eq!(CallbackPath::Toggled.of(path), callback);
        }
    }
}
