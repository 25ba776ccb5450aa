//! Issues OAuth 2.0 tokens into the replicated store, and validates the tokens that requests present.

use super::{binding, reply::Members, settings::Settings};
use rand::{RngExt as _, distr::Alphanumeric};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::timeout};
use troop_plugin_api::{Credential, PluginError, RecordError, Records};
use troop_schema::Record;
use troop_stdx::clock::now_s;
use uuid::Uuid;

pub(super) const TOKENS: &str = "oauth2_tokens";

/// The length of a token. Kong: 32 letters and digits.
const TOKEN_LEN: usize = 32;

/// Limits how many requests on this node can wait for the replication of a token that another node may have just
/// issued. Any client can send unknown tokens, so requests beyond the limit are refused immediately.
static CATCHING_UP: Semaphore = Semaphore::const_new(16);
/// How long a request waits for a newly issued token to replicate. That normally takes milliseconds, and without a
/// quorum no new tokens are issued.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// The application, user, service and scope for which a token is to be issued.
pub(super) struct TokenRequest {
    pub application: Arc<Credential>,
    /// The service for which the token is valid, or `None` for all services.
    pub service: Option<Uuid>,
    pub user: Option<String>,
    pub scope: Option<String>,
    pub has_refresh_token: bool,
    /// The stored token whose refresh token was sent. With `reuse_refresh_token`, it is updated in place.
    pub renewed: Option<Record>,
}

pub(super) struct TokenStore {
    pub records: Arc<dyn Records>,
}

pub(super) fn random_token() -> String {
    let letters = rand::rng().sample_iter(Alphanumeric).take(TOKEN_LEN);
    letters.map(char::from).collect()
}

pub(super) fn failed(error: RecordError) -> PluginError {
    PluginError::caused_by("the store of tokens failed", error)
}

/// Returns the id of the entity that `field` refers to.
pub(super) fn reference(record: &Record, field: &str) -> Option<Uuid> {
    record.get(field)?.get("id")?.as_str()?.parse().ok()
}

pub(super) fn id(record: &Record) -> Uuid {
    let id = record.get("id").and_then(Value::as_str);
    id.and_then(|id| id.parse().ok()).unwrap_or_default()
}

pub(super) fn text<'a>(record: &'a Record, field: &str) -> Option<&'a str> {
    record.get(field)?.as_str()
}

impl TokenStore {
    /// Returns the service for which new codes and tokens are valid, or `None` for all services.
    pub fn service(settings: &Settings, service: Option<Uuid>) -> Option<Uuid> {
        service.filter(|_| !settings.global_credentials)
    }

    /// Looks up an unknown token again after this node has caught up with the leader, in case another node has just
    /// issued it.
    pub async fn just_issued(&self, token: &str) -> Option<Arc<Credential>> {
        if token.len() != TOKEN_LEN || !token.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return None;
        }
        let _turn = CATCHING_UP.try_acquire().ok()?;
        let found = timeout(CATCH_UP_TIME, self.records.find(TOKENS, "access_token", token)).await;
        let record = found.ok()?.ok()??;
        Some(Arc::new(Credential::stored(
            TOKENS,
            id(&record),
            Uuid::nil(),
            record,
        )))
    }

    /// Creates a token, and returns the members of the token response.
    pub async fn issue(&self, settings: &Settings, request: TokenRequest) -> Result<Members, PluginError> {
        let expires_in_s = settings.token_expiration.0;
        let record = match request.renewed.as_ref().filter(|_| settings.reuse_refresh_token) {
            Some(renewed) => {
                let changes = json!({
                    "access_token": random_token(), "expires_in": expires_in_s, "created_at": now_s(),
                    "scope": request.scope,
                });
                let changes = changes.as_object().cloned().unwrap_or_default();
                let updated = self
                    .records
                    .update(TOKENS, id(renewed), changes)
                    .await
                    .map_err(failed)?;
                updated.ok_or_else(|| PluginError::new("a token was deleted while it was renewed"))?
            }
            None => {
                let mut record = new_record(settings, &request);
                binding::bind(
                    &mut record,
                    &request.application,
                    request.renewed.as_ref().map(id),
                );
                self.records.insert(TOKENS, record).await.map_err(failed)?
            }
        };
        let mut members = Members::new();
        members.insert(
            "access_token".into(),
            record.get("access_token").cloned().unwrap_or_default(),
        );
        members.insert("token_type".into(), "bearer".into());
        if expires_in_s > 0 {
            members.insert("expires_in".into(), expires_in_s.into());
        }
        if let Some(refresh_token) = record.get("refresh_token").filter(|token| !token.is_null()) {
            members.insert("refresh_token".into(), refresh_token.clone());
        }
        Ok(members)
    }
}

fn new_record(settings: &Settings, request: &TokenRequest) -> Record {
    let expires_in_s = settings.token_expiration.0;
    let has_refresh_token = request.has_refresh_token && expires_in_s > 0;
    // Kong: the stored token expires with its refresh token, even if the access token would last longer. Without a
    // refresh token, it expires with the access token.
    let life_s = match (expires_in_s, has_refresh_token, settings.refresh_token_ttl.0) {
        (0, _, _) | (_, true, 0) => None,
        (_, true, refresh_ttl_s) => Some(refresh_ttl_s),
        (expires_in_s, false, _) => Some(expires_in_s),
    };
    let reference = |id: Option<Uuid>| id.map_or(Value::Null, |id| json!({ "id": id }));
    let record = json!({
        "service": reference(request.service),
        "credential": { "id": request.application.id },
        "authenticated_userid": request.user,
        "scope": request.scope,
        "expires_in": expires_in_s,
        "access_token": random_token(),
        "refresh_token": has_refresh_token.then(random_token),
        "ttl": life_s,
    });
    record.as_object().cloned().unwrap_or_default()
}

/// Whether a code or a token may be used for this service.
pub(super) fn fits_service(settings: &Settings, record: &Record, service: Option<Uuid>) -> bool {
    match reference(record, "service") {
        Some(bound) => Some(bound) == service,
        None => settings.global_credentials || service.is_none(),
    }
}

/// Whether an access token is valid now.
pub(super) fn is_valid(settings: &Settings, token: &Credential, service: Option<Uuid>) -> bool {
    let number = |field: &str| token.record().get(field).and_then(Value::as_u64).unwrap_or(0);
    let expires_in_s = number("expires_in");
    let is_fresh = expires_in_s == 0 || now_s().saturating_sub(number("created_at")) <= expires_in_s;
    is_fresh && fits_service(settings, token.record(), service)
}
