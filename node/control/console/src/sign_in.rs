//! Signs users in and out at the identity provider. A login in progress is kept in a cookie, so that strangers cannot fill the
//! node's memory. The provider's tokens stay in the session on the node, and never reach the browser's storage.

use crate::{
    form::Form,
    layout,
    page_request::Page,
    pages::login,
    sessions::{cookie, cookie_name, cookie_value},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use maud::html;
use troop_admin::{Grant, Response, SignIn, SignedIn};
use troop_stdx::clock::now_s;

/// A token is renewed this long before it expires, so that it lasts for all calls of one page, and for a
/// provider that fails for a moment.
const RENEWED_BEFORE_S: u64 = 30;
/// How long a browser keeps the cookie of a sign-in that it does not finish. No sign-in may take longer.
const LOGIN_MAX_S: u32 = 600;
/// How much of its `state` tells the cookie of a sign-in from those of other tabs.
const STATE_CHARS: usize = 12;

/// The provider, as used for one request of a browser.
pub(crate) struct Visit<'a> {
    pub(crate) provider: &'a dyn SignIn,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) is_https: bool,
}

impl Visit<'_> {
    pub(crate) async fn begin(&self, next: &str) -> Result<Response, String> {
        let begun = self.provider.begin(self.url("/login/callback"), next).await?;
        let mut response = layout::see_other(&begun.url);
        let cookie = self.login_cookie(&begun.state, &begun.secret);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        Ok(response)
    }

    /// Returns the grant for the browser that has come back with `query`, and the path that it first asked for.
    pub(crate) async fn finish(&self, query: &Form) -> Result<(Grant, String), String> {
        // Anybody can write a link with an `error`, so only a short code is repeated on the page.
        let is_code = |error: &&str| {
            error.len() < 40
                && error
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        let refused = || {
            format!(
                "the provider has answered with {}",
                query.get("error").filter(is_code).unwrap_or("no code")
            )
        };
        let code = query.get("code").ok_or_else(refused)?;
        let state = query.get("state").unwrap_or_default();
        let secret = cookie_value(self.headers, &self.cookie_name(state)).unwrap_or_default();
        let (grant, next) = self.provider.finish(&secret, state, code).await?;
        Ok((grant, login::within_console(Some(&next))))
    }

    /// Renews the session if that is due. If the renewal fails, the session lasts as long as its old token, and each request
    /// tries again.
    pub(crate) async fn renew(&self, grant: &mut Grant, session: &SignedIn) {
        if grant.expires_s <= now_s() + RENEWED_BEFORE_S {
            self.provider.renew(grant).await;
            session.renew(grant);
        }
    }

    /// Returns a page that leads on to the provider's logout. A redirect would violate the CSP's `form-action`.
    pub(crate) fn log_out(&self, grant: &Grant) -> Option<Response> {
        let url = self.provider.logout_url(grant, self.url("/login"))?;
        let content = html! { h1 { "You are logged out" } p { a href=(url) { "Log out at your identity provider too" } } };
        let mut response = layout::login(StatusCode::OK, &Page::new("Logged out", content));
        response.headers_mut().insert(
            header::REFRESH,
            troop_stdx::header_value(format!("0; url={url}")).ok()?,
        );
        Some(response)
    }

    /// Returns the cookie that keeps the secret of the sign-in with this `state`. An empty secret removes the cookie.
    pub(crate) fn login_cookie(&self, state: &str, secret: &str) -> HeaderValue {
        let life_s = if secret.is_empty() { 0 } else { LOGIN_MAX_S };
        cookie(
            &self.cookie_name(state),
            &format!("{secret}; Max-Age={life_s}"),
            self.is_https,
        )
    }

    fn cookie_name(&self, state: &str) -> String {
        let own = state
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(STATE_CHARS);
        format!("{}_login_{}", cookie_name(self.headers), String::from_iter(own))
    }

    /// Forged headers do no harm here, because the provider accepts only the URLs that are registered with it.
    fn url(&self, path: &str) -> String {
        let text = |name| self.headers.get(name).and_then(|value| value.to_str().ok());
        format!(
            "{}://{}{path}",
            if self.is_https { "https" } else { "http" },
            text("host").unwrap_or_default()
        )
    }
}
