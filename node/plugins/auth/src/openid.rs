//! The OpenID Connect engine that `openid-connect`, `oidc`, `oidcify` and `jwt-keycloak` share. These plugins differ
//! only in their fields, their defaults and some responses.
//!
//! Calls to a provider run in background tasks, so that one call serves all requests that wait for it.

pub(crate) mod audience;
mod bound_tokens;
mod browser_login;
mod browser_session;
pub(crate) mod claims;
pub(crate) mod client;
pub(crate) mod client_authentication;
pub(crate) mod cluster_storage;
pub(crate) mod code_flow;
pub(crate) mod config;
pub(crate) mod cookie_keys;
pub(crate) mod cookies;
mod dpop;
pub(crate) mod engine;
pub(crate) mod generated_keys;
pub(crate) mod handler;
pub(crate) mod login;
mod login_loops;
pub(crate) mod logout;
mod oauth2_tokens;
pub(crate) mod options;
pub(crate) mod possession;
pub(crate) mod presented;
pub(crate) mod provider;
pub(crate) mod providers;
pub(crate) mod refusal;
mod renewal;
pub(crate) mod request_facts;
mod resource_metadata;
pub(crate) mod session;
pub(crate) mod session_storage;
pub(crate) mod signature;
mod stored_secret;
pub(crate) mod subject;
#[cfg(test)]
pub(crate) mod test_client_key;
#[cfg(test)]
pub(crate) mod test_provider;
pub(crate) mod token_issuer;
mod token_kind;
