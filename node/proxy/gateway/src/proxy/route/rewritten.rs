//! What the router sees of a request that plugins changed in `rewrite`.
//!
//! Kong: method, query and headers count as they were changed, `Host` among them. The path is always the client's: a
//! new one is for the upstream only. Changes in `access` do not count, also when the route is found again.

use http::Method;
use std::rc::Rc;
use troop_http::{CheckedHost, ClientRequest, HeaderTable, HostCache, ProxyError};
use troop_plugin_api::RequestEdits;

pub(crate) struct RewrittenHead {
    pub method: Method,
    /// Without the question mark; `None` if it is the client's.
    pub query: Option<String>,
    pub headers: HeaderTable,
    /// `None` if it is the client's.
    pub host: Option<Rc<CheckedHost>>,
}

impl RewrittenHead {
    /// `None` if nothing was changed that the router reads. `hosts` is that of the connection.
    pub fn of(
        request: &ClientRequest,
        edits: &RequestEdits,
        hosts: &HostCache,
    ) -> Result<Option<Box<Self>>, ProxyError> {
        if edits.headers.is_empty() && edits.method.is_none() && edits.query.is_none() {
            return Ok(None);
        }
        let mut headers = request.headers.clone();
        headers.apply(&edits.headers);
        let host = match (edits.headers.touches("host"), headers.first("host")) {
            (false, _) => None,
            // It may be made of what the client sent, so it is checked like the client's own.
            (true, Some(host)) => Some(hosts.check(host).ok_or(ProxyError::BadRequest)?),
            (true, None) => Some(Rc::default()),
        };
        Ok(Some(Box::new(RewrittenHead {
            method: edits.method.as_ref().unwrap_or(&request.method).clone(),
            query: edits.query.clone(),
            headers,
            host,
        })))
    }
}
