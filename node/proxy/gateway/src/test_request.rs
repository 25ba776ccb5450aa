//! Sends a test request through the proxy as a client would, and traces each step. It runs on a worker's thread,
//! because plugins keep state there. It uses a separate configuration and connection, so that ordinary requests have no
//! extra cost. Test requests do not appear in the access log.

use crate::{
    downstream::{client_io::ClientIo, http1},
    proxy::{
        client::{Client, ClientSource, port_connection::PortConnection, tls::TlsInfo},
        worker::Worker,
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, future::join3, stream};
use http::{HeaderName, HeaderValue, Method, Request, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1::handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::{
    net::Ipv4Addr,
    rc::Rc,
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::{
    net::UnixStream,
    sync::{mpsc, oneshot},
    task::{spawn_blocking, spawn_local},
    time::interval,
};
use troop_api_types::routing::{Step, StepResult, TriedRequest, TriedResponse};
use troop_compiled::{CompiledConfig, PortNumber, Recorder, Records, TraceSecrets, recorder::micros};
use troop_http::timer::TICK;
use troop_plugin_api::Attempt;
use troop_router::ExplainRequest;
use troop_runtime::Socket;
use troop_schema::traced_route_secrets;
use troop_traffic::{Cause, ErrorKind};
use troop_vault::script_values;

/// The maximum number of concurrent test requests. The same number may be queued, and further requests are refused.
const TEST_REQUESTS_MAX: usize = 8;
/// The time limit for a test request, which is about as long as a person will wait.
const TIME_MAX: Duration = Duration::from_secs(15);
/// How much of the response body is included in the result. People only look at the beginning.
const BODY_MAX_BYTES: usize = 4 << 10;

/// Why a test request was not sent or has no result.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum TestRequestError {
    #[error("url: expected http://host/path or https://host/path")]
    Url,
    #[error("method: '{0}' is not a method")]
    Method(String),
    #[error(
        "headers: '{0}' is not the name of a header, or its value has characters that a header may not have"
    )]
    Header(String),
    #[error("{TEST_REQUESTS_MAX} other requests are being tried; repeat it when they have ended")]
    Busy,
    #[error("the request was given up: the node is stopping, or a plugin panicked (see the node's log)")]
    GivenUp,
}

/// A test request, with the channel for its result.
pub(crate) struct TestRequest {
    request: Request<Full<Bytes>>,
    port: u16,
    /// The SNI, if the request simulates a TLS connection.
    sni: Option<String>,
    result: oneshot::Sender<(TriedRequest, TraceSecrets)>,
}

/// Sends test requests to a worker.
#[derive(Clone)]
pub(crate) struct TestRequestSender(mpsc::Sender<TestRequest>);

impl TestRequestSender {
    pub fn new() -> (Self, mpsc::Receiver<TestRequest>) {
        let (sender, receiver) = mpsc::channel(TEST_REQUESTS_MAX);
        (TestRequestSender(sender), receiver)
    }

    pub async fn run(
        &self,
        request: &ExplainRequest,
        body: String,
    ) -> Result<TriedRequest, TestRequestError> {
        let (result, received) = oneshot::channel();
        let sent = self.0.try_send(TestRequest::new(request, body, result)?);
        sent.map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => TestRequestError::Busy,
            mpsc::error::TrySendError::Closed(_) => TestRequestError::GivenUp,
        })?;
        let (mut tried, mut secrets) = received.await.map_err(|_| TestRequestError::GivenUp)?;
        // Mask on a blocking thread, because searching large headers for many secrets is too slow for a worker's
        // thread.
        let masking = spawn_blocking(move || {
            script_values::all()
                .iter()
                .for_each(|value| secrets.add_value(value));
            secrets.mask(&mut tried);
            tried
        });
        masking.await.map_err(|_| TestRequestError::GivenUp)
    }
}

impl TestRequest {
    fn new(
        wanted: &ExplainRequest,
        body: String,
        result: oneshot::Sender<(TriedRequest, TraceSecrets)>,
    ) -> Result<Self, TestRequestError> {
        let url: Uri = wanted.url.parse().map_err(|_| TestRequestError::Url)?;
        let authority = url.authority().ok_or(TestRequestError::Url)?;
        let (sni, port) = match url.scheme_str() {
            Some("http") => (None, 80),
            Some("https") => (Some(authority.host().to_owned()), 443),
            _ => return Err(TestRequestError::Url),
        };
        let method = wanted.method.to_ascii_uppercase();
        let mut request = Request::new(Full::from(body));
        *request.method_mut() =
            Method::from_bytes(method.as_bytes()).map_err(|_| TestRequestError::Method(method))?;
        let target = url.path_and_query().map_or("/", |target| target.as_str());
        *request.uri_mut() = target.parse().map_err(|_| TestRequestError::Url)?;
        let host = troop_stdx::header_value(authority.as_str()).map_err(|_| TestRequestError::Url)?;
        request.headers_mut().insert(header::HOST, host);
        for (name, value) in &wanted.headers {
            let refused = || TestRequestError::Header(name.clone());
            let parsed: HeaderName = name.parse().map_err(|_| refused())?;
            let value = troop_stdx::header_value(value.as_bytes()).map_err(|_| refused())?;
            if parsed == header::HOST {
                request.headers_mut().insert(parsed, value);
            } else {
                // Appending fails if there are more headers than a `HeaderMap` can hold.
                request
                    .headers_mut()
                    .try_append(parsed, value)
                    .map_err(|_| refused())?;
            }
        }
        Ok(TestRequest {
            port: authority.port_u16().unwrap_or(port),
            request,
            sni,
            result,
        })
    }

    async fn run(self, shared: Rc<Worker>) {
        if self.result.is_closed() {
            // The caller gave up while this request was queued, and does not expect it to be sent now.
            return;
        }
        let started = Instant::now();
        let recorder = Recorder::new(started);
        let mut config = CompiledConfig::clone(&shared.config());
        config.share = None;
        config.instances = config.instances.recorded(recorder.clone());
        let worker = shared.with_config(config);
        // The new worker's clock was created after `started`, so the start time is computed backwards from now.
        let now = Instant::now();
        // Round up, so that no attempt appears to begin before the preceding step has ended.
        let before_us = micros(now.duration_since(started)) + 1;
        let request_started_us = worker.unix_us_at(now).saturating_sub(before_us);
        let response = tokio::select! {
            response = exchange(&worker, self.request, self.port, self.sni) => response,
            () = tick(&worker) => Err(format!("there was no complete response within {} seconds", TIME_MAX.as_secs())),
        };
        let took_us = micros(started.elapsed());
        let Records {
            mut steps,
            end,
            causes,
            mut requests,
            instances,
            mut secrets,
            ..
        } = recorder.take();
        let config = worker.config();
        for id in instances {
            for value in config.instances.secrets_of(id, &config.model) {
                secrets.add_value(&value);
            }
        }
        let route = end
            .route
            .as_ref()
            .and_then(|route| serde_json::to_value(&*config.model.route(route.id)?.record).ok());
        if let Some(Value::Object(route)) = route {
            traced_route_secrets(route)
                .iter()
                .for_each(|value| secrets.add_value(value));
        }
        for (at, attempt) in end.attempts.iter().enumerate() {
            let cause = causes.of_attempt(&end.attempts, at);
            steps.push(Step {
                request: requests.remove(&at),
                ..service_step(attempt, cause, request_started_us)
            });
        }
        steps.sort_by_key(|step| step.started_us);
        if response.is_err() {
            steps.extend(silent_service(&steps, took_us, StepResult::Unfinished));
        } else if let Some(kind) = causes.request.as_ref().filter(|kind| kind.status >= 500)
            && !matches!(kind.cause, Cause::PluginFailed | Cause::PluginResponse)
        {
            let error = kind.message("the target");
            steps.extend(silent_service(&steps, took_us, StepResult::Failed { error }));
        }
        let (response, error) = match response {
            Ok(response) => (Some(response), None),
            Err(error) => (None, Some(error)),
        };
        let tried = TriedRequest {
            response,
            error,
            took_us,
            route: end.route,
            service: end.service,
            consumer: end.consumer,
            steps,
            cause: causes.request.map(|kind| kind.shown(1)),
        };
        // Sending fails if the caller has disconnected and no longer waits for the result.
        _ = self.result.send((tried, secrets));
    }
}

/// Runs test requests until the worker ends.
pub(crate) async fn serve(worker: Rc<Worker>, test_requests: mpsc::Receiver<TestRequest>) {
    let received = stream::unfold(test_requests, async |mut test_requests| {
        Some((test_requests.recv().await?, test_requests))
    });
    received
        .for_each_concurrent(TEST_REQUESTS_MAX, |job| {
            // Each test request gets a separate task, so that a plugin's panic ends only that request.
            let running = spawn_local(job.run(Rc::clone(&worker)));
            async move { _ = running.await }
        })
        .await;
}

/// Drives the timers of the temporary worker, and returns when the time limit for a test request has passed.
async fn tick(worker: &Worker) {
    let (started, mut ticks) = (Instant::now(), interval(TICK));
    while started.elapsed() < TIME_MAX {
        ticks.tick().await;
        worker.timers.tick();
    }
}

/// Sends the request over an in-process connection, acting as its client. Returns after the `log` phase has run.
async fn exchange(
    worker: &Rc<Worker>,
    request: Request<Full<Bytes>>,
    port: u16,
    sni: Option<String>,
) -> Result<TriedResponse, String> {
    let broken = |error: hyper::Error| format!("the connection was closed: {error}");
    let (ours, theirs) = UnixStream::pair().map_err(|error| error.to_string())?;
    let source = ClientSource {
        address: Some((Ipv4Addr::LOCALHOST, 0).into()),
        forwarded_address: None,
        permit: None,
        slot: worker.admission.connections.add(),
    };
    let tls = sni.map(|sni| TlsInfo {
        protocol: "TLSv1.3",
        cipher: "TLS_AES_256_GCM_SHA384",
        sni: Some(sni),
        http2: false,
        asked_for_certificate: true,
        certificates: Vec::new(),
    });
    let listener = Some((Ipv4Addr::LOCALHOST, port).into());
    let (config, number) = (worker.config(), PortNumber::Tcp(port));
    let on_port = config.listeners.ports.get(number).map(|listener_port| {
        let sni = tls.as_ref().and_then(|tls| tls.sni.as_deref());
        (listener_port.settings, PortConnection::new(number, sni, None))
    });
    let mut client = Client::new(Rc::clone(worker), source, listener, tls, worker.next_connection());
    if let Some((settings, connection)) = on_port {
        client = client.on_port(settings, connection);
    }
    let serving = http1::serve_connection(Rc::new(client), ClientIo::Plain(Socket::Unix(theirs)));
    let (mut sender, connection) = handshake(TokioIo::new(ours)).await.map_err(broken)?;
    let receiving = async move {
        let (head, body) = sender.send_request(request).await.map_err(broken)?.into_parts();
        let (body, is_cut) = beginning(body).await.map_err(broken)?;
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        Ok(TriedResponse {
            status: head.status.as_u16(),
            headers: head
                .headers
                .iter()
                .map(|(name, value)| (name.to_string(), text(value)))
                .collect(),
            body: String::from_utf8_lossy(&body).into_owned(),
            is_cut,
        })
    };
    // The client side closes after the response, which in turn ends the worker's side.
    let (response, _, ()) = join3(receiving, connection, serving).await;
    response
}

async fn beginning(mut body: Incoming) -> Result<(Vec<u8>, bool), hyper::Error> {
    let mut read = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            read.extend_from_slice(&data);
        }
        if read.len() > BODY_MAX_BYTES {
            read.truncate(BODY_MAX_BYTES);
            return Ok((read, true));
        }
    }
    Ok((read, false))
}

/// Returns a step for the service if the trace has neither an attempt nor an unfinished plugin. The `log` phase sees
/// only attempts that got an address, so in this case the gateway was still waiting for the service or could not call
/// it.
fn silent_service(steps: &[Step], took_us: u64, result: StepResult) -> Option<Step> {
    let is_explained = steps
        .iter()
        .any(|step| step.phase == "service" || step.result == StepResult::Unfinished);
    let last_end_us = steps.last().map_or(0, |step| step.started_us + step.took_us);
    (!is_explained).then(|| Step {
        phase: "service".into(),
        plugin: None,
        id: None,
        address: None,
        started_us: last_end_us,
        took_us: took_us.saturating_sub(last_end_us),
        result,
        edits: Vec::new(),
        request: None,
    })
}

fn service_step(attempt: &Attempt, cause: Option<&ErrorKind>, request_started_us: u64) -> Step {
    let result = match (attempt.status, attempt.failed_as) {
        (Some(status), _) => StepResult::Responded { status },
        (None, None) => StepResult::Unfinished,
        (None, Some(_)) => StepResult::Failed {
            error: cause.map_or_else(
                || "no valid response".to_owned(),
                |kind| kind.message("the target"),
            ),
        },
    };
    Step {
        phase: "service".into(),
        plugin: None,
        id: None,
        address: Some(attempt.address),
        started_us: attempt.picked_at_us.saturating_sub(request_started_us),
        took_us: attempt.took_us,
        result,
        edits: Vec::new(),
        request: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &str, url: &str, headers: &[(&str, &str)]) -> Result<TestRequest, TestRequestError> {
        let headers = headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let wanted = ExplainRequest {
            method: method.to_owned(),
            url: url.to_owned(),
            headers: headers.collect(),
        };
        TestRequest::new(&wanted, String::new(), oneshot::channel().0)
    }

    #[test]
    fn a_request_has_the_host_and_path_of_its_url_and_the_headers() {
        let headers = [("X-Version", "2"), ("a", "b:c")];
        let parsed = parse("post", "https://a.test:81/x?y=1", &headers).unwrap();
        assert_eq!((parsed.port, parsed.sni.as_deref()), (81, Some("a.test")));
        let request = parsed.request;
        assert_eq!(
            (request.method(), request.uri().to_string().as_str()),
            (&Method::POST, "/x?y=1")
        );
        let expected = [("host", "a.test:81"), ("x-version", "2"), ("a", "b:c")];
        for (name, value) in expected {
            assert_eq!(request.headers()[name], value);
        }
    }

    #[test]
    fn what_is_no_request_is_named() {
        let error = |method, url, headers| parse(method, url, headers).map(drop).unwrap_err();
        assert_eq!(error("GET", "/path", &[]), TestRequestError::Url);
        assert_eq!(error("GET", "ftp://a.test", &[]), TestRequestError::Url);
        assert_eq!(
            error("G T", "http://a.test", &[]),
            TestRequestError::Method("G T".into())
        );
        assert_eq!(
            error("GET", "http://a.test", &[("no name", "x")]),
            TestRequestError::Header("no name".into())
        );
    }
}
