//! Sends the configured response, or an echo: the request as the gateway saw it, in JSON.

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use ipnet::IpNet;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use troop_plugin_api::{
    AccessResult, Action, ClientAddr, Exchange, Handler, Matched, Misconfigured, Phases, PluginError, Reply,
    ReplyBody, UriCapture,
};
use troop_plugins_shared::{
    body::{self, Unreadable},
    config::{ranges, wrong},
    form::{FormBody, query_object},
    header_names::hyphenated,
    headers_json, stop,
};

pub(super) struct TerminationHandler {
    status: u16,
    content: Content,
    trigger: Option<Trigger>,
    excepted: Vec<IpNet>,
}

enum Content {
    Fixed {
        content_type: Option<HeaderValue>,
        bytes: Bytes,
    },
    Empty,
    /// The response echoes the request as JSON, and includes this message.
    Echo(Option<String>),
}

/// The header or query argument that a request must have for the plugin to terminate it.
struct Trigger {
    header: String,
    hyphenated: Option<HeaderName>,
    argument: String,
}

#[derive(Deserialize)]
pub(super) struct Options {
    status_code: u16,
    message: Option<String>,
    content_type: Option<String>,
    body: Option<String>,
    echo: bool,
    trigger: Option<String>,
    except_addresses: Vec<String>,
}

impl TerminationHandler {
    /// Parses a configuration and renders the response once.
    pub fn configure(options: Options) -> Result<Self, Misconfigured> {
        let status = options.status_code;
        let message = options.message.as_deref().or(default_message(status));
        let content = if options.echo {
            Content::Echo(message.map(str::to_owned))
        } else if let Some(body) = options.body {
            Content::Fixed {
                // Kong: a body has no `Content-Type` unless one is configured.
                content_type: options.content_type.as_deref().map(content_type).transpose()?,
                bytes: body.into(),
            }
        } else if let Some(message) = message {
            Content::Fixed {
                content_type: Some(HeaderValue::from_static("application/json; charset=utf-8")),
                bytes: json!({ "message": message }).to_string().into(),
            }
        } else {
            Content::Empty
        };
        let trigger = options.trigger.as_deref().map(|name| Trigger {
            header: name.to_ascii_lowercase(),
            hyphenated: hyphenated(name),
            argument: name.to_owned(),
        });
        Ok(TerminationHandler {
            status,
            content,
            trigger,
            excepted: ranges(&options.except_addresses, "except_addresses")?,
        })
    }

    fn reply(&self, body: ReplyBody) -> Action {
        Action::from(Reply {
            status: self.status,
            headers: Vec::new(),
            body,
        })
    }

    async fn echo(&self, exchange: &mut Exchange<'_>, message: Option<&str>) -> Result<Action, PluginError> {
        let raw = match body::whole(exchange).await {
            Ok(raw) => raw,
            // A body that is too large is echoed as empty, because the rest of the request is still worth showing.
            Err(Unreadable::TooLarge) => Bytes::new(),
            Err(reason) => return stop::finish(Err(reason.into()), exchange),
        };
        let mut document = json!({
            "kong": {
                "node_id": exchange.info.node.id,
                "worker_pid": std::process::id(),
                "hostname": exchange.info.node.hostname,
            },
            "request": request_json(exchange, raw),
            "matched_route": entity(exchange, "routes", exchange.info.route).await?,
            "matched_service": entity(exchange, "services", exchange.info.service).await?,
        });
        if let (Some(message), Some(object)) = (message, document.as_object_mut()) {
            object.insert("message".to_owned(), message.into());
        }
        let Reply { body, .. } = Reply::json(self.status, &document);
        Ok(self.reply(body))
    }
}

impl Trigger {
    fn matches(&self, exchange: &Exchange<'_>) -> bool {
        exchange.request.has_header(&self.header)
            || self
                .hyphenated
                .as_ref()
                .is_some_and(|name| exchange.request.has_header(name.as_str()))
            || query_object(exchange.request.query()).contains_key(&self.argument)
    }
}

fn content_type(text: &str) -> Result<HeaderValue, Misconfigured> {
    troop_stdx::header_value(text).map_err(|_| wrong("content_type", "not a valid header value"))
}

/// Kong: six statuses have a default message. The others have none, and the gateway may send its error page
/// instead.
fn default_message(status: u16) -> Option<&'static str> {
    Some(match status {
        401 => "Unauthorized",
        404 => "Not found",
        405 => "Method not allowed",
        500 => "An unexpected error occurred",
        502 => "Bad Gateway",
        503 => "Service unavailable",
        _ => return None,
    })
}

/// Describes the request in JSON for the echo response.
fn request_json(exchange: &Exchange<'_>, raw: Bytes) -> Value {
    let content_type = exchange.request.header("content-type").unwrap_or_default();
    let form = FormBody::read(&String::from_utf8_lossy(&content_type), &raw);
    let mut request = json!({
        "scheme": exchange.info.scheme.as_str(),
        "host": exchange.info.host,
        "port": exchange.info.port,
        "headers": headers_json::of(exchange),
        "query": query_object(exchange.request.query()),
        "raw_body": String::from_utf8_lossy(&raw),
        "method": exchange.request.method(),
        "path": exchange.request.raw_path(),
        "uri_captures": captures((exchange.info.captures)()),
    });
    if let Some(form) = form {
        request["body"] = form.to_json().into();
    }
    request
}

fn captures(groups: Vec<UriCapture>) -> Value {
    let named: Map<String, Value> = groups
        .iter()
        .filter_map(|g| Some((g.name.clone()?, g.value.as_str().into())))
        .collect();
    let unnamed: Vec<&str> = groups
        .iter()
        .filter(|g| g.index > 0)
        .map(|g| g.value.as_str())
        .collect();
    json!({ "named": named, "unnamed": unnamed })
}

async fn entity(
    exchange: &Exchange<'_>,
    schema: &'static str,
    of: Option<Matched<'_>>,
) -> Result<Value, PluginError> {
    let Some(matched) = of else { return Ok(Value::Null) };
    let found = exchange.lookup().record(schema, matched.id).await;
    let found =
        found.map_err(|e| PluginError::caused_by("lookup of the matched route or service failed", e))?;
    Ok(found.map_or(Value::Null, |record| Value::Object((*record).clone())))
}

impl Handler for TerminationHandler {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if self.trigger.as_ref().is_some_and(|t| !t.matches(exchange)) {
            return AccessResult::CONTINUE;
        }
        if let ClientAddr::Ip(address) = exchange.info.client.address
            && self
                .excepted
                .iter()
                .any(|range| range.contains(&address.to_canonical()))
        {
            return AccessResult::CONTINUE;
        }
        match &self.content {
            Content::Empty => AccessResult::Done(Ok(self.reply(ReplyBody::Empty))),
            Content::Fixed { content_type, bytes } => AccessResult::Done(Ok(self.reply(ReplyBody::Exact {
                content_type: content_type.clone(),
                bytes: bytes.clone(),
            }))),
            Content::Echo(message) => AccessResult::later(self.echo(exchange, message.as_deref())),
        }
    }
}

#[cfg(test)]
mod tests;
