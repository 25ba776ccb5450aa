//! The trait through which the Admin API verifies the tokens of people. The program implements it with OpenID
//! Connect.

use futures_util::future::BoxFuture;
use std::fmt;

/// Somebody who has logged in at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub name: String,
    /// Names of roles, and of what other applications call roles. The first that exists here counts.
    pub roles: Vec<String>,
}

pub trait Logins: fmt::Debug + Send + Sync + 'static {
    /// Who a token belongs to. An error says why it is not valid.
    fn login<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Login, String>>;
}
