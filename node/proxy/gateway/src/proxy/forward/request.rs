//! Builds the request for one attempt from the client's request and the plugins' edits, and sends it.

use crate::{
    proxy::{
        RequestState, access::admit::wait_for_turn, client::Client, route::routed_request::RoutedRequest,
    },
    upstream::{
        attempt::{Attempt, NoResponse, UpstreamBody, UpstreamResponse},
        context::UpstreamRequest,
        http1::{
            connection::UpstreamConnection,
            early_refusal,
            request_body::{Http1RequestBody, announces_empty_body},
            request_head::ForwardedHeaders,
            response_head::Expected,
        },
        http2::{
            request_body::{BodyOwner, SharedRequestBody},
            send::escaped,
        },
        pool::PoolGuard,
        sent_requests::SentRequests,
    },
};
use http::{HeaderValue, Method, Uri, Version};
use std::{borrow::Cow, rc::Rc};
use troop_backends::HashInputs;
use troop_compiled::Service;
use troop_http::{
    HeaderOverlay, HeaderScan, InterimResponses, KnownHeader, OptionalBody, ProxyError, RequestId,
};
use troop_plugin_api::UpstreamEdits;
use troop_router::RouteHosts;
use troop_telemetry::masked_target;

impl<'c> RequestState<'c> {
    /// Makes one attempt, and returns when the response head has arrived. After a failure, `body` is ready for another
    /// attempt. `length` is the length of the body before it was buffered.
    pub async fn attempt(
        &mut self,
        routed: &RoutedRequest<'_>,
        service: &Service,
        body: &mut OptionalBody,
        length: Option<u64>,
    ) -> Result<UpstreamResponse, Box<NoResponse>> {
        self.prepare_tracing(routed);
        let edits = &self.edits;
        let headers = HeaderOverlay::new(&routed.request.headers, &edits.headers);
        let rescanned = headers
            .changes_gateway_headers()
            .then(|| HeaderScan::scan(headers));
        let scan = rescanned.as_ref().unwrap_or(&routed.target.scan);
        let target = routed.upstream_target(service, edits.path.as_deref(), edits.query.as_deref());
        let is_logged = self.chain.logs_details;
        self.upstream_target = is_logged.then(|| masked_target(&target, self.shared.hidden()));
        let address_text = self.address_text();
        let upstream_edits = edits.upstream.as_deref();
        let forwarded = forwarded_headers(self.client, &self.id, routed, &address_text, upstream_edits);
        let method = edits.method.as_ref().unwrap_or(&routed.request.method);
        if let Some(limit) = &service.limit {
            self.attempt_log.begins_at = None;
            Box::pin(wait_for_turn(self.client, limit, service.timeouts.connect)).await?;
        }
        let (host, preserved_hosts) = sent_host(routed, edits.host.as_ref());
        let request = UpstreamRequest {
            method,
            target: &target,
            headers,
            scan,
            forwarded: &forwarded,
            host,
            preserved_hosts,
            expected: Expected {
                head_only: *method == Method::HEAD,
                websocket: routed.request.version != Version::HTTP_10 && scan.wants_websocket(),
                trailers: scan.wants_trailers,
                hints: InterimResponses::accepts_hints(routed.request),
            },
            client_pool: &self.client.cache.client_pool,
            hash_inputs: HashInputs {
                of_scripts: self.shared.hash_value(),
                identity: self.identity.as_ref(),
                address: self.address,
                headers,
                arrived: Some((routed.request, &self.chain.secrets)),
                path: &routed.target.path,
                query: edits
                    .query
                    .as_deref()
                    .unwrap_or(routed.target.query.trim_start_matches('?')),
                captures: &|| routed.captures(),
            },
        };
        let (client, worker) = (self.client, &self.client.worker);
        let context = worker.upstream_context(&client.timer, Some(&client.interim));
        let mut attempt = Attempt::new(routed.config, service, &request, &context, &mut self.attempt_log);
        if service.http2 {
            if !is_valid_in_http2(request.host, &target) {
                return Err(ProxyError::BadRequest.into());
            }
            let shared_body = SharedRequestBody::new(
                body.take_or_empty(),
                Rc::clone(context.timer),
                service.timeouts.read,
            );
            let owner = BodyOwner::new(&shared_body);
            // The future is boxed, so that HTTP/1.1 requests do not reserve the memory that HTTP/2 needs.
            let result = Box::pin(attempt.send_http2(&shared_body)).await;
            self.received = self.received.max(shared_body.received());
            shared_body.count_rest(client.count_rest_of_upload(self.received));
            return Ok(result
                .inspect_err(|_| body.set(shared_body.close()))?
                .with_request_body(owner));
        }
        self.buffers_response = routed.found.payload.settings.response_buffering;
        let announces_empty = announces_empty_body(method, routed.request.version, scan.has_length, length);
        let mut upstream_body = Http1RequestBody::new_announced(body.take(), announces_empty);
        let result = attempt.send_http1(&mut upstream_body).await;
        // After a plugin's failover, the body comes from memory and has received nothing.
        self.received = self.received.max(upstream_body.received());
        let mut response = match result {
            Ok(response) => response,
            Err(failed) => {
                body.set(upstream_body.into_inner());
                return Err(failed);
            }
        };
        if !upstream_body.is_done() && self.client.is_stream && *method != Method::HEAD {
            return Ok(Box::pin(early_response(response, upstream_body, client)).await);
        }
        if *method == Method::HEAD && routed.request.method != Method::HEAD {
            // A plugin changed the method to `HEAD`, so `Content-Length` describes a body that the client will not get.
            response.head.headers.remove_known(KnownHeader::ContentLength);
        }
        Ok(with_rest_of_request(response, upstream_body, client))
    }

    #[inline(always)]
    fn prepare_tracing(&mut self, routed: &RoutedRequest<'_>) {
        if let Some(exchange_trace) = &self.exchange_trace {
            exchange_trace.inject(
                self.client.worker.options.tracing.as_ref(),
                &mut self.edits.headers,
            );
        }
        if self.chain.exports_spans
            || self
                .exchange_trace
                .as_ref()
                .is_some_and(|traced| traced.trace.sampled)
        {
            let recorder = routed.config.instances.recorder.as_ref();
            self.attempt_log
                .sent
                .get_or_insert_with(|| Box::new(SentRequests::new(recorder)));
        }
    }

    /// Stores the upstream path and query for the log. Kong: the log record of a request that a plugin ended shows
    /// where the request would have been sent.
    #[cold]
    pub fn keep_unused_target(&mut self, routed: &RoutedRequest<'_>) {
        let (path, query) = (self.edits.path.as_deref(), self.edits.query.as_deref());
        let service = routed.found.payload.service.as_deref();
        let target = service.map(|service| routed.upstream_target(service, path, query));
        self.upstream_target = target.map(|target| masked_target(&target, self.shared.hidden()));
    }

    fn address_text(&self) -> Cow<'c, str> {
        if self.address == self.client.remote {
            Cow::Borrowed(&self.client.address_text)
        } else {
            Cow::Owned(self.address.to_string())
        }
    }
}

/// Returns the `Host` to send instead of the backend's name, if any, and the hosts of the route if it is the client's.
#[inline(always)]
pub(super) fn sent_host<'a>(
    routed: &'a RoutedRequest<'_>,
    edited: Option<&'a HeaderValue>,
) -> (Option<&'a str>, Option<&'a RouteHosts>) {
    if let Some(host) = edited.and_then(|host| host.to_str().ok()) {
        return (Some(host), None);
    }
    let host = routed.target.host.as_str();
    match &routed.found.payload.settings.preserved_hosts {
        Some(hosts) if !host.is_empty() => (Some(host), Some(hosts)),
        _ => (None, None),
    }
}

type Http1Response = UpstreamResponse<(Box<UpstreamConnection>, PoolGuard)>;

/// Handles a response that an HTTP/1.1 upstream sent before the end of the request body, for a client on an HTTP/2
/// stream.
async fn early_response(
    mut response: Http1Response,
    request_body: Http1RequestBody,
    client: &Rc<Client>,
) -> UpstreamResponse {
    early_refusal::await_body(&response.head, &mut response.body.0).await;
    with_rest_of_request(response, request_body, client)
}

#[inline(always)]
fn with_rest_of_request(
    response: Http1Response,
    request_body: Http1RequestBody,
    client: &Rc<Client>,
) -> UpstreamResponse {
    response.with_body(|(connection, pool_guard)| UpstreamBody::Http1 {
        request_body: request_body.rest(&connection, |received| {
            Some(client.count_rest_of_upload(received))
        }),
        connection,
        pool_guard,
    })
}

/// Whether `host` and `target` form a valid URI for HTTP/2. Clients can send hosts that do not, such as one with
/// percent-encoding, and that must not count as a failure of the service. `host` is `None` if the backend's host is
/// sent.
fn is_valid_in_http2(host: Option<&str>, target: &str) -> bool {
    Uri::try_from(format!("http://{}{}", host.unwrap_or("backend"), escaped(target))).is_ok()
}

#[inline(always)]
pub(super) fn forwarded_headers<'a>(
    client: &'a Client,
    id: &'a RequestId,
    routed: &'a RoutedRequest<'_>,
    address: &'a str,
    edits: Option<&'a UpstreamEdits>,
) -> ForwardedHeaders<'a> {
    let worker = &client.worker;
    let version = routed.request.version;
    // The cached header lines are not used for HTTP/1.0, because a connection may mix HTTP/1.0 and 1.1 requests, whose
    // `Via` values differ.
    let lines = (version != Version::HTTP_10).then_some(&client.cache.forwarded_lines);
    let (host, port, connection_lines) = if routed.found.payload.settings.preserve_port {
        let port = routed.public_port(client);
        // The cached header lines contain the listener's port, so they are usable only if the ports match.
        (
            routed.target.host.as_str(),
            port,
            lines.filter(|_| port == &*client.port_text),
        )
    } else {
        (routed.host, &*client.port_text, lines)
    };
    ForwardedHeaders {
        client: address,
        connection: &client.address_text,
        trusted: client.trusted.get(),
        scheme: client.scheme().as_str(),
        host,
        port,
        path: routed.target.raw_path,
        prefix: routed.stripped_prefix(),
        via: match version {
            Version::HTTP_10 => &worker.via_10,
            Version::HTTP_2 => &worker.via_2,
            Version::HTTP_3 => &worker.via_3,
            _ => &worker.via_11,
        },
        request_id: id.as_bytes(),
        sends_request_id: worker.options.sends_request_id,
        connection_lines,
        edits,
    }
}
