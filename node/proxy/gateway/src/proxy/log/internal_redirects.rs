//! Names a route in the verdict whose service redirects clients to its own internal address.
//!
//! An application builds such addresses from the `Host` header, which is the service's unless the route has
//! `preserve_host`. The response is sent on unchanged.

use crate::proxy::RequestState;
use troop_http::{ClientRequest, HeaderTable, KnownHeader, location};
use troop_telemetry::incident::{self, IncidentKind};

impl RequestState<'_> {
    /// `internal` is the address to which the service has redirected. `headers` are those for the client, in which a
    /// plugin may have corrected it.
    #[cold]
    pub fn report_internal_redirect(&self, internal: &str, request: &ClientRequest, headers: &HeaderTable) {
        let requested = request
            .headers
            .get(KnownHeader::Host)
            .unwrap_or(request.target_host_bytes());
        if !location::leads_to(headers, internal.as_bytes()) || location::leads_to(headers, requested) {
            return;
        }
        let id = self.routing.route;
        incident::report(IncidentKind::InternalRedirect, id, || {
            match self.client.worker.config_of(self.client.number).route_name(id) {
                Some(name) => format!("route {name} redirects to {internal}"),
                None => format!("route {id} redirects to {internal}"),
            }
        });
    }
}
