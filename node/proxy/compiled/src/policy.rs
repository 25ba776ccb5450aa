//! The route features beyond forwarding to one service: filters, timeouts, retries, and weighted traffic splitting.
//!
//! This module does no I/O. The gateway applies the policy to requests.

pub(crate) mod cors;
pub mod headers;
pub mod path;
pub mod redirect;
pub(crate) mod weighted;

use self::{cors::Cors, headers::HeaderFilter, path::NewPath, redirect::Redirect};
use http::HeaderValue;
use std::{sync::Arc, time::Duration};
use troop_entities::{
    BackendRecord, FiltersRecord, HeaderEditsRecord, Mirror, Retry, RewriteRecord, RouteTimeouts,
};
use troop_http::{Timeouts, host::in_brackets};

/// The filters, timeouts and retry settings for the requests of a route, or of one of its weighted backends.
#[derive(Debug)]
pub struct Policy {
    /// The route's filters, followed by the backend's filters.
    pub filters: Vec<Arc<Filters>>,
    /// The status to respond with if the backend has no service.
    pub status: Option<u16>,
    pub request_timeout: Option<Duration>,
    pub attempt_timeout: Option<Duration>,
    pub retry: Option<Arc<Retry>>,
}

impl Policy {
    /// Returns the boxed policy, or `None` if it would have no effect. A route from ingress-nginx always needs one,
    /// because its extra headers are set together with the filters.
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

    /// Returns the last filter that `part` selects, so that a backend's filter overrides the route's.
    pub fn last<'p, T>(&'p self, part: impl Fn(&'p Filters) -> Option<T>) -> Option<T> {
        self.filters.iter().rev().find_map(|filters| part(filters))
    }

    /// Returns the header values that the filters set and that log records must not show.
    pub fn secrets(&self) -> Vec<String> {
        let of_headers = self
            .filters
            .iter()
            .flat_map(|filters| [&filters.request_headers, &filters.response_headers]);
        of_headers.flatten().flat_map(|filter| filter.secrets()).collect()
    }

    pub fn new_path(&self) -> Option<&NewPath> {
        self.last(|filters| filters.rewrite.as_ref()?.path.as_ref())
    }

    pub fn redirect(&self) -> Option<&Redirect> {
        self.last(|filters| filters.redirect.as_deref())
    }
}

/// The filters of a route or backend. They are boxed, because most routes have at most one.
#[derive(Debug)]
pub struct Filters {
    pub request_headers: Option<Box<HeaderFilter>>,
    pub response_headers: Option<Box<HeaderFilter>>,
    pub rewrite: Option<Box<Rewrite>>,
    pub redirect: Option<Box<Redirect>>,
    pub cors: Option<Box<Cors>>,
    pub mirrors: Option<Vec<Mirror>>,
}

impl Filters {
    /// Compiles the filters of a route or backend, if it has any.
    pub(crate) fn compile(record: Option<&FiltersRecord>) -> Result<Option<Arc<Filters>>, http::Error> {
        let Some(record) = record else {
            return Ok(None);
        };
        let headers = |edits: Option<&HeaderEditsRecord>| edits.map(HeaderFilter::compile).transpose();
        let rewrite = record.rewrite.as_deref().map(Rewrite::compile).transpose()?;
        let cors = record.cors.as_deref().map(Cors::compile).transpose()?;
        Ok(Some(Arc::new(Filters {
            request_headers: headers(record.request_headers.as_deref())?.map(Box::new),
            response_headers: headers(record.response_headers.as_deref())?.map(Box::new),
            rewrite: rewrite.map(Box::new),
            redirect: record.redirect.as_deref().map(Redirect::compile).map(Box::new),
            cors: cors.map(Box::new),
            mirrors: record.mirrors.clone(),
        })))
    }
}

#[derive(Debug)]
pub struct Rewrite {
    pub host: Option<HeaderValue>,
    pub path: Option<NewPath>,
}

impl Rewrite {
    fn compile(record: &RewriteRecord) -> Result<Self, http::Error> {
        let host = record
            .host
            .as_ref()
            .map(|host| troop_stdx::header_value(in_brackets(host).as_bytes()));
        Ok(Rewrite {
            host: host.transpose()?,
            path: record.path.as_ref().map(NewPath::compile),
        })
    }
}

#[derive(Debug)]
pub struct Backend {
    pub service: Option<String>,
    pub weight: u32,
    pub status: u16,
    pub filters: Option<Arc<Filters>>,
}

impl Backend {
    pub(crate) fn compile(record: &BackendRecord) -> Result<Self, http::Error> {
        Ok(Backend {
            service: record.service.clone(),
            weight: record.weight,
            status: record.status,
            filters: Filters::compile(record.filters.as_deref())?,
        })
    }
}

/// Returns the service's timeouts, overridden by those that the route sets.
pub(crate) fn timeouts_of(route: RouteTimeouts, service: Timeouts) -> Timeouts {
    Timeouts {
        connect: route.connect.map_or(service.connect, millis),
        write: route.write.map_or(service.write, millis),
        read: route.read.map_or(service.read, millis),
    }
}

pub fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}
