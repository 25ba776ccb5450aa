//! The mode `passthrough-listener`, in which the upstream is an MCP server. If access lists are configured, only
//! messages that the plugin can parse are forwarded, and tool lists in responses are filtered.

use super::{
    access::{Acl, Subject, Subjects},
    call_log::{self, CallLog, Logging},
    list_filter::ListFilter,
    message::{self, LIST_TOOLS, Message, RpcError},
    options::Options,
    origins, session,
};
use http::{HeaderValue, header};
use serde_json::Value;
use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};
use troop_plugin_api::{
    AccessResult, Action, Chunk, Exchange, Handler, Phases, PluginError, ReplyBody, Response, Shared, keys,
};
use troop_plugins_shared::{
    body::reserve_parsed,
    log_fields, media_type,
    stop::{Stop, finish},
};

const STATE: &str = "mcp response";

/// The maximum number of audit entries for one response. A stream may carry any number of tool lists.
const AUDIT_ENTRIES_MAX: usize = 1_000;

pub(super) struct Passthrough {
    acls: HashMap<String, Acl>,
    default_acl: Acl,
    has_acls: bool,
    subjects: Subjects,
    origins: Vec<String>,
    logging: Logging,
    body_max_bytes: usize,
}

/// The per-request state for filtering and logging the response. All phases share it, and only one phase runs at a
/// time.
#[derive(Default)]
struct State {
    /// The client's identity. It is set only if the response may contain a tool list.
    subject: Option<Subject>,
    filter: Option<ListFilter>,
    audit: Vec<Value>,
    log: Option<CallLog>,
}

fn state_of(shared: &Shared) -> Option<MutexGuard<'_, State>> {
    let state = shared.get::<Mutex<State>>(STATE)?;
    Some(state.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Passthrough {
    pub fn new(options: &Options) -> Result<Self, String> {
        let mut acls = HashMap::new();
        for (at, tool) in options.tools().iter().enumerate() {
            let Some(acl) = tool.acl.clone().filter(Acl::is_set) else {
                continue;
            };
            let name = tool
                .name()
                .ok_or_else(|| format!("tools[{at}]: an acl needs the name of its tool"))?;
            if acls.insert(name.to_owned(), acl).is_some() {
                return Err(format!("tools[{at}]: another tool has the same name"));
            }
        }
        let default_acl = options.default_acl();
        Ok(Passthrough {
            has_acls: default_acl.is_set() || !acls.is_empty(),
            acls,
            default_acl,
            subjects: options.subjects(),
            origins: options.allowed_origins.clone().unwrap_or_default(),
            logging: options.logging,
            body_max_bytes: options.body_max_bytes(),
        })
    }

    fn acl_of(&self, tool: &str) -> &Acl {
        self.acls.get(tool).unwrap_or(&self.default_acl)
    }

    async fn check(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        origins::check(&self.origins, exchange)?;
        session::pin_request(exchange);
        let body = message::read(exchange, self.body_max_bytes, self.has_acls).await?;
        let _charge = reserve_parsed(exchange, &body)?;
        let mut state = State::default();
        // A `GET` can resume a stream, which replays earlier responses, including tool lists.
        let mut may_list = exchange.request.method() == "GET";
        if exchange.request.method() == "POST" {
            match Message::parse(&exchange.request, &body) {
                Ok(message) => {
                    state.log = self.logging.begin(exchange, &message, &body);
                    may_list = message.method() == Some(LIST_TOOLS);
                    self.check_call(exchange, &message, &mut state.log).await?;
                }
                Err(error) if self.has_acls => return Err(error.into()),
                Err(_) => {}
            }
        }
        if self.has_acls && could_hide_messages(exchange, &body) {
            return Err(message::method_not_allowed("GET, POST, DELETE"));
        }
        if self.has_acls && may_list {
            state.subject = Some(self.subjects.of(exchange).await?);
        }
        if state.subject.is_some() || state.log.is_some() {
            let identity = HeaderValue::from_static("identity");
            exchange.request.set_header(header::ACCEPT_ENCODING, identity);
            log_fields::expect_more(&mut exchange.shared);
            exchange.shared.put(STATE, Mutex::new(state));
        }
        Ok(Action::Continue)
    }

    async fn check_call(
        &self,
        exchange: &mut Exchange<'_>,
        message: &Message,
        log: &mut Option<CallLog>,
    ) -> Result<(), Stop> {
        let Some(tool) = message.called_tool().filter(|_| self.has_acls) else {
            return Ok(());
        };
        let (acl, subject) = (self.acl_of(tool), self.subjects.of(exchange).await?);
        if self.logging.log_audits {
            call_log::set_audit(&mut exchange.shared, vec![acl.audit(&subject, tool)]);
        }
        if acl.allows(&subject) {
            return Ok(());
        }
        let reply = RpcError::forbidden().reply(message.id());
        if let (Some(mut log), ReplyBody::Exact { bytes, .. }) = (log.take(), &reply.body) {
            log.add_response(bytes);
            log.end(&exchange.shared);
        }
        Err(reply.into())
    }
}

/// Returns whether the request could carry MCP messages anywhere but in the body of a `POST`, for example over a
/// WebSocket.
fn could_hide_messages(exchange: &Exchange<'_>, body: &[u8]) -> bool {
    let is_plain = match exchange.request.method() {
        "POST" => true,
        "GET" | "HEAD" | "DELETE" | "OPTIONS" => body.is_empty(),
        _ => false,
    };
    !is_plain || message::mentions(&exchange.request, "upgrade", "websocket")
}

impl Handler for Passthrough {
    fn phases(&self) -> Phases {
        let always = Phases::BEFORE_ACCESS | Phases::ACCESS | Phases::HEADER_FILTER;
        if self.has_acls || self.logging.logs_calls() {
            always | Phases::BODY_FILTER
        } else {
            always
        }
    }

    fn before_access(&self, exchange: &mut Exchange<'_>) {
        exchange.shared.set(keys::PROTECTED_RESOURCE, ());
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move { finish(self.check(exchange).await, exchange) })
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        session::pin_response(shared, response);
        let Some(mut state) = state_of(shared) else {
            return Ok(());
        };
        if state.subject.is_none() || response.status() >= 300 {
            return Ok(());
        }
        let (mut is_encoded, mut essence) = (false, String::new());
        response.each_header("content-encoding", &mut |value| {
            is_encoded |= value != b"identity"
        });
        response.each_header("content-type", &mut |value| {
            essence = media_type::essence(&String::from_utf8_lossy(value));
        });
        if is_encoded {
            return Err(PluginError::new(
                "the MCP server compressed a response that has to be filtered",
            ));
        }
        // Clients read MCP messages only from event streams and JSON responses.
        let is_stream = essence == "text/event-stream";
        if is_stream || media_type::is_json(&essence) || response.request().method() == "POST" {
            state.filter = Some(ListFilter::new(is_stream));
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let shared: &Shared = shared;
        let Some(mut state) = state_of(shared) else {
            return Ok(());
        };
        let State {
            subject,
            filter,
            audit,
            log,
        } = &mut *state;
        if let (Some(subject), Some(filter)) = (subject.as_ref(), filter) {
            let mut allows = |tool: &str| {
                let acl = self.acl_of(tool);
                if self.logging.log_audits && audit.len() < AUDIT_ENTRIES_MAX {
                    audit.push(acl.audit(subject, tool));
                }
                acl.allows(subject)
            };
            let filtered = filter.apply(&chunk.data, chunk.last, &mut allows);
            chunk.data = filtered.map_err(PluginError::new)?.into();
        }
        if let Some(log) = log.as_mut() {
            log.add_response(&chunk.data);
        }
        if chunk.last {
            if !audit.is_empty() {
                log_fields::set_late(shared, "ai.mcp.audit", std::mem::take(audit).into());
            }
            if let Some(log) = log.take() {
                log.end(shared);
            }
        }
        Ok(())
    }
}
