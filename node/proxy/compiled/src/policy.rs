//! What a route asks for beyond sending a request to one service: filters, timeouts, retries, and the split of its
//! traffic by weight. Stored records are read directly into the types that requests use.
//!
//! Nothing here waits or knows a connection; the gateway applies it.

pub(crate) mod cors;
pub mod headers;
pub mod path;
pub mod redirect;
pub(crate) mod weighted;

use self::{cors::Cors, headers::HeaderFilter, path::NewPath, redirect::Redirect};
use http::HeaderValue;
use serde::{Deserialize, Deserializer, de::Error as _};
use std::{sync::Arc, time::Duration};
use troop_http::{Timeouts, host::in_brackets};

/// For the requests of a route, or for those of one of its backends.
#[derive(Debug)]
pub struct Policy {
    /// Those of the route, then those of the backend.
    pub filters: Vec<Arc<Filters>>,
    /// For a backend that has no service.
    pub status: Option<u16>,
    pub request_timeout: Option<Duration>,
    pub attempt_timeout: Option<Duration>,
    pub retry: Option<Arc<Retry>>,
}

impl Policy {
    /// `None` if it would ask for nothing. The headers of ingress-nginx are set where filters are applied.
    pub fn if_needed(self, is_ingress_nginx: bool) -> Option<Box<Policy>> {
        let is_needed = is_ingress_nginx
            || !self.filters.is_empty()
            || self.status.is_some()
            || self.request_timeout.is_some()
            || self.watches_attempts();
        is_needed.then(|| Box::new(self))
    }

    pub fn watches_attempts(&self) -> bool {
        self.attempt_timeout.is_some() || self.retry.is_some()
    }

    /// That of the backend replaces that of the route.
    pub fn last<'p, T>(&'p self, part: impl Fn(&'p Filters) -> Option<T>) -> Option<T> {
        self.filters.iter().rev().find_map(|filters| part(filters))
    }

    pub fn new_path(&self) -> Option<&NewPath> {
        self.last(|filters| filters.rewrite.as_ref()?.path.as_ref())
    }

    pub fn redirect(&self) -> Option<&Redirect> {
        self.last(|filters| filters.redirect.as_deref())
    }
}

/// Boxed, because most routes have one of them at most.
#[derive(Debug, Deserialize)]
pub struct Filters {
    pub request_headers: Option<Box<HeaderFilter>>,
    pub response_headers: Option<Box<HeaderFilter>>,
    pub rewrite: Option<Box<Rewrite>>,
    pub redirect: Option<Box<Redirect>>,
    pub cors: Option<Box<Cors>>,
    pub mirrors: Option<Vec<Mirror>>,
}

#[derive(Debug, Deserialize)]
pub struct Rewrite {
    #[serde(default, deserialize_with = "host_header")]
    pub host: Option<HeaderValue>,
    pub path: Option<NewPath>,
}

fn host_header<'de, D: Deserializer<'de>>(from: D) -> Result<Option<HeaderValue>, D::Error> {
    let host = Option::<String>::deserialize(from)?;
    let value = host.map(|host| HeaderValue::from_str(&in_brackets(&host)));
    value.transpose().map_err(D::Error::custom)
}

#[derive(Debug, Deserialize)]
pub struct Mirror {
    /// The name or id of a service that need not exist.
    pub service: String,
    pub percent: f64,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Backend {
    pub service: Option<String>,
    pub weight: u32,
    pub status: u16,
    pub filters: Option<Arc<Filters>>,
}

/// In milliseconds.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct RouteTimeouts {
    pub request: Option<u32>,
    pub attempt: Option<u32>,
    connect: Option<u32>,
    write: Option<u32>,
    read: Option<u32>,
}

impl RouteTimeouts {
    /// Those of a service, as far as the route does not replace them.
    pub fn over(self, service: Timeouts) -> Timeouts {
        Timeouts {
            connect: self.connect.map_or(service.connect, millis),
            write: self.write.map_or(service.write, millis),
            read: self.read.map_or(service.read, millis),
        }
    }
}

#[derive(Debug, Deserialize)]
pub struct Retry {
    /// After the first one.
    pub attempts: u32,
    pub statuses: Option<Vec<u16>>,
    /// In milliseconds.
    pub backoff: u32,
}

pub fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}
