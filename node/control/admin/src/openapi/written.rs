//! Operations of endpoints with handlers of their own. A test names the endpoints that are missing here.

mod access_operations;
mod history_operations;
mod member_operations;
mod operations;

use super::shared::{self, Operation, Work};
use crate::custom;
use http::Method;
use operations::{OPERATIONS, OperationDoc, ResponseDoc};
use serde_json::{Value, json};

/// Kong has these for filters written in WebAssembly; refused, as by a Kong without it.
fn is_of_filters(pattern: &str) -> bool {
    pattern.contains("/filter-chains") || pattern.starts_with("/routes/{routes}/filters/")
}

fn operations() -> impl Iterator<Item = &'static OperationDoc> {
    OPERATIONS
        .iter()
        .chain(access_operations::OPERATIONS)
        .chain(history_operations::OPERATIONS)
        .chain(member_operations::OPERATIONS)
}

pub(super) fn operation(pattern: &str, method: &Method) -> Value {
    let documented = operations().find(|(path, verb, ..)| *path == pattern && verb == method);
    let work = work(method);
    let mut operation = match documented {
        Some((_, _, description, status, response)) => {
            response.on(shared::operation(description, work, &[]), *status)
        }
        None if is_of_filters(pattern) => {
            shared::operation("Refused: WebAssembly is not supported", work, &[])
        }
        None => undescribed(pattern, method),
    };
    if work == Work::Writes {
        operation = operation.with_body(json!({ "type": "object" }));
    }
    if !custom::has_dry_run(pattern) {
        operation = operation.without_parameter("dry_run");
    }
    if !custom::has_idempotency_key(pattern) {
        operation = operation.without_parameter("Idempotency-Key");
    }
    finished(pattern, operation)
}

fn work(method: &Method) -> Work {
    match *method {
        Method::GET => Work::Reads,
        Method::DELETE => Work::Deletes,
        _ => Work::Writes,
    }
}

fn undescribed(pattern: &str, method: &Method) -> Operation {
    let summary = format!("{method} {pattern}");
    let mut operation = shared::operation(&summary, work(method), &[]).build();
    operation["responses"]["2XX"] = json!({ "description": "Done" });
    Operation::from(operation)
}

/// Adds errors and parameters that only some endpoints have.
fn finished(pattern: &str, operation: Operation) -> Value {
    let number = || json!({ "type": "integer" });
    let text = || json!({ "type": "string" });
    let operation = match pattern {
        "/troop/history" => operation
            .with_errors(&[410])
            .with_parameter("before", "A revision, a time or an age", text())
            .with_parameter("since", "A revision, a time or an age", text())
            .with_parameter("entity", "`routes` or `routes/NAME`", text())
            .with_parameter("size", "Revisions per page", number()),
        "/troop/history/{revision}/diff" => operation
            .with_errors(&[410])
            .with_parameter("to", "A revision, a time or an age; default: now", text())
            .with_parameter("entity", "`routes` or `routes/NAME`", text()),
        "/events" => {
            operation
                .with_errors(&[410])
                .with_parameter("since", "Events after this revision", number())
        }
        "/status" => operation
            .with_parameter(
                "unit",
                "Unit of memory",
                json!({ "enum": ["b", "k", "m", "g", "B", "K", "M", "G"] }),
            )
            .with_parameter("scale", "Decimal places", number()),
        "/status/dns" | "/debug/node/log-level/{log_level}" => operation.with_errors(&[501]),
        "/upstreams/{upstreams}/health" => operation.with_parameter(
            "balancer_health",
            "The health of the upstream instead of each target",
            text(),
        ),
        _ => operation,
    };
    let mut operation = operation.build();
    operation["tags"] = json!([subject(pattern)]);
    operation
}

/// The tag under which an endpoint is listed.
fn subject(pattern: &str) -> &str {
    match pattern.split('/').nth(1) {
        Some("troop" | "events") => "cluster",
        Some("schemas" | "tags" | "plugins" | "upstreams") => pattern.split('/').nth(1).unwrap_or_default(),
        _ => "node",
    }
}

impl ResponseDoc {
    fn on(self, operation: Operation, status: u16) -> Operation {
        match self {
            ResponseDoc::Object => {
                operation.with_response(status, "The document", Some(json!({ "type": "object" })))
            }
            ResponseDoc::Message => {
                let message = json!({ "$ref": "#/components/schemas/message" });
                operation.with_response(status, "Done", Some(message))
            }
            ResponseDoc::Page => {
                operation.with_response(status, "A page", Some(shared::page(&json!({ "type": "object" }))))
            }
            ResponseDoc::Text(kind) => operation.with_content(
                status,
                "The text",
                Some(json!({ kind: { "schema": { "type": "string" } } })),
            ),
            ResponseDoc::Nothing => operation.with_response(status, "Done", None),
        }
    }
}

/// What a handler of its own adds to a derived operation.
pub(super) fn amend(pattern: &str, method: &Method, operation: &mut Value) {
    if (pattern, method) == ("/consumers", &Method::GET) {
        let text = json!({ "type": "string", "minLength": 1 });
        let documented = Operation::from(operation.take());
        *operation = documented
            .with_parameter("custom_id", "Only the consumer with this `custom_id`", text)
            .build();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_schema::Registry;

    #[test]
    fn every_custom_endpoint_is_described() {
        let derived = crate::entities::derived(&Registry::new(Vec::new()).unwrap());
        for (pattern, method, _) in custom::table() {
            let is_derived = derived
                .iter()
                .any(|(path, entities)| path == pattern && entities.methods().contains(method));
            let is_listed = operations().any(|(path, verb, ..)| (*path, verb) == (pattern, method));
            assert!(
                is_derived || is_listed || is_of_filters(pattern),
                "{method} {pattern}: add it to OPERATIONS"
            );
        }
    }
}
