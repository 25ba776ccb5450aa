//! What a route does with its requests beyond forwarding them to one service: backends, filters, timeouts and retries.
//! The values of headers may be secrets, so `Debug` shows nothing of the filters.

use serde::{Deserialize, Serialize};
use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Hash)]
pub struct BackendRecord {
    /// The name or id of the backend's service. The service does not have to exist.
    pub service: Option<String>,
    pub weight: u32,
    /// The status to respond with if the backend has no service.
    pub status: u16,
    pub filters: Option<Arc<FiltersRecord>>,
}

/// The filters of a route or backend. They are boxed, because most routes have at most one.
#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct FiltersRecord {
    pub request_headers: Option<Box<HeaderEditsRecord>>,
    pub response_headers: Option<Box<HeaderEditsRecord>>,
    pub rewrite: Option<Box<RewriteRecord>>,
    pub redirect: Option<Box<RedirectRecord>>,
    pub cors: Option<Box<CorsRecord>>,
    pub mirrors: Option<Vec<Mirror>>,
}

impl fmt::Debug for FiltersRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FiltersRecord").finish_non_exhaustive()
    }
}

#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct HeaderEditsRecord {
    pub remove: Option<Vec<String>>,
    pub set: Option<Vec<HeaderRecord>>,
    pub add: Option<Vec<HeaderRecord>>,
}

#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct HeaderRecord {
    pub name: String,
    pub value: String,
}

#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct RewriteRecord {
    pub host: Option<String>,
    pub path: Option<NewPathRecord>,
}

/// The ways to give a new path. The schema allows only one of these fields to be set.
#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct NewPathRecord {
    pub full: Option<String>,
    pub prefix: Option<String>,
    pub template: Option<String>,
}

#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct RedirectRecord {
    pub status: u16,
    pub scheme: Option<Box<str>>,
    pub host: Option<Box<str>>,
    pub port: Option<u16>,
    pub path: Option<NewPathRecord>,
}

#[derive(Deserialize, Serialize, PartialEq, Hash)]
pub struct CorsRecord {
    pub origins: Option<Vec<String>>,
    pub methods: Option<Vec<String>>,
    pub headers: Option<Vec<String>>,
    pub exposed_headers: Option<Vec<String>>,
    pub credentials: bool,
    pub max_age: u64,
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq)]
pub struct Mirror {
    /// The name or id of the service that receives the mirrored requests. The service does not have to exist.
    pub service: String,
    pub percent: f64,
}

/// The percentage is left out, because floating-point numbers have no hash.
impl Hash for Mirror {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.service.hash(state);
    }
}

/// The timeouts of a route, in milliseconds.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Hash)]
pub struct RouteTimeouts {
    pub request: Option<u32>,
    pub attempt: Option<u32>,
    pub connect: Option<u32>,
    pub write: Option<u32>,
    pub read: Option<u32>,
}

#[derive(Debug, Deserialize, Serialize, PartialEq, Hash)]
pub struct Retry {
    /// The maximum number of retries after the first attempt.
    pub attempts: u32,
    pub statuses: Option<Vec<u16>>,
    /// The delay before a retry, in milliseconds.
    pub backoff: u32,
}
