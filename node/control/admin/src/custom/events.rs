//! `GET /events?since=REVISION`: streams the cluster's changes as server-sent events. Each revision ends with an `id:`,
//! so a client that reconnects with `Last-Event-ID` misses nothing. The next piece is read only after the previous
//! piece was sent, and may end within a revision, so a client needs little memory. Secrets are masked, and messages between nodes or plugins are
//! listed without their content. `POST /events/{channel}` broadcasts an event to all nodes.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, Parameter, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    history_events::EVENTS_PER_READ,
    response,
    write::WriteResult,
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use serde_json::{Value, json};
use std::{fmt::Write as _, sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::timeout,
};
use troop_catalog::{Catalog, PLUGIN_CODE, PreparedWrite};
use troop_plugin_api::{
    ClusterEvent,
    cluster_event::{CHANNEL_MAX_BYTES, DATA_MAX_BYTES},
};
use troop_schema::{Record, Registry};
use troop_store::{
    ChangeNote, Event, EventBody, EventsError, History, Op, ReadView, Revision, Store, Subscription,
    ViewError, read,
};
use troop_writer::roles;
use uuid::Uuid;

/// A piece of the stream ends with the event that takes it beyond this size.
const PIECE_BYTES: usize = 256 << 10;

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/events", Needs::AllEntities, handler!(events))
        .summary("Stream of the cluster's changes")
        .responds(200, Content::Text("text/event-stream"))
        .errors(&[410])
        .parameters(&[Parameter::integer("since", "Events after this revision")]),
    EndpointDef::post("/events/{channel}", Needs::Admin, handler!(send))
        .summary("Sends an event to the plugins of all nodes")
        .responds(201, Content::Object)
        .takes_dry_run()
        .takes_idempotency_key(),
];

/// Broadcasts an event to all nodes. A string in the body's `data` field is sent as it is, and any other value is sent
/// as JSON. `not_before` is the earliest delivery time, in seconds since the Unix epoch.
async fn send(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (channel, fields) = (request.param(0), request.payload.fields());
    if channel.len() > CHANNEL_MAX_BYTES {
        return Err(ApiError::bad(format!(
            "a channel has at most {CHANNEL_MAX_BYTES} bytes"
        )));
    }
    let data = match fields.get("data") {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    if data.len() > DATA_MAX_BYTES {
        return Err(ApiError::bad(format!("data has at most {DATA_MAX_BYTES} bytes")));
    }
    let not_before_ms = match fields.get("not_before") {
        None | Some(Value::Null) => None,
        Some(value) => Some(
            milliseconds(value)
                .ok_or_else(|| ApiError::bad("not_before must be a time in seconds since 1970"))?,
        ),
    };
    let event = ClusterEvent {
        sender: None,
        data: data.clone().into(),
    };
    let emit = Op::Emit {
        channel: ClusterEvent::log_channel(channel),
        data: event.to_bytes(),
        not_before_ms,
    };
    let prepared = || PreparedWrite {
        ops: vec![emit.clone()],
        ..PreparedWrite::of_record(Record::new())
    };
    let document = json!({ "channel": channel, "data": data, "not_before": not_before_ms.map(seconds) });
    let respond = |sent: WriteResult| {
        let mut document = document;
        document["revision"] = json!(sent.revision.get());
        Ok(response::json(StatusCode::CREATED, &document))
    };
    api.write(request, |_, _| Ok(Some(prepared())), respond).await
}

/// Converts a Unix time in seconds to milliseconds. Strings are accepted too, because all form values are strings.
fn milliseconds(value: &Value) -> Option<u64> {
    let seconds = match value {
        Value::String(text) => text.parse().ok()?,
        other => other.as_f64()?,
    };
    let is_time = seconds > 0.0 && seconds < 1e12;
    is_time.then_some((seconds * 1000.0) as u64)
}

fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1000.0
}

async fn events(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let since = since(request)?.unwrap_or_else(|| *api.store.applied().borrow());
    // Checked before the stream starts, so that a client gets an error status if its revision is compacted.
    read(&*api.store, |view| check_kept(view.history(), since))?;
    let limit_reached = || {
        ApiError::other(
            StatusCode::SERVICE_UNAVAILABLE,
            too_many(api.options.event_streams_max),
        )
    };
    let permit = Arc::clone(&api.event_streams)
        .try_acquire_owned()
        .map_err(|_| limit_reached())?;
    let reader = Reader {
        subscription: Subscription::new(Arc::clone(&api.store), since),
        store: Arc::clone(&api.store),
        begun: None,
        catalog: Arc::clone(&api.catalog),
        closing: api.closing.subscribe(),
        heartbeat: api.options.event_heartbeat,
        _permit: permit,
    };
    let lines = stream::unfold(Some(reader), |reader| async { next(reader?).await });
    Ok(response::events(lines.boxed()))
}

fn too_many(max: usize) -> String {
    format!("{max} event streams are open, which is the limit")
}

/// Returns the revision after which the stream starts, from `?since=` or else from the `Last-Event-ID` header of a
/// reconnecting client.
fn since(request: &ApiRequest) -> Result<Option<Revision>, ApiError> {
    let last = request
        .headers
        .get("last-event-id")
        .and_then(|value| value.to_str().ok());
    let Some(text) = request.query.get("since").or(last) else {
        return Ok(None);
    };
    let revision = text.parse().map(Revision::new);
    revision.map(Some).map_err(|_| {
        ApiError::bad(format!(
            "invalid option (since: expected a revision, got '{text}')"
        ))
    })
}

struct Reader {
    /// Its position is the last revision that was sent completely.
    subscription: Subscription,
    store: Arc<dyn Store>,
    /// The revision whose events were sent only in part, if any.
    begun: Option<BegunRevision>,
    catalog: Arc<Catalog>,
    closing: watch::Receiver<bool>,
    heartbeat: Duration,
    _permit: OwnedSemaphorePermit,
}

struct BegunRevision {
    revision: Revision,
    next_ordinal: u32,
    /// The ordinal of the last event that is shown, which gets the `id:` line.
    last_ordinal: u32,
    note: Option<ChangeNote>,
}

/// Waits for the next chunk of the event stream. The reader is returned with the chunk unless the stream has ended.
async fn next(mut reader: Reader) -> Option<(Bytes, Option<Reader>)> {
    // A fast client would otherwise keep the thread for the whole of a large revision.
    tokio::task::yield_now().await;
    let is_due = {
        let (subscription, closing) = (&mut reader.subscription, &mut reader.closing);
        tokio::select! {
            _ = closing.wait_for(|closing| *closing) => return None,
            is_due = timeout(reader.heartbeat, subscription.wait()) => is_due,
        }
    };
    match is_due {
        // A comment line keeps the connection open and shows that it works.
        Err(_) => Some((Bytes::from_static(b": alive\n\n"), Some(reader))),
        Ok(false) => None,
        Ok(true) => match reader.read_piece() {
            Ok(text) => Some((text.into(), Some(reader))),
            Err(error) => Some((end_text(&error).into(), None)),
        },
    }
}

impl Reader {
    fn read_piece(&mut self) -> Result<String, EventsError> {
        let store = Arc::clone(&self.store);
        let after = self.subscription.position();
        let piece = read(&*store, |view| self.piece_of(view));
        // Check the generation after the read, because the read may already have seen a replaced state.
        if store.generation() != self.subscription.generation() {
            let floor = *store.applied().borrow();
            return Err(EventsError::Compacted { after, floor });
        }
        piece
    }

    fn piece_of(&mut self, view: &dyn ReadView) -> Result<String, EventsError> {
        let history = view.history();
        check_kept(history, self.subscription.position())?;
        let mut text = String::new();
        loop {
            let (revision, ordinal) = match &self.begun {
                Some(begun) => (begun.revision, begun.next_ordinal),
                None => (Revision::new(self.subscription.position().get() + 1), 0),
            };
            let mut events = history.from(revision, ordinal, EVENTS_PER_READ)?;
            events.retain(|event| event.revision <= view.revision());
            if events.is_empty() {
                self.begun = None;
                self.subscription.skip_to(view.revision());
                if text.is_empty() {
                    text.push_str(": no events\n\n");
                }
                return Ok(text);
            }
            for event in &events {
                self.add_event(&mut text, history, event)?;
                if text.len() >= PIECE_BYTES {
                    return Ok(text);
                }
            }
        }
    }

    /// Appends `event` to `text`, unless it is a change note, and advances the position.
    fn add_event(&mut self, text: &mut String, history: History<'_>, event: &Event) -> Result<(), ViewError> {
        if event.revision <= self.subscription.position() {
            // This is the note after the last event that was shown.
            return Ok(());
        }
        let mut begun = match self.begun.take() {
            Some(begun) if begun.revision == event.revision => begun,
            _ => BegunRevision::read(history, event.revision)?,
        };
        let is_last = event.ordinal >= begun.last_ordinal;
        if !ChangeNote::is_in(&event.body) {
            let (name, mut document) = event_document(self.catalog.registry(), event);
            if let Some(note) = &begun.note {
                add_note(&mut document, note);
            }
            // Writing to a string does not fail.
            if is_last {
                _ = writeln!(text, "id: {}", event.revision);
            }
            _ = write!(text, "event: {name}\ndata: {document}\n\n");
        }
        if is_last {
            self.subscription.skip_to(event.revision);
        } else {
            begun.next_ordinal = event.ordinal + 1;
            self.begun = Some(begun);
        }
        Ok(())
    }
}

impl BegunRevision {
    fn read(history: History<'_>, revision: Revision) -> Result<Self, ViewError> {
        let last = history.events_of(revision)?.saturating_sub(1);
        let note = history
            .event(revision, last)?
            .filter(|event| ChangeNote::is_in(&event.body));
        Ok(BegunRevision {
            revision,
            next_ordinal: 0,
            last_ordinal: last.saturating_sub(note.is_some().into()),
            note: note.and_then(|event| ChangeNote::read(&event.body)),
        })
    }
}

/// Fails unless the history has all events of the revisions after `after`.
fn check_kept(history: History<'_>, after: Revision) -> Result<(), EventsError> {
    let floor = history.complete_floor()?;
    if floor.get() > after.get().saturating_add(1) {
        return Err(EventsError::Compacted { after, floor });
    }
    Ok(())
}

fn end_text(error: &EventsError) -> String {
    let name = match error {
        EventsError::Compacted { .. } => "compacted",
        EventsError::View(_) => "error",
    };
    format!(
        "event: {name}\ndata: {}\n\n",
        json!({ "message": error.to_string() })
    )
}

/// Adds the change's author, time, request id and comment to an event's JSON. Every event of the revision gets these
/// fields.
fn add_note(document: &mut Value, note: &ChangeNote) {
    document["actor"] = json!(note.actor);
    document["at"] = json!(seconds(note.at_ms));
    document["request_id"] = json!(note.request);
    if let Some(comment) = &note.comment {
        document["comment"] = json!(comment);
    }
}

fn event_document(registry: &Registry, event: &Event) -> (&'static str, Value) {
    let position = json!({ "revision": event.revision.get(), "ordinal": event.ordinal });
    match &event.body {
        EventBody::Crud {
            schema,
            operation,
            id,
            entity,
            old_entity,
        } => {
            let mut document = position;
            document["schema"] = json!(schema);
            document["operation"] = json!(operation.as_str());
            document["id"] = json!(Uuid::from_slice(id).ok().map(|id| id.to_string()));
            document["entity"] = masked(registry, schema, entity.as_ref());
            document["old_entity"] = masked(registry, schema, old_entity.as_ref());
            ("crud", document)
        }
        EventBody::Broadcast {
            channel,
            not_before_ms,
            data,
        } => {
            let mut document = position;
            document["channel"] = json!(ClusterEvent::channel(channel).unwrap_or(channel));
            // Show the data only for events sent through the Admin API. Data from plugins may be secret, such as the
            // cache key of a credential.
            let sent = ClusterEvent::channel(channel).and_then(|_| ClusterEvent::read(data));
            if let Some(event) = sent.filter(|event| event.sender.is_none()) {
                document["data"] = json!(String::from_utf8_lossy(&event.data));
            }
            document["not_before_ms"] = json!(not_before_ms);
            ("broadcast", document)
        }
    }
}

/// Returns a stored entity as JSON with its secrets masked, or null if the entity's schema is unknown.
fn masked(registry: &Registry, schema: &str, stored: Option<&Bytes>) -> Value {
    let record: Option<Record> = stored.and_then(|bytes| troop_catalog::decode(schema, bytes).ok());
    match (registry.entity(schema), record) {
        (Some(entity), Some(record)) => Value::Object(roles::masked(registry, entity, record)),
        // Uploaded plugin code has no secret fields to mask.
        (None, Some(record)) if schema == PLUGIN_CODE => Value::Object(record),
        _ => Value::Null,
    }
}
