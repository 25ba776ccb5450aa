//! Endpoints that plugins add to the Admin API. They take precedence over those that the Admin API derives
//! from entities.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Response};
use troop_schema::Record;
use troop_stdx::ClientAddr;

/// A request to such an endpoint.
#[derive(Clone, Debug)]
pub struct AdminRequest {
    /// The method as sent.
    pub method: Method,
    /// Path and query as sent.
    pub target: String,
    /// The headers as sent.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
    /// The members of the body, nested by their names.
    pub fields: Record,
    /// Whether the body is a form, whose values are texts.
    pub is_form: bool,
    /// Who sent it; `None` if that is unknown.
    pub client: Option<ClientAddr>,
}

/// The endpoints of all plugins.
pub trait AdminEndpoints: Send + Sync {
    /// Their paths, with variables in braces.
    fn paths(&self) -> Vec<String>;

    /// The methods of the endpoint at this path; `None` if no plugin has one there.
    fn methods(&self, path: &str) -> Option<Vec<Method>>;

    /// Responds to a request with one of these methods.
    fn respond(&self, request: AdminRequest) -> BoxFuture<'_, Response<Bytes>>;
}
