//! Signs users in and out at the identity provider. A login in progress is kept in a cookie, so that strangers cannot fill the
//! node's memory. The provider's tokens stay in the session on the node, and never reach the browser's storage.

use crate::{
    form::Form,
    layout,
    page_request::Page,
    pages::login,
    sessions::{Token, cookie, cookie_name, cookie_value},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use maud::html;
use troop_admin::{Grant, Response, SignIn};
use troop_stdx::clock::now_s;

/// A token is renewed this long before it expires, so that it lasts for all calls of one page.
const RENEWED_BEFORE_S: u64 = 20;

/// The provider, as used for one request of a browser.
pub(crate) struct Visit<'a> {
    pub(crate) provider: &'a dyn SignIn,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) is_https: bool,
}

impl Visit<'_> {
    pub(crate) async fn begin(&self, next: &str) -> Result<Response, String> {
        let (url, secret) = self.provider.begin(self.url("/login/callback"), next).await?;
        let mut response = layout::see_other(&url);
        response
            .headers_mut()
            .insert(header::SET_COOKIE, self.login_cookie(&secret));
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
        let secret = cookie_value(self.headers, &self.cookie_name()).unwrap_or_default();
        let (grant, next) = self
            .provider
            .finish(&secret, query.get("state").unwrap_or_default(), code)
            .await?;
        Ok((grant, login::within_console(Some(&next))))
    }

    /// Returns the grant's token, after renewing it if that is due. If the renewal fails, the session ends with its token.
    pub(crate) async fn token(&self, grant: &mut Grant) -> Option<Token> {
        if let Some(refresh_token) = grant
            .refresh_token
            .as_ref()
            .filter(|_| grant.expires_s <= now_s() + RENEWED_BEFORE_S)
        {
            match self.provider.renew(refresh_token).await {
                Ok(renewed) => {
                    *grant = Grant {
                        id_token: renewed.id_token.or(grant.id_token.take()),
                        ..renewed
                    }
                }
                Err(_) => grant.refresh_token = None,
            }
        }
        Token::new(&grant.token)
    }

    /// Returns a page that leads on to the provider's logout. A redirect would violate the CSP's `form-action`.
    pub(crate) fn log_out(&self, grant: &Grant) -> Option<Response> {
        let url = self.provider.logout_url(grant, self.url("/login"))?;
        let content = html! { h1 { "You are logged out" } p { a href=(url) { "Log out at your identity provider too" } } };
        let mut response = layout::login(StatusCode::OK, &Page::new("Logged out", content));
        response.headers_mut().insert(
            header::REFRESH,
            HeaderValue::try_from(format!("0; url={url}")).ok()?,
        );
        Some(response)
    }

    pub(crate) fn login_cookie(&self, secret: &str) -> HeaderValue {
        cookie(&self.cookie_name(), secret, self.is_https)
    }

    fn cookie_name(&self) -> String {
        cookie_name(self.headers) + "_login"
    }

    /// Forged headers do no harm here, because the provider accepts only the URLs that are registered with it.
    fn url(&self, path: &str) -> String {
        let text = |name| self.headers.get(name).and_then(|value| value.to_str().ok());
        let is_https = self.is_https || text("x-forwarded-proto") == Some("https");
        format!(
            "{}://{}{path}",
            if is_https { "https" } else { "http" },
            text("host").unwrap_or_default()
        )
    }
}
