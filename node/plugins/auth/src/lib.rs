//! The authentication and ACL plugins. `authentication.rs` is the common part of these plugins, and `openid/` is the
//! engine behind `openid-connect`, `oidc`, `oidcify` and `jwt-keycloak`.

pub mod acl;
pub(crate) mod authentication;
mod authorizer_client;
mod authorizer_headers;
pub mod basic_auth;
mod claim_details;
mod claimed_groups;
mod credential_check;
pub mod forward_auth;
mod hidden_credentials;
pub mod hmac_auth;
pub mod htpasswd_auth;
pub mod jwt;
pub mod jwt_keycloak;
pub mod key_auth;
pub mod key_self_service;
pub mod ldap_auth;
#[cfg(test)]
mod memory_shortage_tests;
pub mod mtls_auth;
pub mod oauth2;
pub mod oidc;
pub mod oidcify;
pub mod opa;
pub(crate) mod openid;
pub mod openid_connect;
pub mod session;
#[cfg(test)]
mod test_caller;
mod time_claim;
pub mod tls_handshake_modifier;
pub mod tls_metadata_headers;
mod users;

pub use openid::{
    code_flow::{CodeFlow, IssuedTokens, NotIssued},
    providers::Providers,
    token_issuer::TokenIssuer,
};
