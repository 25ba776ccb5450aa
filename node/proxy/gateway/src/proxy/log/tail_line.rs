//! Builds the line that `troop tail` shows for a request. The query, the headers and the body may contain credentials,
//! so they are never copied.

use crate::proxy::{
    RequestState,
    log::exchange_log::{Tailed, millis_since},
};
use troop_api_types::{
    tail::{OfferedRequest, TailedRequest},
    traffic::TrafficEntity,
};
use troop_http::{ClientRequest, KnownHeader};
use troop_stdx::clock::now_ms;
use troop_traffic::{Cause, ErrorKind};
use uuid::Uuid;

/// The maximum length of the method, host and path in a line. Clients control these values, and a line must stay small.
const TEXT_MAX_BYTES: usize = 200;

impl RequestState<'_> {
    /// Offers the request's line to the watches, and returns it for the case that the exchange fails later.
    #[cold]
    #[inline(never)]
    pub fn offer_to_tail(
        &self,
        request: &ClientRequest,
        status: u16,
        upstream_ms: Option<u32>,
    ) -> Box<Tailed> {
        let offered = OfferedRequest {
            route: self.routing.route,
            service: self.routing.service,
            // For an error, use its HTTP status, even if the client gets a gRPC status instead.
            status: self.error().map_or(status, |kind| kind.status),
            consumer: self.consumer_or_refused(),
            client: self.address.ip(),
            duration_ms: millis_since(self.started),
        };
        let line = self.tail_line(request, &offered, upstream_ms);
        self.client.worker.tail.offer(&offered, || line.clone());
        Box::new(Tailed { offered, line })
    }

    fn tail_line(
        &self,
        request: &ClientRequest,
        offered: &OfferedRequest,
        upstream_ms: Option<u32>,
    ) -> TailedRequest {
        let status = offered.status;
        let entity = |id: Uuid| (!id.is_nil()).then_some(TrafficEntity { id, name: None });
        let authority = match request.target_host() {
            "" => request.headers.get(KnownHeader::Host).unwrap_or_default(),
            host => host.as_bytes(),
        };
        let host = authority.rsplit(|byte| *byte == b'@').next();
        let path = request.target_bytes().split(|byte| b"?#;".contains(byte)).next();
        // Operators turn request sampling off if their paths contain secrets, so that setting also hides the path here.
        let shows_path = self.client.worker.options.samples_requests;
        let last_failed = self.attempt_log.failures.last().map(|(backend, _)| *backend);
        let of_upstream = (status >= 400).then(|| ErrorKind::new(status, Cause::UpstreamStatus));
        let error = self
            .cause
            .as_deref()
            .or(of_upstream.as_ref())
            .map(|kind| kind.shown(1));
        TailedRequest {
            at_ms: now_ms(),
            request_id: self.id.as_str().to_owned(),
            method: shortened(request.method.as_str().as_bytes()),
            host: shortened(host.unwrap_or_default()),
            path: path
                .filter(|path| shows_path && path.starts_with(b"/"))
                .map(shortened),
            status,
            duration_ms: offered.duration_ms,
            upstream_ms,
            route: entity(offered.route),
            service: entity(offered.service),
            consumer: offered.consumer.and_then(entity),
            client: self.client.worker.counted_address(self.address),
            target: self.attempt_log.current_backend().or(last_failed),
            cause: error.as_ref().map(|error| error.cause.clone()),
            plugin: error.as_ref().and_then(|error| error.plugin.clone()),
            reason: error.as_ref().and_then(|error| error.reason),
            entity: error.as_ref().and_then(|error| error.entity),
            message: error.map(|error| error.message),
            is_late: false,
        }
    }
}

fn shortened(text: &[u8]) -> String {
    let (prefix, rest) = text.split_at(text.len().min(TEXT_MAX_BYTES));
    let mark = if rest.is_empty() { "" } else { "…" };
    format!("{}{mark}", String::from_utf8_lossy(prefix))
}
