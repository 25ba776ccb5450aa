//! The log record of a request, or of a TCP, TLS or UDP session, in Kong's format.
//! It is built when the request ends. Route, service and consumer are only references then;
//! [`Entry::complete`] inserts them later, in the background task.

use super::custom;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use troop_export::Queued;
use troop_plugin_api::{
    Attempt, ClientTls, Edits, Head, LogField, LogMask, LogRecord, SessionRecord, Source,
};
use troop_plugins_shared::form::query_object;
use troop_schema::{Flavor, Registry};
use uuid::Uuid;

/// The workspace id in log records. Kong has workspaces, but troop has only a single default workspace.
const WORKSPACE: Uuid = Uuid::nil();

/// The approximate memory use of a session's log record. It has no headers, so its size hardly varies.
const SESSION_BYTES: usize = 1_024;

/// A record in the queue.
pub(super) struct Entry {
    document: Map<String, Value>,
    references: Vec<Reference>,
    /// The custom fields, which are applied after the referenced entities have been inserted.
    fields: Vec<LogField>,
    bytes: usize,
}

/// A reference to a route, service or consumer that will be inserted into a log record.
#[derive(Clone, Copy)]
pub(super) struct Reference {
    /// The name of the field in the log record that holds the entity.
    pub member: &'static str,
    pub schema: &'static str,
    pub id: Uuid,
}

impl Entry {
    pub fn of(record: &LogRecord<'_>, fields: Vec<LogField>) -> Entry {
        let references = [
            ("route", "routes", record.route.map(|route| route.id)),
            ("service", "services", record.service.map(|service| service.id)),
            (
                "consumer",
                "consumers",
                record
                    .identity
                    .map(|identity| identity.consumer.id)
                    .filter(|id| !id.is_nil()),
            ),
        ];
        Entry {
            references: references_to(&references),
            bytes: size_bytes(record) + field_bytes(&fields),
            fields,
            document: document(record),
        }
    }

    pub fn of_session(record: &SessionRecord<'_>, fields: Vec<LogField>) -> Entry {
        let references = [
            ("route", "routes", Some(record.route.id)),
            ("service", "services", record.service.map(|service| service.id)),
        ];
        Entry {
            references: references_to(&references),
            bytes: SESSION_BYTES + field_bytes(&fields),
            fields,
            document: session_document(record),
        }
    }

    pub fn references(&self) -> &[Reference] {
        &self.references
    }

    /// Returns the final log record, with the referenced entities and the custom fields inserted. `found` looks up an
    /// entity.
    pub fn complete(mut self, found: impl Fn(&Reference) -> Option<Value>) -> Map<String, Value> {
        for reference in &self.references {
            let entity = found(reference).unwrap_or_else(|| json!({ "id": reference.id }));
            self.document.insert(reference.member.to_owned(), entity);
        }
        for field in self.fields {
            custom::apply(&mut self.document, field);
        }
        self.document
    }
}

impl Queued for Entry {
    fn size_bytes(&self) -> usize {
        self.bytes
    }
}

fn references_to(all: &[(&'static str, &'static str, Option<Uuid>)]) -> Vec<Reference> {
    let references = all.iter().filter_map(|(member, schema, id)| {
        Some(Reference {
            member,
            schema,
            id: (*id)?,
        })
    });
    references.collect()
}

/// Returns an entity as log records show it, which is without null fields and with its workspace. The conditions and filters of a
/// route may hold credentials, so they are masked as the Admin API masks them.
pub(super) fn entity_json(schema: &str, mut record: Map<String, Value>) -> Value {
    static BUILT_IN: LazyLock<Registry> = LazyLock::new(|| {
        Registry::of_flavor(Flavor::Expressions, Vec::new())
            .expect("invariant: the built-in schemas are consistent")
    });
    let may_hold_secrets = |field: &&str| record.get(*field).is_some_and(|value| !value.is_null());
    if ["headers", "match", "expression", "filters", "backends"]
        .iter()
        .any(may_hold_secrets)
        && let Some(entity) = BUILT_IN.entity(schema)
    {
        record = BUILT_IN.redacted(entity, record);
    }
    let mut object: Map<String, Value> = record.into_iter().filter(|(_, value)| !value.is_null()).collect();
    object.insert("ws_id".to_owned(), WORKSPACE.to_string().into());
    object.into()
}

/// Estimates the memory use of a request's log record, most of which is the request and response headers.
fn size_bytes(record: &LogRecord<'_>) -> usize {
    const REST: usize = 1_024;
    let request = head_bytes(record.request) + record.request.target().len() * 2;
    REST + request + head_bytes(record.response)
}

fn field_bytes(fields: &[LogField]) -> usize {
    fields.iter().map(|field| value_bytes(&field.value)).sum()
}

fn value_bytes(value: &Value) -> usize {
    /// The estimated fixed overhead of each JSON value, including its key.
    const EACH: usize = 64;
    EACH + match value {
        Value::String(text) => text.len(),
        Value::Array(values) => values.iter().map(value_bytes).sum(),
        Value::Object(members) => members.values().map(value_bytes).sum(),
        _ => 0,
    }
}

fn head_bytes(head: &dyn Head) -> usize {
    let mut bytes = 0;
    // A header line also has a colon, a space and a line end.
    head.each(&mut |name, value| bytes += name.len() + value.len() + 4);
    bytes
}

fn document(record: &LogRecord<'_>) -> Map<String, Value> {
    // Kong: an attempt without a response has the status that nginx assigns to its failure.
    let statuses = record
        .attempts
        .iter()
        .filter_map(|attempt| attempt.status.or(attempt.failed_as));
    let statuses: Vec<String> = statuses.map(|status| status.to_string()).collect();
    let mut document = Map::new();
    let mut put = |name: &str, value: Value| _ = document.insert(name.to_owned(), value);
    let mask = LogMask::new(record);
    put("request", request(record, &mask));
    put(
        "response",
        json!({
            "status": record.status,
            "headers": response_headers(record.response, &mask),
            "size": record.response_body_bytes + head_bytes(record.response) as u64,
        }),
    );
    put("upstream_status", statuses.join(", ").into());
    let upstream_target = record.upstream_target.unwrap_or_default();
    put("upstream_uri", mask.target(upstream_target).into());
    put(
        "latencies",
        json!({
            "request": record.timing.request_ms,
            "kong": record.timing.gateway_ms,
            // Kong: the proxy latency is -1 if no request was sent upstream.
            "proxy": record.timing.upstream_ms.map_or(-1, i64::from),
            "receive": record.timing.receive_ms,
        }),
    );
    put("tries", attempts(record.attempts));
    put("client_ip", record.client.to_string().into());
    put("started_at", record.started_at_ms.into());
    let source = match record.source {
        Source::Upstream => "upstream",
        Source::Gateway => "kong",
    };
    put("source", source.into());
    put("workspace", WORKSPACE.to_string().into());
    put("workspace_name", "default".into());
    if let Some(trace) = record.trace {
        // Kong: the trace id is nested under the name of its propagation format, such as `w3c`.
        put("trace_id", json!({ trace.format().as_str(): trace.trace_text() }));
    }
    if let Some(credential) = record.identity.and_then(|identity| identity.credential.as_ref()) {
        let id = String::from_utf8_lossy(credential.id_text.as_bytes());
        put("authenticated_entity", json!({ "id": id }));
    }
    for (name, value) in record.shared.log_fields() {
        put(name, value.as_str().into());
    }
    document
}

/// Describes the request with the client's credentials masked. Kong logs an API key as the client sent it.
fn request(record: &LogRecord<'_>, mask: &LogMask) -> Value {
    let head = record.request;
    let target = mask.target(head.target());
    let query = mask.query(&record.query());
    let host = head
        .first("host")
        .map(String::from_utf8_lossy)
        .unwrap_or_default();
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name.to_ascii_lowercase(),
        _ => host.to_ascii_lowercase(),
    };
    // The request line has method, target and version.
    let first_line = head.method().len() + head.target().len() + "  HTTP/1.1\r\n\r\n".len();
    let mut request = json!({
        "id": record.request_id,
        "uri": target,
        "url": format!("{}://{host}:{}{target}", record.scheme.as_str(), record.port),
        "querystring": query_object(&query),
        "method": record.method(),
        "headers": headers(head, record.request_edits, mask),
        "size": record.request_body_bytes + (head_bytes(head) + first_line) as u64,
    });
    if let Some(tls) = record.tls {
        request["tls"] = tls_json(&tls);
    }
    request
}

fn tls_json(tls: &ClientTls<'_>) -> Value {
    json!({ "version": tls.protocol, "cipher": tls.cipher, "client_verify": tls.client_verify() })
}

/// Converts headers to a JSON object. Secret values are redacted.
fn headers(head: &dyn Head, edits: &Edits, mask: &LogMask) -> Map<String, Value> {
    let mut object: Map<String, Value> = Map::new();
    edits.each(head, &mut |name, value| {
        let text = Value::from(String::from_utf8_lossy(&mask.header(name, value)));
        match object.get_mut(name) {
            None => _ = object.insert(name.to_owned(), text),
            Some(Value::Array(list)) => list.push(text),
            Some(single) => *single = Value::Array(vec![single.take(), text]),
        }
    });
    object
}

/// Kong: when the record is made, nginx has already marked the connection as closed, so `connection` is
/// always `close`.
fn response_headers(head: &dyn Head, mask: &LogMask) -> Map<String, Value> {
    let mut headers = headers(head, &Edits::new(), mask);
    if let Some(connection) = headers.get_mut("connection") {
        *connection = "close".into();
    }
    headers
}

/// Builds the log record of a session, without the route and service, which are inserted later.
fn session_document(record: &SessionRecord<'_>) -> Map<String, Value> {
    let mut session = json!({
        "received": record.received_bytes,
        "sent": record.sent_bytes,
        "status": record.status,
        "server_port": record.port,
    });
    if let Some(tls) = record.tls {
        session["tls"] = tls_json(&tls);
    }
    if let Some(sni) = record.sni {
        session["tls"]["sni"] = sni.into();
    }
    let document = json!({
        "session": session,
        // Bytes received from the client were sent to the upstream, and the other way round.
        "upstream": { "received": record.sent_bytes, "sent": record.received_bytes },
        "latencies": { "kong": record.gateway_ms, "session": record.session_ms },
        "tries": attempts(record.attempts),
        "client_ip": record.client.to_string(),
        "started_at": record.started_at_ms,
        "workspace": WORKSPACE.to_string(),
        "workspace_name": "default",
    });
    match document {
        Value::Object(members) => members,
        _ => unreachable!("invariant: the literal is an object"),
    }
}

/// Kong: an attempt is marked as failed when the next one begins, so the last one never is, whatever its
/// result.
fn attempts(attempts: &[Attempt]) -> Value {
    let objects = attempts.iter().enumerate().map(|(at, attempt)| {
        let failed_as = attempt.failed_as.filter(|_| at + 1 < attempts.len());
        attempt_json(attempt, failed_as)
    });
    objects.collect()
}

/// Kong: the time of the balancer's decision is logged in both milliseconds and nanoseconds. troop does not measure the
/// balancer's latency, and logs 0.
fn attempt_json(attempt: &Attempt, failed_as: Option<u16>) -> Value {
    let mut object = json!({
        "ip": attempt.address.ip().to_string(),
        "port": attempt.address.port(),
        "balancer_start": attempt.picked_at_us / 1_000,
        "balancer_start_ns": attempt.picked_at_us.saturating_mul(1_000),
        "balancer_latency": 0,
        "balancer_latency_ns": 0,
    });
    if let Some(code) = failed_as {
        object["state"] = "failed".into();
        object["code"] = code.into();
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_plugin_api::{ClientAddr, Matched};

    #[test]
    fn a_session_record_has_byte_counts_latencies_and_attempts() {
        let attempt = |last: u8, failed_as| Attempt {
            address: ([10, 0, 0, last], 5432).into(),
            status: None,
            failed_as,
            picked_at_us: 7_008,
            took_us: 1,
        };
        let attempts = [attempt(1, Some(502)), attempt(2, Some(504))];
        let record = SessionRecord {
            client: ClientAddr::Ip([9, 9, 9, 9].into()),
            port: 9000,
            sni: Some("a.test"),
            tls: None,
            status: 200,
            received_bytes: 3,
            sent_bytes: 4,
            gateway_ms: 1,
            session_ms: 20,
            started_at_ms: 6,
            attempts: &attempts,
            route: Matched {
                id: Uuid::from_u128(1),
                name: None,
                host: None,
            },
            service: None,
        };
        let document = Value::Object(session_document(&record));
        assert_eq!(
            document["session"],
            json!({"received": 3, "sent": 4, "status": 200, "server_port": 9000, "tls": {"sni": "a.test"}})
        );
        assert_eq!(document["upstream"], json!({"received": 4, "sent": 3}));
        assert_eq!(document["latencies"], json!({"kong": 1, "session": 20}));
        let balancer = json!({"ip": "10.0.0.2", "port": 5432, "balancer_start": 7, "balancer_start_ns": 7_008_000,
            "balancer_latency": 0, "balancer_latency_ns": 0});
        assert_eq!(document["tries"][1], balancer);
        assert_eq!(document["tries"][0]["ip"], "10.0.0.1");
        assert_eq!(
            (&document["tries"][0]["state"], &document["tries"][0]["code"]),
            (&json!("failed"), &json!(502))
        );
        assert_eq!(
            (&document["client_ip"], &document["started_at"]),
            (&json!("9.9.9.9"), &json!(6))
        );
    }
}
