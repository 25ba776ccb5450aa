//! Admin API endpoints for the response cache. `GET` shows a response only if this node has it, whereas `DELETE` purges
//! it on all nodes.

use super::cache::{CacheKey, CacheState, PLUGIN, StoredResponse, key_text, parse_key};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Response, StatusCode, header};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use troop_plugin_api::{AdminEndpoints, AdminRequest};
use troop_stdx::clock::MonotonicTime;
use uuid::Uuid;

pub(super) struct CacheEndpoints {
    pub state: Arc<CacheState>,
}

enum Target {
    All,
    /// One cache entry. The key is `None` if the path segment is not a valid cache key.
    One(Option<CacheKey>),
    /// One cache entry, provided that a plugin instance with this id exists. Each value is `None` if its path segment
    /// is invalid.
    OneOf(Option<Uuid>, Option<CacheKey>),
}

impl Target {
    fn of(path: &str) -> Option<Self> {
        let mut segments = path.strip_prefix('/')?.trim_end_matches('/').split('/');
        if segments.next() != Some(PLUGIN) {
            return None;
        }
        let segments: Vec<_> = segments.collect();
        match segments[..] {
            [] => Some(Target::All),
            [key] => Some(Target::One(parse_key(key.as_bytes()))),
            [instance, "caches", key] => {
                Some(Target::OneOf(instance.parse().ok(), parse_key(key.as_bytes())))
            }
            _ => None,
        }
    }
}

impl CacheEndpoints {
    /// Returns the cache key that the target refers to, or `None` if the key is invalid or the plugin instance does not
    /// exist.
    fn key(&self, target: Target) -> Option<CacheKey> {
        match target {
            Target::All => None,
            Target::One(key) => key,
            Target::OneOf(instance, key) => {
                let cache = self.state.cache.get()?;
                key.filter(|_| instance.is_some_and(|instance| cache.has_instance(instance)))
            }
        }
    }

    fn show(&self, target: Target) -> Response<Bytes> {
        let found = self.key(target).zip(self.state.cache.get());
        let found = found.and_then(|(key, cache)| Some((key, cache.newest(&key, MonotonicTime::now())?)));
        found.map_or_else(
            || empty(StatusCode::NOT_FOUND),
            |(key, found)| json_response(&key, &found),
        )
    }

    async fn remove(&self, target: Target) -> Response<Bytes> {
        let Some(cache) = self.state.cache.get() else {
            // The plugin has never been configured on this node, so no other node has a cache either.
            let is_all = matches!(target, Target::All);
            return empty(if is_all {
                StatusCode::NO_CONTENT
            } else {
                StatusCode::NOT_FOUND
            });
        };
        let mut is_here = true;
        let message = if matches!(target, Target::All) {
            Bytes::new()
        } else {
            let Some(key) = self.key(target) else {
                return empty(StatusCode::NOT_FOUND);
            };
            // The purge is broadcast even if this node lacks the response, because other nodes may have it.
            is_here = cache.newest(&key, MonotonicTime::now()).is_some();
            let text = key_text(&key);
            Bytes::copy_from_slice(text.as_bytes())
        };
        // This node purges its cache when it receives the broadcast, like all other nodes.
        let sent = match self.state.records.get() {
            Some(records) => records.broadcast(PLUGIN, message).await,
            None => return empty(StatusCode::INTERNAL_SERVER_ERROR),
        };
        match sent {
            Ok(()) if is_here => empty(StatusCode::NO_CONTENT),
            Ok(()) => empty(StatusCode::NOT_FOUND),
            Err(error) => {
                let text = json!({ "message": format!("nothing was removed: {error}") }).to_string();
                with_json(StatusCode::SERVICE_UNAVAILABLE, text)
            }
        }
    }
}

fn empty(status: StatusCode) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response
}

fn with_json(status: StatusCode, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Describes a cached response in JSON. Kong: the members have the same names as in Kong.
fn json_response(key: &CacheKey, found: &StoredResponse) -> Response<Bytes> {
    let key = Value::from(String::from_utf8_lossy(key_text(key).as_bytes()));
    let mut headers = Map::from_iter([("X-Cache-Key".to_owned(), key)]);
    let content_type = found
        .content_type
        .iter()
        .map(|value| (&header::CONTENT_TYPE, value));
    let others = found.headers.iter().map(|(name, value)| (name, value));
    for (name, value) in content_type.chain(others) {
        let value = Value::from(String::from_utf8_lossy(value.as_bytes()));
        match headers.get_mut(name.as_str()) {
            None => _ = headers.insert(name.to_string(), value),
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = Value::Array(vec![first.take(), value]),
        }
    }
    let document = json!({
        "status": found.status,
        "headers": headers,
        "body": String::from_utf8_lossy(&found.body),
        "body_len": found.body.len(),
        "timestamp": found.stored_at_s,
        "ttl": found.lifetime.fresh_s,
        "version": 1,
    });
    with_json(StatusCode::OK, document.to_string())
}

impl AdminEndpoints for CacheEndpoints {
    fn paths(&self) -> Vec<String> {
        let paths = [
            "/proxy-cache",
            "/proxy-cache/{key}",
            "/proxy-cache/{plugin}/caches/{key}",
        ];
        paths.map(str::to_owned).to_vec()
    }

    fn methods(&self, path: &str) -> Option<Vec<Method>> {
        Some(match Target::of(path)? {
            Target::All => vec![Method::DELETE],
            Target::One(_) | Target::OneOf(..) => vec![Method::GET, Method::DELETE],
        })
    }

    fn respond(&self, request: AdminRequest) -> BoxFuture<'_, Response<Bytes>> {
        let path = request.target.split('?').next().unwrap_or_default();
        let target = Target::of(path);
        Box::pin(async move {
            match (target, request.method) {
                (Some(target), Method::DELETE) => self.remove(target).await,
                (Some(target), _) => self.show(target),
                (None, _) => empty(StatusCode::NOT_FOUND),
            }
        })
    }
}
