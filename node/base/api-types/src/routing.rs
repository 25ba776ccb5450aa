//! `/troop/explain`: which route a request matches. `/troop/try`: what became of a request that a node has sent
//! through its proxy. `/troop/unrouted`: recent requests that matched no route.

use crate::traffic::TrafficError;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, fmt, net::SocketAddr};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The route that is used.
    pub route: Option<Uuid>,
    /// Those that match in their order, then the others, nearest first.
    pub routes: Vec<ExplainedRoute>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedRoute {
    pub id: Uuid,
    pub name: Option<String>,
    pub service: Option<NamedRecord>,
    /// Fields of the route that do not match; empty if it matches.
    pub misses: Vec<String>,
    /// What differs, in sentences. Of a route that matches: what becomes of the request, if it does not go to `service`.
    #[serde(default)]
    pub hints: Vec<String>,
    /// It matches, or so nearly that the request may be meant for it.
    #[serde(default)]
    pub near: bool,
}

/// The sampled requests of all nodes that matched no route, the most frequent first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnroutedRequests {
    pub data: Vec<UnroutedRequest>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnroutedRequest {
    pub method: String,
    /// The URL without its query.
    pub url: String,
    /// An estimate of the number of such requests.
    pub requests: u64,
}

/// What became of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TriedRequest {
    /// None if it did not come in time, or not whole.
    pub response: Option<TriedResponse>,
    /// Why there is no response.
    pub error: Option<String>,
    pub took_us: u64,
    pub route: Option<NamedRecord>,
    pub service: Option<NamedRecord>,
    pub consumer: Option<NamedRecord>,
    /// In the order in which they began. The last one that responded made the response; if none did, it is the
    /// gateway's.
    pub steps: Vec<Step>,
    /// Why troop made the response itself. `None` if the response is the service's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<TrafficError>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TriedResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    /// Its beginning.
    pub body: String,
    pub is_cut: bool,
}

/// What one plugin did in one phase, what the route's filters did, or one attempt to reach the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// `rewrite`, `filters`, `access`, `service`, `fail_over`, `response`, `exit`, `header_filter`, `body_filter` or `log`.
    pub phase: Cow<'static, str>,
    /// None for the service and for the route's filters.
    pub plugin: Option<Cow<'static, str>>,
    /// The plugin's record.
    pub id: Option<Uuid>,
    /// The service's address, if one was picked.
    pub address: Option<SocketAddr>,
    /// Since the request began.
    pub started_us: u64,
    pub took_us: u64,
    #[serde(flatten)]
    pub result: StepResult,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<StepEdit>,
    /// The request of an attempt to reach the service, unless the attempt failed before it sent anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<ServiceRequest>,
}

/// The head of a request as it was sent to the service, with its secrets masked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRequest {
    /// `HTTP/1.1` or `HTTP/2`.
    pub version: Cow<'static, str>,
    pub method: String,
    pub path: String,
    pub query: Option<String>,
    /// The header `Host`, or `:authority` in HTTP/2.
    pub host: String,
    /// The other headers, in the order in which they were sent.
    pub headers: Vec<(String, String)>,
}

/// One change that a step made, with its secrets masked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepEdit {
    pub message: EditedMessage,
    pub action: EditAction,
    pub part: EditedPart,
    /// The name of the header or query argument.
    pub name: Option<String>,
    /// The new value. The content of a body is not recorded.
    pub value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EditedMessage {
    Request,
    Response,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EditAction {
    /// Replaces all earlier values.
    Set,
    /// Keeps the earlier values.
    Add,
    Remove,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EditedPart {
    /// The address or upstream that gets the request in place of the service's host.
    Destination,
    Method,
    Path,
    Query,
    Host,
    Status,
    Header,
    Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum StepResult {
    Continued,
    /// The client got this response, unless a later step responded too.
    Responded {
        status: u16,
    },
    Failed {
        error: String,
    },
    /// The request was given up before.
    Unfinished,
}

/// The route, service or consumer of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedRecord {
    pub id: Uuid,
    pub name: Option<String>,
}

impl TriedRequest {
    /// The index of the step that made the response; `None` if the gateway made it.
    pub fn responder(&self) -> Option<usize> {
        let has_responded = |step: &Step| matches!(step.result, StepResult::Responded { .. });
        self.steps.iter().rposition(has_responded)
    }
}

impl Step {
    /// The phase of the steps of a route's filters.
    pub const FILTERS: &'static str = "filters";

    /// What people call it.
    pub fn name(&self) -> String {
        match (&self.plugin, self.address) {
            (Some(plugin), _) => plugin.to_string(),
            (None, Some(address)) => format!("the service at {address}"),
            (None, None) if self.phase == Step::FILTERS => "the route".to_owned(),
            (None, None) => "the service".to_owned(),
        }
    }
}

impl StepEdit {
    pub fn of_body(message: EditedMessage) -> Self {
        StepEdit {
            message,
            action: EditAction::Set,
            part: EditedPart::Body,
            name: None,
            value: None,
        }
    }
}

/// For example `set request header x-tier: gold`.
impl fmt::Display for StepEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = match self.action {
            EditAction::Set if self.part == EditedPart::Body => "changed",
            EditAction::Set => "set",
            EditAction::Add => "added",
            EditAction::Remove => "removed",
        };
        let message = match self.message {
            EditedMessage::Request => "request",
            EditedMessage::Response => "response",
        };
        let part = match self.part {
            EditedPart::Destination => "destination",
            EditedPart::Method => "method",
            EditedPart::Path => "path",
            EditedPart::Query => "query argument",
            EditedPart::Host => "host",
            EditedPart::Status => "status",
            EditedPart::Header => "header",
            EditedPart::Body => "body",
        };
        write!(f, "{action} {message} {part}")?;
        self.name.iter().try_for_each(|name| write!(f, " {name}"))?;
        self.value.iter().try_for_each(|value| write!(f, ": {value}"))
    }
}

/// The request line, and a line for each header.
impl fmt::Display for ServiceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path)?;
        self.query.iter().try_for_each(|query| write!(f, "?{query}"))?;
        writeln!(f, " {}\nHost: {}", self.version, self.host)?;
        self.headers
            .iter()
            .try_for_each(|(name, value)| writeln!(f, "{name}: {value}"))
    }
}

impl NamedRecord {
    pub fn name_or_id(&self) -> String {
        self.name.clone().unwrap_or_else(|| self.id.to_string())
    }
}
