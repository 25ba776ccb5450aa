//! The modes that convert HTTP APIs to tools. The gateway is the MCP server, and each tool call is a subrequest through
//! the gateway's routes. There are no sessions and no streams, so any node can serve any message.
//!
//! The SDK rmcp is not used. It is built around a transport and a task for each peer, whereas a plugin answers one request
//! that the proxy has already read, and must forward the messages that it does not change byte for byte.

use super::{
    access::{Acl, Subjects},
    call_log::{self, Logging},
    message::{self, INVALID_PARAMS, LIST_TOOLS, METHOD_NOT_FOUND, Message, RpcError},
    options::{Mode, NAME, Options},
    origins,
    revision::{self, Revision, VERSION_HEADER},
    tool::Tool,
    tool_request::{self, Caller},
    tool_result,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use serde_json::{Value, json};
use std::{collections::HashSet, sync::Arc, time::Duration};
use troop_plugin_api::{
    AccessResult, Action, BodyError, Exchange, Handler, Phases, PluginError, Reply, ReplyBody, Request,
    Setup,
    gateway::{self, Gateway, Offer, Subrequest, SubrequestError},
    keys,
};
use troop_plugins_shared::{
    body::reserve_parsed,
    forwarded_request,
    stop::{Stop, finish},
};
use troop_schema::Record;
use uuid::Uuid;

/// The maximum size of a tool's response, which is buffered in memory. The limit is more than a model can read.
const RESPONSE_MAX_BYTES: usize = 8 << 20;

pub(super) struct Server {
    mode: Mode,
    local_tools: Arc<ToolSet>,
    tag: Option<String>,
    /// The ACL for tools that other plugin instances define without an ACL.
    default_acl: Acl,
    has_acls: bool,
    subjects: Subjects,
    origins: Vec<String>,
    logging: Logging,
    body_max_bytes: usize,
    timeout: Duration,
    forwards_headers: bool,
    forwards_token: bool,
    /// The names of the fixed headers and query arguments that are configured for the tools. They are treated as
    /// secrets, because most of them carry API keys.
    secrets: Vec<String>,
}

/// The tools that one plugin instance defines.
struct ToolSet {
    instance: Uuid,
    route: Option<Uuid>,
    tools: Vec<Tool>,
}

/// A set of tools, with the route entity on which they are defined.
type RoutedTools = (Arc<ToolSet>, Arc<Record>);

/// A tool as a listener serves it: with its final name, and the plugin instance and route that define it.
struct Served<'a> {
    name: String,
    tool: &'a Tool,
    instance: Uuid,
    route: &'a Record,
}

impl Handler for Server {
    fn phases(&self) -> Phases {
        match self.mode {
            Mode::ConversionOnly => Phases::NONE,
            _ => Phases::BEFORE_ACCESS | Phases::ACCESS,
        }
    }

    fn secrets(&self) -> &[String] {
        &self.secrets
    }

    fn offer(&self) -> Option<Offer> {
        let is_offered = self.mode != Mode::Listener && self.local_tools.route.is_some();
        is_offered.then(|| Arc::clone(&self.local_tools) as Offer)
    }

    fn before_access(&self, exchange: &mut Exchange<'_>) {
        exchange.shared.set(keys::PROTECTED_RESOURCE, ());
        let is_announced = announces_mcp(&exchange.request);
        if self.mode == Mode::Listener || (self.mode == Mode::ConversionListener && is_announced) {
            exchange.shared.set(keys::SENDS_SUBREQUESTS, ());
        }
        if self.mode == Mode::ConversionListener
            && is_announced
            && self.calls_own_route(exchange)
            && gateway::current().is_some_and(|gateway| gateway.sender_of(&exchange.info.client).is_none())
        {
            exchange.shared.set(keys::ENVELOPE, ());
        }
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.serve(exchange).await, exchange) })
    }
}

impl Server {
    pub fn new(setup: &Setup<'_>, options: &Options, tools: Vec<Tool>) -> Self {
        let headers = tools
            .iter()
            .flat_map(|tool| tool.headers.keys())
            .map(ToString::to_string);
        let arguments = tools.iter().flat_map(|tool| tool.query.keys()).cloned();
        let mut secrets: Vec<String> = headers.chain(arguments).collect();
        secrets.sort();
        secrets.dedup();
        Server {
            mode: options.mode,
            tag: options.server.tag.clone(),
            default_acl: options.default_acl(),
            has_acls: tools.iter().any(|tool| tool.acl.is_set()),
            subjects: options.subjects(),
            origins: options.allowed_origins.clone().unwrap_or_default(),
            logging: options.logging,
            body_max_bytes: options.body_max_bytes(),
            timeout: Duration::try_from_secs_f64(options.server.timeout / 1_000.0).unwrap_or_default(),
            forwards_headers: options.server.forward_client_headers,
            forwards_token: options.forward_client_token == Some(true),
            secrets,
            local_tools: Arc::new(ToolSet {
                instance: setup.id,
                route: setup.scope.route,
                tools,
            }),
        }
    }

    async fn serve(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let gateway = gateway::current().ok_or_else(|| PluginError::new("this thread is no worker"))?;
        let sender = gateway.sender_of(&exchange.info.client);
        if sender == Some(self.local_tools.instance) {
            return Ok(Action::Continue);
        }
        if self.mode == Mode::ConversionListener && (sender.is_some() || !self.is_mcp(exchange).await?) {
            // Otherwise a client could bypass the access lists by calling the API directly instead of through MCP.
            if self.has_acls {
                return Err(Reply::error(403, "This route serves only MCP requests").into());
            }
            return Ok(Action::Continue);
        }
        origins::check(&self.origins, exchange)?;
        if exchange.request.method() != "POST" {
            return Err(message::method_not_allowed("POST"));
        }
        let body = message::read(exchange, self.body_max_bytes, true).await?;
        let _charge = reserve_parsed(exchange, &body)?;
        let message = Message::parse(&exchange.request, &body)?;
        let log = self.logging.begin(exchange, &message, &body);
        let reply = if message.id().is_null() || message.method().is_none() {
            Reply::empty(202)
        } else {
            match self.handle_request(exchange, &*gateway, &message).await? {
                Ok(result) => Reply::json(
                    200,
                    &json!({"jsonrpc": "2.0", "id": message.id(), "result": result}),
                ),
                Err(error) => error.reply(message.id()),
            }
        };
        if let Some(mut log) = log {
            if let ReplyBody::Exact { bytes, .. } = &reply.body {
                log.add_response(bytes);
            }
            log.end(&exchange.shared);
        }
        Ok(reply.into())
    }

    /// Returns whether all tools call paths under the route of this request. Only then may the MCP request skip the
    /// route's rate limits, because the tool call is counted instead.
    fn calls_own_route(&self, exchange: &Exchange<'_>) -> bool {
        let prefix = match exchange.info.stripped_prefix {
            "" => exchange.request.raw_path(),
            stripped => stripped,
        };
        self.local_tools.tools.iter().all(|tool| {
            (!tool.path.starts_with('/') || tool.path.starts_with(prefix))
                && tool.host.as_ref().is_none_or(|host| host == exchange.info.host)
        })
    }

    /// Returns whether the request is an MCP message rather than a request for the API on the same route. MCP clients
    /// accept event streams, but a manual request with curl may not, so the body is inspected as well.
    async fn is_mcp(&self, exchange: &mut Exchange<'_>) -> Result<bool, Stop> {
        let request = &mut exchange.request;
        // A request marked as `ENVELOPE` has skipped some plugins, so it must never reach the API, even if its headers
        // have changed since.
        if exchange.shared.has(keys::ENVELOPE) || announces_mcp(request) {
            return Ok(true);
        }
        let may_be_message = request.method() == "POST"
            && message::mentions(request, "content-type", "application/json")
            && !message::declares_more(request, self.body_max_bytes);
        if !may_be_message {
            return Ok(false);
        }
        match request.body().read().await {
            Ok(body) => Ok(message::is_json_rpc(&body)),
            // A body of this size is not an MCP message. The upstream still receives the whole body.
            Err(BodyError::TooLarge { .. }) => Ok(false),
            Err(BodyError::Broken(reason)) => {
                Err(Reply::error(400, format!("The body cannot be read: {reason}")).into())
            }
        }
    }

    async fn handle_request(
        &self,
        exchange: &mut Exchange<'_>,
        gateway: &dyn Gateway,
        message: &Message,
    ) -> Result<Result<Value, RpcError>, PluginError> {
        let used = match Revision::of(&exchange.request, message) {
            Ok(used) => used,
            Err(error) => return Ok(Err(error)),
        };
        let result = match (message.method(), used) {
            (Some("initialize"), _) => Ok(revision::initialized(message)),
            (Some("ping"), Revision::Handshake) => Ok(json!({})),
            (Some("server/discover"), Revision::PerRequest) => Ok(revision::discovered()),
            (method, _) if method == Some(LIST_TOOLS) || message.called_tool().is_some() => {
                self.use_tools(exchange, gateway, message).await?
            }
            (_, Revision::Handshake) => Err(RpcError::new(200, METHOD_NOT_FOUND, "Method not found")),
            (_, Revision::PerRequest) => Err(RpcError::new(404, METHOD_NOT_FOUND, "Method not found")),
        };
        Ok(result.map(|result| used.completed(message, result)))
    }

    /// Handles `tools/list` and `tools/call`.
    async fn use_tools(
        &self,
        exchange: &mut Exchange<'_>,
        gateway: &dyn Gateway,
        message: &Message,
    ) -> Result<Result<Value, RpcError>, PluginError> {
        let sets = self.tool_sets(exchange, gateway).await?;
        let subject = self.subjects.of(exchange).await?;
        let (mut tools, called) = (served(&sets), message.called_tool());
        tools.retain(|served_tool| called.is_none_or(|name| name == served_tool.name));
        if called.is_some() && tools.is_empty() {
            return Ok(Err(RpcError::new(200, INVALID_PARAMS, "Unknown tool")));
        }
        let mut audit = Vec::new();
        tools.retain(|served_tool| {
            let acl = served_tool.tool.acl.or(&self.default_acl);
            if self.logging.log_audits {
                audit.push(acl.audit(&subject, &served_tool.name));
            }
            acl.allows(&subject)
        });
        call_log::set_audit(&mut exchange.shared, audit);
        Ok(match (called, tools.first()) {
            (None, _) => Ok(json!({"tools": tools.iter().map(Served::listing).collect::<Vec<_>>()})),
            (Some(_), None) => Err(RpcError::forbidden()),
            (Some(_), Some(tool)) => {
                let result = self
                    .call(exchange, gateway, tool, &message.params()["arguments"])
                    .await;
                Ok(result.unwrap_or_else(|reason| tool_result::failure(&reason)))
            }
        })
    }

    /// Returns the tool sets that this instance serves, sorted by route name.
    async fn tool_sets(
        &self,
        exchange: &Exchange<'_>,
        gateway: &dyn Gateway,
    ) -> Result<Vec<RoutedTools>, PluginError> {
        let mut sets = vec![Arc::clone(&self.local_tools)];
        if let Some(tag) = self.tag.as_ref().filter(|_| self.mode == Mode::Listener) {
            let offers = gateway.offers(NAME, tag).into_iter();
            sets.extend(offers.filter_map(|offer| offer.downcast::<ToolSet>().ok()));
        }
        let mut routed: Vec<RoutedTools> = Vec::new();
        for set in sets {
            let Some(route) = set.route.or(exchange.info.route.map(|matched| matched.id)) else {
                continue;
            };
            let route = exchange.lookup().cached_record("routes", route).await;
            let route = route.map_err(|error| PluginError::caused_by("route lookup failed", error))?;
            routed.extend(route.map(|route| (set, route)));
        }
        routed.sort_by_cached_key(|(set, route)| (name_of(route).to_owned(), set.instance));
        Ok(routed)
    }

    async fn call(
        &self,
        exchange: &Exchange<'_>,
        gateway: &dyn Gateway,
        served: &Served<'_>,
        arguments: &Value,
    ) -> Result<Value, String> {
        let (request, scheme) = tool_request::build(
            served.tool,
            served.route,
            arguments,
            self.caller(exchange, served),
        )?;
        let mut subrequest = Subrequest::new(request, scheme, served.instance, RESPONSE_MAX_BYTES);
        subrequest.withheld_token = token_of(exchange).filter(|_| !self.forwards_token);
        let response = tokio::time::timeout(self.timeout, gateway.send(&exchange.info, subrequest)).await;
        let reason = match response {
            Ok(Ok(response)) => return Ok(tool_result::of(&response, served.tool.output.as_ref())),
            Ok(Err(error @ (SubrequestError::Nested | SubrequestError::Busy))) => {
                return Err(format!("The call was not made: {error}"));
            }
            Ok(Err(error)) => format!("No result, because {error}"),
            Err(_) => format!("No response within {} ms", self.timeout.as_millis()),
        };
        Err(format!(
            "{reason}. The call may have taken effect; check before repeating it"
        ))
    }

    fn caller(&self, exchange: &Exchange<'_>, served: &Served<'_>) -> Caller {
        let arrived = exchange.request.arrived();
        let host = arrived.first("host").unwrap_or(exchange.info.host.as_bytes());
        let mut caller = Caller {
            scheme: exchange.info.scheme,
            host: HeaderValue::from_bytes(host).unwrap_or(HeaderValue::from_static("localhost")),
            headers: HeaderMap::new(),
        };
        let mut forward = |name: &str, value: &[u8]| caller.forward(name, value);
        match (
            self.forwards_headers,
            served.instance == self.local_tools.instance,
        ) {
            (false, _) => {}
            // Forward the original headers: this route's plugins run again on the subrequest, and need the credentials
            // that they removed.
            (true, true) => arrived.each(&mut forward),
            // Forward the headers without the credentials that this route's plugins hide from upstreams.
            (true, false) => forwarded_request::each_header(exchange, &mut forward),
        }
        caller.continue_trace(exchange);
        caller
    }
}

impl Served<'_> {
    fn listing(&self) -> Value {
        let mut listing = self.tool.listing.clone();
        listing["name"] = self.name.as_str().into();
        listing
    }
}

/// Lists the tools of all sets. If several tools have the same name, only the first is included.
fn served(sets: &[RoutedTools]) -> Vec<Served<'_>> {
    let (mut all, mut names) = (Vec::new(), HashSet::new());
    for (set, route) in sets {
        for (at, tool) in set.tools.iter().enumerate() {
            let numbered = || format!("{}-{}", name_of(route), at + 1);
            let name = tool.name.clone().unwrap_or_else(numbered);
            if names.insert(name.clone()) {
                all.push(Served {
                    name,
                    tool,
                    instance: set.instance,
                    route,
                });
            }
        }
    }
    all
}

fn name_of(route: &Record) -> &str {
    let text = |field: &str| route.get(field).and_then(Value::as_str);
    text("name").or_else(|| text("id")).unwrap_or_default()
}

/// Returns the bearer or DPoP token that authenticated the client to this MCP server. Returns `None` if no plugin has
/// authenticated the client, because the token is then meant for the API.
fn token_of(exchange: &Exchange<'_>) -> Option<Bytes> {
    let caller = exchange.caller();
    let is_known = caller.is_authenticated() || caller.subjects().next().is_some();
    let mut words = exchange
        .request
        .arrived()
        .first("authorization")?
        .split(u8::is_ascii_whitespace);
    let (scheme, token) = (words.next()?, words.next_back()?);
    let is_token = scheme.eq_ignore_ascii_case(b"bearer") || scheme.eq_ignore_ascii_case(b"dpop");
    (is_known && is_token).then(|| Bytes::copy_from_slice(token))
}

fn announces_mcp(request: &Request<'_>) -> bool {
    request.has_header(VERSION_HEADER) || message::mentions(request, "accept", "text/event-stream")
}
