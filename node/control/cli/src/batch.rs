//! The writes of one command, which are applied atomically in one revision. An entity is changed or removed only if it
//! has not been modified since the command read it. An error names the entity that caused it.

use serde_json::{Value, json};
use troop_api_types::changes::BatchResponse;

use crate::args::Target;
use crate::edit::{TypedField, renumbered, worded};
use crate::error::CommandError;
use crate::http::Request;
use crate::records::{Stored, name_of};

/// When the Admin API refuses a write because the caller's RBAC role is limited to certain tags, its message lists
/// those tags after this text. The message is parsed because no endpoint returns the role of the caller's token.
const NEEDS_TAG: &str = "a tag of the role (";

#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) operations: Vec<Operation>,
    /// The entities that the node removes together with their parents, each with the name of its schema.
    pub(crate) cascaded: Vec<(&'static str, Value)>,
    /// Notes for the user that are printed together with the changes.
    pub(crate) notes: Vec<String>,
    /// Hints that are appended to the error message if the node rejects an unknown field.
    pub(crate) suggestions: Vec<String>,
    /// The fields that the user has named, each with the name of its schema.
    pub(crate) typed: Vec<(&'static str, TypedField)>,
}

pub(crate) struct Operation {
    /// The name of the schema, such as `routes`.
    pub(crate) entity: &'static str,
    path: String,
    /// The stored entity before the operation, or `None` if the operation creates an entity.
    pub(crate) before: Option<Stored>,
    /// The request body, or `None` if the operation deletes the entity.
    pub(crate) body: Option<Value>,
    /// Whether a tag of the caller's RBAC role may be added to the entity, if the role would otherwise have no access
    /// to it.
    may_get_tag: bool,
}

/// The response to a batch, or to its dry run.
pub(crate) struct Sent {
    pub(crate) document: Value,
    pub(crate) response: BatchResponse,
    pub(crate) warnings: Vec<String>,
    /// If the batch started a guarded change (one that may be rolled back automatically) or a staged roll-out, the
    /// revision that identifies it.
    pub(crate) guard: Option<u64>,
}

impl Batch {
    /// Adds an operation that creates an entity. Returns the index of the operation's result in the response.
    pub(crate) fn create(&mut self, entity: &'static str, collection: &str, body: Value) -> usize {
        self.operations.push(Operation {
            entity,
            path: collection.to_owned(),
            before: None,
            body: Some(body),
            may_get_tag: true,
        });
        self.operations.len() - 1
    }

    pub(crate) fn update(&mut self, entity: &'static str, stored: Stored, body: Value) -> usize {
        self.push_stored(entity, stored, Some(body))
    }

    pub(crate) fn delete(&mut self, entity: &'static str, stored: Stored) {
        self.push_stored(entity, stored, None);
    }

    /// Allows a tag of the caller's RBAC role to be added to the entity of the operation at index `at`. This is needed
    /// when the entity is detached from the parent entity through which the role had access to it.
    pub(crate) fn allow_tag(&mut self, at: usize) {
        self.operations[at].may_get_tag = true;
    }

    /// Sends the batch to the node. `query` is empty or begins with `?`. If the caller's RBAC role requires a tag on a
    /// new entity, the tag is added and the batch is sent again.
    pub(crate) fn send(
        &mut self,
        target: &Target,
        query: &str,
        comment: Option<&str>,
    ) -> Result<Sent, CommandError> {
        loop {
            let operations: Vec<Value> = self.operations.iter().map(Operation::to_json).collect();
            let response = target.successful(Request {
                method: "POST",
                path: &format!("/troop/batch{query}"),
                body: Some(&json!({ "operations": operations }).to_string()),
                comment,
            });
            match response {
                Ok(response) => {
                    let document = target.read(&response.body)?;
                    return Ok(Sent {
                        response: target.parse(&document)?,
                        document,
                        warnings: response
                            .warnings
                            .iter()
                            .map(|warning| renumbered(warning))
                            .collect(),
                        guard: response.guard,
                    });
                }
                // Each operation gets a tag only once, so the loop ends.
                Err(error) if self.add_tag(&error) => {}
                Err(error) => return Err(self.explained(&error).unwrap_or(error)),
            }
        }
    }

    fn push_stored(&mut self, entity: &'static str, stored: Stored, body: Option<Value>) -> usize {
        self.operations.push(Operation {
            entity,
            path: stored.path.clone(),
            before: Some(stored),
            body,
            may_get_tag: false,
        });
        self.operations.len() - 1
    }

    /// If `error` says that the caller's RBAC role requires a tag, adds the tag to the refused entity. If the role has
    /// several tags, the entity gets the ones that other entities in the batch already have. Returns whether the batch
    /// has changed.
    fn add_tag(&mut self, error: &CommandError) -> bool {
        let Some((403, at, reason)) = self.refusal(error) else {
            return false;
        };
        let role_tags = reason
            .split_once(NEEDS_TAG)
            .and_then(|(_, rest)| rest.rsplit_once(')'));
        let mut wanted: Vec<Value> = role_tags
            .into_iter()
            .flat_map(|(tags, _)| tags.split(", "))
            .map(Value::from)
            .collect();
        if wanted.len() > 1 {
            wanted.retain(|tag| self.operations.iter().any(|other| other.tags().contains(tag)));
        }
        let operation = &mut self.operations[at];
        let tags = [operation.tags(), wanted.as_slice()].concat();
        let may_add = std::mem::take(&mut operation.may_get_tag) && !wanted.is_empty();
        let Some(body) = operation.body.as_mut().filter(|_| may_add) else {
            return false;
        };
        body["tags"] = tags.into();
        true
    }

    /// Extracts the HTTP status, the index of the refused operation and the reason from the node's error.
    fn refusal<'e>(&self, error: &'e CommandError) -> Option<(u16, usize, &'e str)> {
        let CommandError::Refused { status, message, .. } = error else {
            return None;
        };
        let (at, reason) = message.strip_prefix("operation ")?.split_once(": ")?;
        let at = at.parse().ok().filter(|at| *at < self.operations.len())?;
        Some((*status, at, reason))
    }

    fn explained(&self, error: &CommandError) -> Option<CommandError> {
        let (status, at, reason) = self.refusal(error)?;
        let operation = &self.operations[at];
        let (noun, is_duplicate) = (operation.noun(), reason.starts_with("UNIQUE"));
        // A concurrent command has already created the same plugin instance.
        let is_same_plugin = is_duplicate
            && noun == "plugin"
            && operation.before.is_none()
            && !reason.contains("instance_name");
        if status == 412 || is_same_plugin {
            return Some(CommandError::ConcurrentChange);
        }
        let name = operation.body.as_ref().map_or("-", name_of);
        let text = match noun {
            "route" | "service" if is_duplicate => {
                format!("a {noun} named '{name}' exists already: choose another name")
            }
            "target" if is_duplicate => format!("the upstream already has the target {name}"),
            // The node's message quotes the value, which may be an API key.
            "credential" if is_duplicate => "another credential of this kind has the same name or key \
                (`troop credential set` changes an existing credential)"
                .to_owned(),
            _ => {
                let done = match (&operation.before, &operation.body) {
                    (None, _) => "created",
                    (_, Some(_)) => "changed",
                    (_, None) => "removed",
                };
                let typed = self
                    .typed
                    .iter()
                    .filter(|(entity, _)| *entity == operation.entity);
                let reason = match error {
                    CommandError::Refused { violations, .. } if violations.is_object() => {
                        // The node may have appended a hint to its message.
                        let message = violations["message"].as_str().unwrap_or(reason);
                        let typed = Vec::from_iter(typed.map(|(_, field)| field));
                        worded(&violations["fields"], &typed, noun == "plugin")
                            + reason.strip_prefix(message).unwrap_or_default()
                    }
                    _ => reason.to_owned(),
                };
                let mut parts = vec![format!("the {noun} cannot be {done}: {reason}")];
                if reason.contains("unknown field") {
                    parts.extend_from_slice(&self.suggestions);
                }
                if reason.contains(NEEDS_TAG) && operation.before.is_none() {
                    parts.push("choose the tag with tags=TAG".to_owned());
                }
                parts.join("; ")
            }
        };
        Some(CommandError::Inapplicable(text))
    }
}

impl Operation {
    fn to_json(&self) -> Value {
        let method = match (&self.before, &self.body) {
            (None, _) => "POST",
            (_, Some(_)) => "PATCH",
            (_, None) => "DELETE",
        };
        let revision = self.before.as_ref().map(|stored| stored.revision);
        json!({"method": method, "path": self.path, "body": self.body, "if_match": revision})
    }

    fn noun(&self) -> &'static str {
        match self.entity {
            "routes" | "services" | "upstreams" | "targets" | "plugins" | "consumers" => {
                self.entity.trim_end_matches('s')
            }
            "caller_blocks" => "block",
            _ => "credential",
        }
    }

    /// The tags that the entity will have.
    fn tags(&self) -> &[Value] {
        let sent = self.body.as_ref().and_then(|body| body.get("tags"));
        let tags = sent.or(self.before.as_ref().map(|stored| &stored.record["tags"]));
        tags.and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }
}
