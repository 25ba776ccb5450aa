//! Runs a handler in tests without sockets, store or gateway.

mod records;
mod tasks;

pub use records::TestRecords;
pub use tasks::TestTasks;

use bytes::Bytes;
use futures_util::{FutureExt, future::LocalBoxFuture};
use http::{HeaderName, HeaderValue};
use serde_json::Value;
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use troop_plugin_api::{
    AccessResult, Action, Attempt, BackgroundTasks, BodyError, BodySource, Chunk, Client, ClientTls,
    Consumer, Credential, Destination, Edit, Edits, Exchange, Groups, Handler, Head, Identity, LogRecord,
    Lookup, LookupFuture, Matched, Misconfigured, Node, Peer, Phases, Plugin, PluginError, Refused, Reply,
    Request, RequestInfo, Response, Scheme, Scope, Setup, Shared, Source, Timing,
};
use troop_schema::Record;
use troop_telemetry::trace::RequestTrace;
use uuid::Uuid;

/// The input of a test: the request, the upstream's response and the records in the store.
#[derive(Default)]
pub struct TestExchange {
    pub method: Option<&'static str>,
    pub target: &'static str,
    pub headers: Vec<(&'static str, &'static str)>,
    /// The request body. Two values are special: `without end` simulates a body that never ends, and [`TOO_LARGE`] a
    /// body that is too large to read.
    pub body: &'static str,
    /// The stored credentials, each with the name of its entity type. Each credential needs a `consumer` field.
    pub credentials: Vec<(&'static str, Value)>,
    /// The ACL groups of each consumer, by consumer id.
    pub groups: HashMap<Uuid, Vec<&'static str>>,
    /// The client's identity before the handler runs.
    pub identity: Option<Identity>,
    /// The client's address; localhost if not set.
    pub address: Option<IpAddr>,
    pub tls: Option<ClientTls<'static>>,
    /// The headers of the upstream's response.
    pub response: Vec<(&'static str, &'static str)>,
    pub consumers: Vec<Arc<Consumer>>,
    pub trace: Option<RequestTrace>,
    pub attempts: Vec<Attempt>,
    /// The ids of the matched route and of its service.
    pub matched: Option<(Uuid, Uuid)>,
    pub records: Vec<(&'static str, Uuid, Value)>,
    /// Whether the client is a trusted proxy, whose forwarding headers are accepted.
    pub is_trusted: bool,
    /// How long the upstream takes to respond.
    pub latency: Option<std::time::Duration>,
    /// The chunks of the upstream's response body.
    pub pieces: Vec<&'static str>,
    /// The mock store with the entities that plugins have written.
    pub written: TestRecords,
    pub generated: Generated,
}

/// Test input that is generated at run time and may be binary. Each field is appended to the `TestExchange` field of
/// the same name.
#[derive(Default)]
pub struct Generated {
    pub headers: Vec<(String, Vec<u8>)>,
    pub body: Bytes,
    /// The status of the upstream's response; 200 if not set.
    pub status: Option<u16>,
    pub pieces: Vec<Bytes>,
}

/// The special request body that simulates a body which is too large to hold in memory.
pub const TOO_LARGE: &str = "too large";

/// The outcome of running a handler: its decision, and its changes to the request and the response.
#[derive(Debug)]
pub struct TestResult {
    pub action: Result<Option<Reply>, PluginError>,
    /// The refusal reason that the handler recorded for operators.
    pub reason: Option<Refused>,
    /// The consumer whose credential the handler has refused.
    pub refused_consumer: Option<Uuid>,
    /// The changes to the request headers for the upstream. A value of `None` means that the header was removed.
    pub edits: Vec<(String, Option<String>)>,
    pub query: Option<String>,
    pub path: Option<String>,
    pub method: Option<String>,
    pub host: Option<String>,
    pub body: Option<String>,
    pub consumer: Option<Uuid>,
    /// The status sent to the client.
    pub status: u16,
    /// The headers that the handler set on the response to the client, including those that it set in the request
    /// phases.
    pub response_headers: Vec<(String, String)>,
    /// The response with which a response filter replaced the upstream's response.
    pub replaced: Option<Reply>,
    /// The chunks of the response body, as they are sent to the client.
    pub pieces: Vec<String>,
    /// Names of headers and arguments whose values are not logged.
    pub hidden: Vec<String>,
    #[allow(dead_code, reason = "only scripts do that, see node/proxy/lua")]
    pub destination: Option<Destination>,
}

impl TestResult {
    /// Returns the status and message of the response that the handler sent itself, or `None` if it sent none.
    pub fn refused(&self) -> Option<(u16, String)> {
        let reply = self.action.as_ref().ok()?.as_ref()?;
        let message = match &reply.body {
            troop_plugin_api::ReplyBody::Message(text) => text.to_string(),
            troop_plugin_api::ReplyBody::Exact { bytes, .. } => String::from_utf8_lossy(bytes).into_owned(),
            troop_plugin_api::ReplyBody::Empty => String::new(),
        };
        Some((reply.status, message))
    }

    /// Returns the last change to a request header: `Some(None)` if it was removed, and `None` if it was not changed.
    pub fn edit(&self, name: &str) -> Option<Option<&str>> {
        let last = self.edits.iter().rev().find(|w| w.0 == name)?;
        Some(last.1.as_deref())
    }
}

pub fn consumer(id: u128, name: &str) -> Arc<Consumer> {
    let id = Uuid::from_u128(id);
    Arc::new(Consumer {
        id,
        id_text: troop_stdx::header_value(id.to_string()).expect("a uuid"),
        username: Some(troop_stdx::header_value(name).expect("a name")),
        custom_id: None,
        tags: Vec::new(),
    })
}

/// Returns the default value of each field in a schema. A record field gets the defaults of its own fields.
fn defaults(schema: &Value) -> Record {
    let fields = schema["fields"].as_array().expect("fields").iter();
    let fields = fields.filter_map(Value::as_object).flatten();
    let value = |spec: &Value| match (&spec["default"], &spec["required"]) {
        (Value::Null, Value::Bool(true)) if spec["type"] == "record" => defaults(spec).into(),
        (Value::Object(given), _) if spec["type"] == "record" => {
            let mut record = defaults(spec);
            record.extend(given.clone());
            record.into()
        }
        (default, _) => default.clone(),
    };
    fields.map(|(name, spec)| (name.clone(), value(spec))).collect()
}

/// Configures a plugin instance with the schema's defaults, overridden by `changes`.
pub fn configured(plugin: &dyn Plugin, changes: Value) -> Arc<dyn Handler> {
    configured_with(plugin, changes, &TestTasks::default())
}

pub fn configured_with(plugin: &dyn Plugin, changes: Value, tasks: &TestTasks) -> Arc<dyn Handler> {
    try_configured(plugin, changes, tasks).expect("a configuration")
}

pub fn try_configured(
    plugin: &dyn Plugin,
    changes: Value,
    tasks: &TestTasks,
) -> Result<Arc<dyn Handler>, Misconfigured> {
    let mut config = defaults(&plugin.schema().config_document());
    config.extend(changes.as_object().cloned().expect("an object"));
    let setup = Setup {
        id: Uuid::from_u128(77),
        scope: Scope::GLOBAL,
        config: &config,
        background_tasks: &(Arc::new(tasks.clone()) as Arc<dyn BackgroundTasks>),
    };
    plugin.configure(&setup)
}

impl TestExchange {
    /// Runs all phases of a handler synchronously. Panics if the handler has to wait.
    pub fn run(&self, handler: &dyn Handler) -> TestResult {
        self.run_waiting(handler)
            .now_or_never()
            .expect("nothing to wait for")
    }

    /// Runs all phases of a handler. The response phases run only if the handler lets the request pass.
    pub async fn run_waiting(&self, handler: &dyn Handler) -> TestResult {
        let mut body = TestBody {
            bytes: [self.body.as_bytes(), &self.generated.body].concat().into(),
            replaced: None,
            max_bytes: usize::MAX,
        };
        let node = Node {
            id: "n".into(),
            hostname: "h".into(),
        };
        let info = RequestInfo {
            request_id: "0123456789abcdef0123456789abcdef",
            client: Client {
                address: self.address.unwrap_or(Ipv4Addr::LOCALHOST.into()).into(),
                listener: Some((Ipv4Addr::LOCALHOST, 8000).into()),
                connection: 7,
                request: 2,
            },
            scheme: Scheme::Http,
            tls: self.tls,
            version: http::Version::HTTP_11,
            host: "gw.test",
            port: 8000,
            published_port: 8000,
            peer: Peer {
                address: self.address.unwrap_or(Ipv4Addr::LOCALHOST.into()).into(),
                port: 50_000,
                is_trusted: self.is_trusted,
            },
            started_at_us: 1_700_000_000_012_345,
            route: self.matched.map(|(route, _)| matched(route)),
            service: self.matched.map(|(_, service)| matched(service)),
            captures: &Vec::new,
            upstream_target: &String::new,
            stripped_prefix: "",
            node: &node,
        };
        let mut exchange = Exchange::new(Request::new(self, &mut body), info, self);
        if handler.phases().has(Phases::REWRITE) {
            let rewritten = match handler.rewrite(&mut exchange) {
                AccessResult::Done(action) => action,
                AccessResult::Later(future) => future.await,
            };
            assert!(matches!(rewritten, Ok(Action::Continue)), "{rewritten:?}");
        }
        if let Some(identity) = &self.identity {
            exchange.authenticate(identity.clone());
        }
        let action = match handler.access(&mut exchange) {
            AccessResult::Done(action) => action,
            AccessResult::Later(future) => future.await,
        };
        exchange.request.remove_received(handler.identity_headers());
        let action = match action {
            Ok(Action::Continue) => match handler.before_forward(&mut exchange) {
                AccessResult::Done(action) => action,
                AccessResult::Later(future) => future.await,
            },
            ended => ended,
        };
        if let Some(preparing) = handler.prepare_filters(&exchange) {
            preparing.await;
        }
        let consumer = exchange.identity().map(|i| i.consumer.id);
        let response_headers = exchange.response_headers.take().into_iter().map(edit);
        let response_headers = response_headers.filter_map(|(name, value)| Some((name, value?)));
        let response_headers = response_headers.collect();
        let (request, mut shared, identity) = exchange.into_parts();
        let mut request_edits = request.into_edits();
        let header_edits = request_edits.headers.clone();
        TestResult {
            action: action.map(|v| match v {
                Action::Continue => None,
                Action::Respond(reply) => Some(*reply),
            }),
            reason: shared.explained_refusal().cloned(),
            refused_consumer: shared.value(troop_plugin_api::keys::REFUSED_CONSUMER).copied(),
            edits: request_edits.headers.take().into_iter().map(edit).collect(),
            query: request_edits.query,
            path: request_edits.path,
            method: request_edits.method.map(|method| method.to_string()),
            host: request_edits
                .host
                .map(|host| host.to_str().expect("text").to_owned()),
            body: body.replaced.map(|b| String::from_utf8_lossy(&b).into_owned()),
            consumer,
            status: 0,
            response_headers,
            replaced: None,
            pieces: Vec::new(),
            hidden: Vec::new(),
            destination: request_edits.upstream.and_then(|upstream| upstream.destination),
        }
        .with_response(self, &header_edits, handler, &mut shared, identity.as_ref())
        .await
    }

    fn all_headers(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let generated = self
            .generated
            .headers
            .iter()
            .map(|h| (h.0.as_str(), h.1.as_slice()));
        self.headers
            .iter()
            .map(|h| (h.0, h.1.as_bytes()))
            .chain(generated)
    }
}

impl TestResult {
    /// Runs the phases of the response in which the handler takes part.
    async fn with_response(
        mut self,
        test: &TestExchange,
        request_edits: &Edits,
        handler: &dyn Handler,
        shared: &mut Shared,
        identity: Option<&Identity>,
    ) -> TestResult {
        if let (Ok(None), Some(latency)) = (&self.action, test.latency) {
            tokio::time::sleep(latency).await;
        }
        let head = TestExchange {
            headers: test.response.clone(),
            ..TestExchange::default()
        };
        let fixed = test
            .pieces
            .iter()
            .map(|piece| Bytes::from_static(piece.as_bytes()));
        let pieces = Vec::from_iter(fixed.chain(test.generated.pieces.iter().cloned()));
        let status = test.generated.status.unwrap_or(200);
        let body: Option<Bytes> = (handler.phases().has(Phases::RESPONSE)).then(|| pieces.concat().into());
        let response = Response::new(status, Source::Upstream, &head, test).to(identity);
        let mut response = response
            .with_request_edits(request_edits)
            .with_body(body.as_ref());
        if handler.phases().has(Phases::RESPONSE) {
            handler.response(shared, &mut response).await.expect("a response");
        }
        if handler.phases().has(Phases::UNFILTERED) {
            let sent: &dyn Head = &head;
            assert!(handler.replace_response(shared, Some((status, sent))).is_none());
            handler.read_unfiltered_head(shared, status, &head);
        }
        if handler.phases().has(Phases::HEADER_FILTER) {
            handler.header_filter(shared, &mut response).expect("a response");
        }
        let mut response_edits = response.into_edits();
        self.status = response_edits.status;
        self.replaced = response_edits.reply.map(|reply| *reply);
        for (at, piece) in pieces.iter().enumerate() {
            let mut chunk = Chunk {
                data: piece.clone(),
                last: at + 1 == pieces.len(),
            };
            if handler.phases().has(Phases::UNFILTERED) {
                handler.read_unfiltered_body(shared, &chunk);
            }
            if handler.phases().has(Phases::BODY_FILTER) {
                handler.body_filter(shared, &mut chunk).expect("a chunk");
            }
            if handler.phases().has(Phases::BODY_READ) {
                handler.read_body(shared, &chunk);
            }
            self.pieces
                .push(String::from_utf8_lossy(&chunk.data).into_owned());
            if chunk.last {
                break;
            }
        }
        let edits = response_edits.headers.take().into_iter().map(edit);
        self.response_headers
            .extend(edits.filter_map(|(name, value)| Some((name, value?))));
        if handler.phases().has(Phases::LOG) {
            handler.log(&record(test, request_edits, &head, shared, identity, self.status));
        }
        self.hidden = shared.hidden().to_vec();
        self
    }
}

fn record<'a>(
    test: &'a TestExchange,
    request_edits: &'a Edits,
    response: &'a TestExchange,
    shared: &'a Shared,
    identity: Option<&'a Identity>,
    status: u16,
) -> LogRecord<'a> {
    LogRecord {
        request_id: "0123456789abcdef0123456789abcdef",
        request: test,
        request_edits,
        scheme: Scheme::Http,
        tls: test.tls,
        port: 8000,
        upstream_target: None,
        request_body_bytes: (test.body.len() + test.generated.body.len()) as u64,
        status,
        response,
        response_body_bytes: 0,
        source: Source::Upstream,
        attempts: &test.attempts,
        timing: Timing::default(),
        client: test.address.unwrap_or(Ipv4Addr::LOCALHOST.into()).into(),
        started_at_ms: 1_700_000_000_012,
        route: test.matched.map(|(route, _)| matched(route)),
        service: test.matched.map(|(_, service)| matched(service)),
        identity,
        trace: test.trace.as_ref(),
        shared,
    }
}

fn matched<'a>(id: Uuid) -> Matched<'a> {
    Matched {
        id,
        name: None,
        host: None,
    }
}

fn edit(edit: Edit) -> (String, Option<String>) {
    let text = |v: HeaderValue| String::from_utf8_lossy(v.as_bytes()).into_owned();
    let name = |n: HeaderName| n.as_str().to_owned();
    match edit {
        Edit::Set(n, v) | Edit::Add(n, v) => (name(n), Some(text(v))),
        Edit::Remove(n) => (name(n), None),
    }
}

impl Head for TestExchange {
    fn method(&self) -> &str {
        self.method.unwrap_or("GET")
    }

    fn target(&self) -> &str {
        self.target
    }

    fn first(&self, name: &str) -> Option<&[u8]> {
        self.all_headers().find(|h| h.0 == name).map(|h| h.1)
    }

    fn each_of(&self, name: &str, visit: &mut dyn FnMut(&[u8])) {
        self.all_headers()
            .filter(|h| h.0 == name)
            .for_each(|h| visit(h.1));
    }

    fn each(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.all_headers().for_each(|h| visit(h.0, h.1));
    }
}

struct TestBody {
    bytes: Bytes,
    replaced: Option<Bytes>,
    max_bytes: usize,
}

impl BodySource for TestBody {
    fn read(&mut self) -> LocalBoxFuture<'_, Result<Bytes, BodyError>> {
        let (body, limit_bytes) = (
            self.replaced.as_ref().unwrap_or(&self.bytes).clone(),
            self.max_bytes,
        );
        Box::pin(async move {
            if &body[..] == b"without end" {
                std::future::pending::<()>().await;
            }
            if body.len() > limit_bytes || body == TOO_LARGE {
                return Err(BodyError::TooLarge { limit_bytes });
            }
            Ok(body)
        })
    }

    fn is_known_empty(&self) -> bool {
        self.replaced.as_ref().unwrap_or(&self.bytes).is_empty()
    }

    fn limit(&mut self, max_bytes: u64) {
        self.max_bytes = usize::try_from(max_bytes).expect("a small limit");
    }

    fn replace(&mut self, body: Bytes) {
        self.replaced = Some(body);
    }
}

pub fn credential(consumer: Uuid, fields: &Value) -> Arc<Credential> {
    let id = Uuid::from_u128(99);
    let fields = fields.as_object().cloned().expect("an object");
    Arc::new(Credential::new(id, consumer, fields))
}

impl Lookup for TestExchange {
    fn credential(&self, entity: &'static str, field: &'static str, value: &str) -> LookupFuture<Credential> {
        let found = self
            .credentials
            .iter()
            .find(|(own, fields)| *own == entity && fields[field] == value);
        if let Some(record) = self.written.get(entity, field, value) {
            let id = record["id"].as_str().expect("an id").parse().expect("a uuid");
            let owner = record
                .get("consumer")
                .and_then(|consumer| consumer["id"].as_str());
            let owner = owner.map_or(Uuid::nil(), |id| id.parse().expect("a uuid"));
            return LookupFuture::now(Ok(Some(Arc::new(Credential::new(id, owner, record)))));
        }
        LookupFuture::now(Ok(found.map(|(_, fields)| {
            let owner = fields["consumer"].as_str().expect("a consumer");
            credential(owner.parse().expect("a uuid"), fields)
        })))
    }

    fn consumer_group_by_name(&self, name: &str) -> LookupFuture<troop_plugin_api::ConsumerGroup> {
        let mut records = self.records.iter();
        let found =
            records.find(|(entity, _, record)| *entity == "consumer_groups" && record["name"] == name);
        let group = found.map(|(_, id, _)| troop_plugin_api::ConsumerGroup::new(*id, name.to_owned()));
        LookupFuture::now(Ok(group.map(Arc::new)))
    }

    fn groups(&self, consumer: Uuid) -> LookupFuture<Groups> {
        let names = self.groups.get(&consumer).into_iter().flatten();
        let names = names.map(|name| name.to_string()).collect();
        LookupFuture::now(Ok(Some(Arc::new(Groups::new(names)))))
    }

    fn consumer(&self, id: Uuid) -> LookupFuture<Consumer> {
        LookupFuture::now(Ok(self.consumers.iter().find(|c| c.id == id).cloned()))
    }

    fn consumer_by_username(&self, username: &str) -> LookupFuture<Consumer> {
        let found = self
            .consumers
            .iter()
            .find(|c| c.username.as_ref().is_some_and(|n| n == username));
        LookupFuture::now(Ok(found.cloned()))
    }

    fn consumer_by_custom_id(&self, custom_id: &str) -> LookupFuture<Consumer> {
        let has_id =
            |consumer: &&Arc<Consumer>| consumer.custom_id.as_ref().is_some_and(|id| id == custom_id);
        LookupFuture::now(Ok(self.consumers.iter().find(has_id).cloned()))
    }

    fn record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record> {
        let found = self
            .records
            .iter()
            .find(|(own, own_id, _)| (*own, *own_id) == (entity, id));
        let record = found.and_then(|(_, _, record)| record.as_object().cloned());
        LookupFuture::now(Ok(record.map(Arc::new)))
    }
}
