//! The trait through which the Admin API verifies users' tokens from an identity provider. The troop binary implements
//! it with OpenID Connect.

use futures_util::future::BoxFuture;
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};
use troop_stdx::clock::now_s;

/// A user who has logged in through an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    /// The roles or groups from the identity provider, which may include those of other applications.
    pub roles: Vec<String>,
    /// The user's address, if the provider has verified it.
    pub email: Option<String>,
}

/// The credential of a session in the console, as an extension of its requests to the Admin API. It never leaves the process, so
/// no other node accepts it, and nobody can keep it after the logout.
#[derive(Clone, Debug)]
pub struct SignedIn(Arc<Mutex<Option<(Login, u64)>>>);

impl SignedIn {
    /// The session stands for the user of `grant` until that expires.
    pub fn of(grant: &Grant) -> Self {
        SignedIn(Arc::new(Mutex::new(Some((grant.login.clone(), grant.expires_s)))))
    }

    /// Replaces the session's login and expiry with those of `grant`. A session that has ended stays ended.
    pub fn renew(&self, grant: &Grant) {
        if let Some(current) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            *current = (grant.login.clone(), grant.expires_s);
        }
    }

    pub fn end(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(crate) fn login(&self) -> Option<Login> {
        let (login, expires_s) = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        (now_s() < expires_s).then_some(login)
    }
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
    pub login: Login,
    /// Until when the provider vouches for `login`, in seconds since 1970.
    pub expires_s: u64,
    pub refresh_token: Option<String>,
    /// The ID token of the sign-in, which the logout shows to the provider. The Admin API does not accept it.
    pub id_token: Option<String>,
}

/// A sign-in that has begun.
pub struct Begun {
    /// The URL of the provider's login page.
    pub url: String,
    /// The `state` with which the browser will return.
    pub state: String,
    /// What the browser must keep until then.
    pub secret: String,
}

/// The authorization code flow, with which users sign in to the console. Errors are texts for the user.
pub trait SignIn: Send + Sync {
    /// Begins a sign-in from which the browser returns to `redirect_uri`. `next` is the path that the user asked for.
    fn begin<'a>(&'a self, redirect_uri: String, next: &'a str) -> BoxFuture<'a, Result<Begun, String>>;

    /// Redeems the `code` with which the browser has returned. Also returns the path that the user asked for.
    fn finish<'a>(
        &'a self,
        secret: &'a str,
        state: &'a str,
        code: &'a str,
    ) -> BoxFuture<'a, Result<(Grant, String), String>>;

    /// Renews the grant. If the provider refuses, the grant loses its refresh token. After any other failure it keeps that, so
    /// that the renewal can be tried again.
    fn renew<'a>(&'a self, grant: &'a mut Grant) -> BoxFuture<'a, ()>;

    /// Returns the URL that ends the user's session at the provider and leads to `then`, if the provider has one.
    fn logout_url(&self, grant: &Grant, then: String) -> Option<String>;
}
