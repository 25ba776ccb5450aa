//! Finds out whether the credential with which a session began still counts.

use super::ticket::Login;
use std::sync::Arc;
use troop_plugin_api::{Credential, Lookup, LookupError};
use troop_schema::Record;

/// The types of credentials with which a session of 0.5.0 may have begun.
const OLDER_TYPES: [&str; 6] = [
    "keyauth_credentials",
    "basicauth_credentials",
    "jwt_secrets",
    "oauth2_credentials",
    "hmacauth_credentials",
    "mtls_auth_credentials",
];

/// Returns the session's credential without its fields, or `None` if it has been revoked. A session of 0.5.0 gets the grant
/// of its credential as that is now.
pub(super) async fn of(login: &mut Login, lookup: &dyn Lookup) -> Result<Option<Credential>, LookupError> {
    if login.grants.is_none() && !login.consumer.is_nil() {
        let Some(credential) = of_older_session(login, lookup).await? else {
            return Ok(None);
        };
        login.grants = Some(Vec::from_iter(credential.grant()));
    }
    let mut first = None;
    for grant in login.grants.get_or_insert_default().iter() {
        let Some(credential) = grant.credential(lookup).await? else {
            return Ok(None);
        };
        first.get_or_insert(credential);
    }
    Ok(Some(match first {
        Some(stored) => stored.without_record(),
        None => Credential::new(login.credential, login.consumer, Record::new()),
    }))
}

async fn of_older_session(
    login: &Login,
    lookup: &dyn Lookup,
) -> Result<Option<Arc<Credential>>, LookupError> {
    for entity in OLDER_TYPES {
        if let Some(credential) = lookup.stored_credential(entity, login.credential).await? {
            return Ok(Some(credential).filter(|credential| credential.consumer == login.consumer));
        }
    }
    Ok(None)
}
