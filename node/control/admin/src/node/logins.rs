//! The trait through which the Admin API verifies users' tokens from an identity provider. The troop binary implements
//! it with OpenID Connect.

use futures_util::future::BoxFuture;
use std::fmt;

/// A user who has logged in through an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    /// The role names from the identity provider, which may include roles of other applications. The first name that
    /// matches a troop role is used.
    pub roles: Vec<String>,
}

pub trait Logins: fmt::Debug + Send + Sync + 'static {
    /// Verifies `token` and returns the user that it belongs to. The error says why the token is invalid.
    fn login<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Login, String>>;

    fn sign_in(&self) -> Option<&dyn SignIn> {
        None
    }
}

/// What a provider has granted to a user who signed in with a browser. It has no `Debug`, because it holds tokens.
pub struct Grant {
    /// The token with which the user calls the Admin API.
    pub token: String,
    /// When `token` expires, in seconds since 1970.
    pub expires_s: u64,
    pub refresh_token: Option<String>,
    pub id_token: Option<String>,
}

/// The authorization code flow, with which users sign in to the console. Errors are texts for the user.
pub trait SignIn: Send + Sync {
    /// Returns the URL of the provider's login page, and a secret that the browser must keep until it returns to
    /// `redirect_uri`. `next` is the path that the user asked for.
    fn begin<'a>(
        &'a self,
        redirect_uri: String,
        next: &'a str,
    ) -> BoxFuture<'a, Result<(String, String), String>>;

    /// Redeems the `code` with which the browser has returned. Also returns the path that the user asked for.
    fn finish<'a>(
        &'a self,
        secret: &'a str,
        state: &'a str,
        code: &'a str,
    ) -> BoxFuture<'a, Result<(Grant, String), String>>;

    fn renew<'a>(&'a self, refresh_token: &'a str) -> BoxFuture<'a, Result<Grant, String>>;

    /// Returns the URL that ends the user's session at the provider and leads to `then`, if the provider has one.
    fn logout_url(&self, grant: &Grant, then: String) -> Option<String>;
}
