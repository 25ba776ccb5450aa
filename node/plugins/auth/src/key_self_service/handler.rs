//! Answers `GET` with the consumer's keys, without their values, and `POST` with a rotation. The consumer is always the
//! authenticated one. A refusal is decided on this node's state, so it costs the cluster nothing.

use aws_lc_rs::digest::{SHA256, digest};
use http::{HeaderValue, header};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::Semaphore;
use troop_plugin_api::{
    AccessResult, Consumer, Credential, Exchange, Handler, KeyRotation, Phases, PluginError, RecordError,
    Records, Reply,
};
use troop_plugins_shared::body;
use troop_schema::{Record, is_replaced};
use troop_stdx::clock::now_s;
use troop_web::query::arguments;
use uuid::{Builder, Uuid, Version};

/// The rotations that one instance has in progress on a node. More would let a burst fill the log with refused writes.
const WRITES_MAX: usize = 4;
/// The name is stored in the history with every rotation.
const NAME_MAX_CHARS: usize = 100;

#[derive(Deserialize)]
pub(super) struct Options {
    overlap: u64,
    max_valid: usize,
    min_interval: u64,
}

pub(super) struct OwnKeys {
    options: Options,
    records: Arc<dyn Records>,
    writes: Semaphore,
}

struct ApiKey {
    id: Uuid,
    created_at_s: u64,
    left_s: Option<u64>,
    is_replaced: bool,
}

impl ApiKey {
    fn of(record: &Record) -> Self {
        let number = |name| record.get(name).and_then(Value::as_u64);
        ApiKey {
            id: record
                .get("id")
                .and_then(|id| id.as_str()?.parse().ok())
                .unwrap_or_default(),
            created_at_s: number("created_at").unwrap_or_default(),
            left_s: number("ttl"),
            is_replaced: is_replaced(record),
        }
    }

    fn life_s(&self) -> u64 {
        self.left_s.unwrap_or(u64::MAX)
    }
}

impl OwnKeys {
    pub(super) fn new(options: Options, records: Arc<dyn Records>) -> Self {
        OwnKeys {
            options,
            records,
            writes: Semaphore::new(WRITES_MAX),
        }
    }

    async fn reply(&self, exchange: &mut Exchange<'_>) -> Result<Reply, RecordError> {
        // The anonymous consumer has no credential.
        let caller = exchange
            .identity()
            .and_then(|identity| Some((Arc::clone(&identity.consumer), identity.credential.clone()?)));
        let Some((consumer, credential)) = caller else {
            return Ok(Reply::error(401, "Only an authenticated consumer has keys"));
        };
        let overlap_s = match exchange.request.method() {
            "GET" | "HEAD" => None,
            "POST" => match self.overlap_s(exchange).await {
                Ok(overlap_s) => Some(overlap_s),
                Err(reason) => return Ok(Reply::error(400, reason)),
            },
            _ => {
                return Ok(Reply::error(405, "Method not allowed")
                    .with_header(header::ALLOW, HeaderValue::from_static("GET, HEAD, POST")));
            }
        };
        let keys = Vec::from_iter(self.records.keys_of(consumer.id).await?.iter().map(ApiKey::of));
        let Some(overlap_s) = overlap_s else {
            let listed = |key: &ApiKey| json!({"id": key.id, "created_at": key.created_at_s, "ttl": key.left_s, "current": key.id == credential.id});
            return Ok(Reply::json(
                200,
                &json!({"data": Vec::from_iter(keys.iter().map(listed))}),
            ));
        };
        let rotated = match key_to_rotate(&keys, &credential) {
            Ok(key) => key,
            Err((status, message)) => return Ok(Reply::error(status, message)),
        };
        if let Some(refusal) = self.refusal(&keys, overlap_s) {
            return Ok(refusal);
        }
        let Ok(_permit) = self.writes.try_acquire() else {
            return Ok(later("Too many rotations are in progress", 1));
        };
        Ok(
            match self
                .records
                .rotate_keys(rotation(&consumer, &keys, rotated, overlap_s))
                .await?
            {
                Some(mut key) => {
                    key.retain(|name, _| {
                        ["id", "key", "created_at", "ttl", "replaced"].contains(&name.as_str())
                    });
                    Reply::json(201, &key.into())
                }
                None => Reply::error(409, "The keys have just been changed"),
            },
        )
    }

    async fn overlap_s(&self, exchange: &mut Exchange<'_>) -> Result<u64, String> {
        // This prevents CSRF with a consumer's session cookie, because an HTML form cannot send `application/json`.
        let is_json = exchange
            .request
            .first_header("content-type")
            .is_some_and(|kind| kind.starts_with(b"application/json"));
        if exchange.request.has_header("origin") && !is_json {
            return Err("A web page must send Content-Type: application/json".to_owned());
        }
        // If an overlap in the body were ignored, a leaked key would stay valid against its owner's will.
        if !body::whole(exchange)
            .await
            .is_ok_and(|body| matches!(body.trim_ascii(), b"" | b"{}"))
        {
            return Err("A rotation takes no body; write ?overlap=SECONDS".to_owned());
        }
        let most_s = self.options.overlap;
        let Some(asked) = arguments(exchange.request.query()).find(|argument| argument.name == "overlap")
        else {
            return Ok(most_s);
        };
        let asked_s = asked
            .value
            .and_then(|value| value.parse().ok())
            .filter(|asked_s| *asked_s <= most_s);
        asked_s.ok_or_else(|| format!("overlap must be between 0 and {most_s} seconds"))
    }

    fn refusal(&self, keys: &[ApiKey], overlap_s: u64) -> Option<Reply> {
        let rotated = keys
            .iter()
            .filter(|key| key.id.get_version() == Some(Version::Sha1));
        let wait_s = rotated
            .map(|key| {
                self.options
                    .min_interval
                    .saturating_sub(now_s().abs_diff(key.created_at_s))
            })
            .max();
        if let Some(wait_s @ 1..) = wait_s {
            return Some(later("The keys have just been rotated", wait_s));
        }
        (overlap_s > 0 && keys.len() >= self.options.max_valid).then(|| {
            Reply::error(
                409,
                "Too many keys are valid; wait until one expires, or write ?overlap=0",
            )
        })
    }
}

/// Returns the key whose lifetime the new key inherits, or the status and the message of a refusal. A client that has shown a
/// key, now or at the start of its session, rotates that key. Any other client rotates the key that lasts longest.
fn key_to_rotate<'a>(keys: &'a [ApiKey], credential: &Credential) -> Result<&'a ApiKey, (u16, &'static str)> {
    let mut current = keys.iter().filter(|key| !key.is_replaced);
    let is_api_key = credential
        .origin()
        .is_some_and(|origin| origin.entity == "keyauth_credentials");
    let key = if is_api_key || keys.iter().any(|key| key.id == credential.id) {
        // Whoever has found a replaced key must not get a fresh key for it.
        let own = current.find(|key| key.id == credential.id);
        Some(own.ok_or((403, "This key has been replaced; use its successor"))?)
    } else {
        current.max_by_key(|key| key.life_s())
    };
    key.filter(|key| key.life_s() > 1)
        .ok_or((409, "There is no key to rotate"))
}

fn rotation(consumer: &Consumer, keys: &[ApiKey], rotated: &ApiKey, overlap_s: u64) -> KeyRotation {
    let name = consumer
        .username
        .as_ref()
        .or(consumer.custom_id.as_ref())
        .unwrap_or(&consumer.id_text);
    let name = String::from_utf8_lossy(name.as_bytes());
    let name: String = name
        .chars()
        .filter(|letter| !letter.is_control())
        .take(NAME_MAX_CHARS)
        .collect();
    // The new id follows from the old ids, so that only one of several concurrent rotations succeeds, on whichever nodes. Its
    // version tells it from the random ids of keys that an operator has just made.
    let hash = digest(
        &SHA256,
        &Vec::from_iter(keys.iter().flat_map(|key| key.id.into_bytes())),
    );
    KeyRotation {
        consumer: consumer.id,
        actor: format!("consumer:{name}"),
        old_ids: keys.iter().map(|key| key.id).collect(),
        new_id: Builder::from_sha1_bytes(std::array::from_fn(|at| hash.as_ref()[at])).into_uuid(),
        // A key that expires must not prolong its access, not even by rounding.
        ttl_s: rotated.left_s.map(|left_s| left_s - 1),
        overlap_s,
    }
}

fn later(message: &'static str, wait_s: u64) -> Reply {
    Reply::error(429, message).with_header(header::RETRY_AFTER, wait_s.into())
}

impl Handler for OwnKeys {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move {
            let reply = self
                .reply(exchange)
                .await
                .map_err(|error| PluginError::caused_by("the keys are not available", error))?;
            Ok(reply
                .with_header(header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
                .into())
        })
    }
}
