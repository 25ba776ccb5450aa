//! `POST /troop/batch`: applies several writes atomically at one revision. An operation either names an entity (`op`)
//! or is an HTTP request (`method`, `path`). Operations run through the normal handlers, and each sees the effects of
//! the earlier ones ([`Batch`]). The first error aborts the batch without any change and identifies the failed
//! operation. If a concurrent write changes data that the batch read, the whole batch is prepared again.

use crate::{
    access::Needs,
    commit::Committed,
    context::ApiContext,
    custom::row::{EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    parsing::{
        payload::{Payload, check_names},
        query::{self, Query},
        request_options::{Match, RequestOptions},
    },
    response::Response,
    write_warnings::Warnings,
};
use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use troop_api_types::changes::{OperationResult, WITHOUT_CONSENT};
use troop_impact::Change;
use troop_schema::Record;
use troop_store::{Guard, Revision, read};
use troop_writer::{Batch, ChangeError, Reads, no_change};

pub(super) const ENDPOINTS: &[EndpointDef] =
    &[EndpointDef::post("/troop/batch", Needs::Write, handler!(batch))
        .summary("Apply several writes at one revision, or none")
        .takes_dry_run()
        .takes_guard()
        .takes_idempotency_key()];

/// The maximum number of operations in a batch, whose changes stay in memory until it is applied. Larger changes should
/// use a declarative configuration.
const OPERATIONS_MAX: usize = 5_000;

/// The maximum total size of the results of a batch. A small operation can change a large entity, and every result
/// stays in memory until the batch is applied.
const RECORDS_MAX_BYTES: usize = 64 << 20;

/// The JSON fields that a batch operation may have.
const OPERATION: [&str; 7] = ["op", "entity", "key", "method", "path", "body", "if_match"];

struct Operation {
    method: Method,
    path: String,
    body: Record,
    if_match: Option<Match>,
}

async fn batch(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let body = request.payload.fields();
    check_names(body, &["operations", "if_revision", WITHOUT_CONSENT]).map_err(ApiError::bad)?;
    let operations = operations(api, body)?;
    let if_revision = if_revision(body)?;
    let is_without_consent = match body.get(WITHOUT_CONSENT) {
        None | Some(Value::Null) => false,
        Some(Value::Bool(value)) => *value,
        Some(_) => {
            return Err(ApiError::bad(
                "invalid option (without_consent: expected a boolean)",
            ));
        }
    };
    let writer = api.writer();
    for _ in 0..api.options.write_attempts_max {
        let within = api.options.write_timeout;
        api.catch_up(request, within).await.map_err(no_change)?;
        if let Some(response) = api.earlier_response(request)? {
            return Ok(response);
        }
        let since = read(&*api.store, |view| view.revision());
        // Reject a future `if_revision`. Nothing can have changed after such a revision, so the condition would always
        // pass.
        if let Some(future) = if_revision.filter(|expected| *expected > since) {
            return Err(ApiError::bad(format!(
                "invalid option (if_revision: {future} is in the future; the latest is {since})"
            )));
        }
        if let Some(expected) = if_revision
            && !api.store.unchanged_since(expected)?
        {
            return Err(ApiError::RecordsChanged {
                wanted: expected,
                now: since,
            });
        }
        let mut plan = writer
            .plan(request.author(), since, Reads::Guarded)
            .within(within);
        plan.require(if_revision.map(Guard::UnchangedSince));
        let batch = Arc::new(Batch::new(plan));
        let (results, warnings) = prepare_all(api, request, &operations, &batch).await?;
        let (mut plan, ops) = batch.finish();
        if is_without_consent {
            plan.require_access_check(Arc::new(api.clone()), ops.clone());
        }
        let mut record = Record::from_iter([("results".to_owned(), results.into())]);
        // With an `Idempotency-Key`, even an empty batch is committed to store its response. Otherwise a retry could
        // overwrite later writes.
        let committed = match ops.is_empty() && request.idempotency_key.is_none() {
            true => Some(Committed::nothing(since)),
            false => api.commit(request, plan, (&record, warnings)).await?,
        };
        let Some(committed) = committed else { continue };
        if request.wants_impact() {
            api.refuse_slow_impact(request)?;
            let impact = api.impact(Change::of_ops(&ops).collect()).await?;
            record.insert("impact".to_owned(), json!(impact));
        }
        return Ok(committed.respond_with(record));
    }
    Err(ChangeError::Contended {
        attempts: api.options.write_attempts_max,
    }
    .into())
}

async fn prepare_all(
    api: &ApiContext,
    request: &ApiRequest,
    operations: &[Operation],
    batch: &Arc<Batch>,
) -> Result<(Vec<Value>, Warnings), ApiError> {
    let (mut results, mut bytes) = (Vec::with_capacity(operations.len()), 0);
    let mut warnings = Warnings::default();
    for (at, operation) in operations.iter().enumerate() {
        let response = operation.respond(api, request, batch).await;
        let response = response.and_then(|response| {
            bytes += response.body().as_bytes().map_or(0, |body| body.len());
            if bytes <= RECORDS_MAX_BYTES {
                return Ok(response);
            }
            let text = format!(
                "the records of this batch have more than {} MiB; send several batches",
                RECORDS_MAX_BYTES >> 20
            );
            Err(ApiError::other(StatusCode::PAYLOAD_TOO_LARGE, text))
        });
        let response = response.map_err(|error| ApiError::Operation {
            at,
            error: Box::new(error),
        })?;
        warnings.collect_from(&response);
        results.push(result(&response));
    }
    Ok((results, warnings))
}

fn result(response: &Response) -> Value {
    let body = response.body().as_bytes().map(|bytes| bytes.as_ref());
    let body: Value = serde_json::from_slice(body.unwrap_or_default()).unwrap_or_default();
    json!(OperationResult {
        status: response.status().as_u16(),
        body
    })
}

fn if_revision(body: &Record) -> Result<Option<Revision>, ApiError> {
    match body.get("if_revision") {
        None | Some(Value::Null) => Ok(None),
        Some(value) => match value.as_u64() {
            Some(revision) => Ok(Some(Revision::new(revision))),
            None => Err(ApiError::bad("invalid option (if_revision: expected a revision)")),
        },
    }
}

fn operations(api: &ApiContext, body: &Record) -> Result<Vec<Operation>, ApiError> {
    let Some(Value::Array(operations)) = body.get("operations") else {
        return Err(ApiError::bad("invalid option (operations: expected an array)"));
    };
    if operations.len() > OPERATIONS_MAX {
        return Err(ApiError::bad(format!(
            "invalid option (operations: expected at most {OPERATIONS_MAX}, got {})",
            operations.len()
        )));
    }
    let operation = |(at, operation): (usize, &Value)| {
        Operation::parse(api, operation).map_err(|text| ApiError::Operation {
            at,
            error: Box::new(ApiError::bad(text)),
        })
    };
    operations.iter().enumerate().map(operation).collect()
}

impl Operation {
    fn parse(api: &ApiContext, operation: &Value) -> Result<Operation, String> {
        let operation = operation.as_object().ok_or("expected an object")?;
        check_names(operation, &OPERATION)?;
        let (method, path) = match operation.get("op") {
            Some(op) => by_entity(api, op, operation)?,
            None => by_path(operation)?,
        };
        let body = match operation.get("body") {
            None | Some(Value::Null) => Record::new(),
            Some(Value::Object(body)) => body.clone(),
            Some(_) => return Err("body: expected an object".to_owned()),
        };
        Ok(Operation {
            method,
            path,
            body,
            if_match: if_match(operation)?,
        })
    }

    /// Runs the operation like a single request.
    async fn respond(&self, api: &ApiContext, request: &ApiRequest, batch: &Arc<Batch>) -> ApiResult {
        let (endpoint, params) = request.endpoints.find(&self.path).ok_or(ApiError::NotFound)?;
        let found = endpoint.operation(&self.method);
        let handler = &found.ok_or(ApiError::MethodNotAllowed)?.handler;
        if !endpoint.is_of_an_entity() {
            return Err(ApiError::bad("operations of a batch can only write entities"));
        }
        let operation = ApiRequest {
            method: self.method.clone(),
            params,
            query: Query::default(),
            payload: Payload::Json(self.body.clone()),
            options: RequestOptions {
                if_match: self.if_match,
                as_sent: request.options.as_sent,
                ..RequestOptions::default()
            },
            headers: HeaderMap::new(),
            actor: request.actor.clone(),
            batch: Some(Arc::clone(batch)),
            idempotency_key: None,
            endpoints: Arc::clone(&request.endpoints),
        };
        let response = handler(api, &operation).await?;
        if response.status().is_client_error() || response.status().is_server_error() {
            return Err(ApiError::other(
                StatusCode::BAD_REQUEST,
                "this request cannot be part of a batch",
            ));
        }
        Ok(response)
    }
}

fn by_entity(api: &ApiContext, op: &Value, operation: &Record) -> Result<(Method, String), String> {
    let name = text(operation, "entity")?;
    let entity = api.registry().entity(name);
    let entity = entity.filter(|entity| entity.is_top_level());
    let entity =
        entity.ok_or_else(|| format!("entity: '{name}' has no collection of its own; use a path"))?;
    let collection = format!("/{}", entity.admin_path());
    let member = || text(operation, "key").map(|key| format!("{collection}/{}", query::escape(key)));
    match op.as_str() {
        Some("create") => Ok((Method::POST, collection)),
        Some("update") => Ok((Method::PATCH, member()?)),
        Some("upsert") => Ok((Method::PUT, member()?)),
        Some("delete") => Ok((Method::DELETE, member()?)),
        _ => Err("op: expected create, update, upsert or delete".to_owned()),
    }
}

fn by_path(operation: &Record) -> Result<(Method, String), String> {
    let method = match text(operation, "method")? {
        "POST" => Method::POST,
        "PUT" => Method::PUT,
        "PATCH" => Method::PATCH,
        "DELETE" => Method::DELETE,
        _ => return Err("method: expected POST, PUT, PATCH or DELETE".to_owned()),
    };
    Ok((method, text(operation, "path")?.to_owned()))
}

fn text<'l>(operation: &'l Record, name: &str) -> Result<&'l str, String> {
    let text = operation.get(name).and_then(Value::as_str);
    text.ok_or_else(|| format!("{name}: expected a string"))
}

fn if_match(operation: &Record) -> Result<Option<Match>, String> {
    match operation.get("if_match") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(any)) if any == "*" => Ok(Some(Match::Any)),
        Some(value) => {
            let revision = value.as_u64().map(Revision::new);
            revision
                .map(|revision| Some(Match::Revision(revision)))
                .ok_or_else(|| "if_match: expected a revision or '*'".to_owned())
        }
    }
}
