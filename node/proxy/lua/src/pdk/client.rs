//! `kong.client` and `kong.router`: the client's address and identity, and the request's route, service and consumer.

use crate::{
    database::Database,
    headers::{identity, request_properties},
    pem::pem,
    phase::Phase,
    records::from_json,
    registry_value::RegistryValue,
    runtime::Runtime,
    stage::{self, Stage, exchange, state, within},
    state::Authenticated,
};
use http::HeaderValue;
use mlua::{Error, Function, Lua, Result, Table, Value};
use serde_json::Value as Json;
use std::{rc::Rc, sync::Arc};
use troop_plugin_api::{CONSUMER_HEADERS, Consumer, Credential, Handshake, Identity, LookupFuture};
use troop_schema::Record;
use uuid::Uuid;

pub(super) fn new(lua: &Lua, runtime: &Runtime) -> Result<Table> {
    let client = lua.create_table()?;
    let get = |_: &Lua, ()| {
        within(Phase::CLIENT, |stage| match stage.handshake() {
            Some(handshake) => Ok(handshake.client.to_string()),
            None => Ok(request_properties(stage)?.peer.address.to_string()),
        })
    };
    client.raw_set("get_ip", lua.create_function(get)?)?;
    let get = |_: &Lua, ()| {
        within(Phase::REQUEST, |stage| {
            Ok(request_properties(stage)?.client.to_string())
        })
    };
    client.raw_set("get_forwarded_ip", lua.create_function(get)?)?;
    let get = |_: &Lua, ()| within(Phase::REQUEST, |stage| Ok(request_properties(stage)?.peer.port));
    client.raw_set("get_port", lua.create_function(get)?)?;
    client.raw_set("certificates", lua.create_function(certificates)?)?;
    client.raw_set("ask", on_handshake(lua, |handshake| handshake.ask_client())?)?;
    client.raw_set(
        "disable_resumption",
        on_handshake(lua, |handshake| handshake.disable_resumption())?,
    )?;
    client.raw_set("get_consumer", lua.create_function(consumer)?)?;
    client.raw_set("get_credential", lua.create_function(credential)?)?;
    client.raw_set("authenticate", lua.create_function(authenticate)?)?;
    client.raw_set("find_consumer", lua.create_async_function(find_consumer)?)?;
    let database = Arc::clone(&runtime.database);
    let record = move |lua: Lua, schema| record(lua, database.get().cloned(), schema);
    client.raw_set("record", lua.create_async_function(record)?)?;
    Ok(client)
}

/// Creates a Lua function that applies `change` to the current TLS handshake. Kong: the function returns true.
fn on_handshake(lua: &Lua, change: fn(&Handshake<'_>)) -> Result<Function> {
    lua.create_function(move |_, ()| {
        within(Phase::CERTIFICATE, |stage| {
            if let Some(handshake) = stage.handshake() {
                change(handshake);
            }
            Ok(true)
        })
    })
}

/// Returns the client's certificate chain as PEM, or nil if the client sent none.
fn certificates(_: &Lua, (): ()) -> Result<Option<String>> {
    within(Phase::REQUEST, |stage| {
        let facts = request_properties(stage)?;
        let chain = facts.tls.as_ref().map(|tls| tls.certificates.as_slice());
        let chain = chain.unwrap_or_default();
        Ok((!chain.is_empty()).then(|| chain.iter().map(|der| pem("CERTIFICATE", der)).collect()))
    })
}

/// Returns the consumer and credential that a script authenticated the client with, unless another plugin has replaced
/// the identity since.
fn authenticated(stage: &mut dyn Stage) -> Result<Option<Rc<Authenticated>>> {
    let from_script = state(stage)?.authenticated.borrow().clone();
    let Some(from_script) = from_script else {
        return Ok(None);
    };
    let known = identity(stage)?.map(|identity| identity.consumer);
    let is_current = match (&from_script.known, &known) {
        (Some(from_script), Some(known)) => Arc::ptr_eq(from_script, known),
        (from_script, known) => from_script.is_none() && known.is_none(),
    };
    Ok(is_current.then_some(from_script))
}

fn consumer(lua: &Lua, (): ()) -> Result<Value> {
    let from_script = within(Phase::REQUEST, authenticated)?;
    if let Some(from_script) = from_script
        .as_ref()
        .and_then(|from_script| from_script.consumer.as_ref())
        && let Some(table) = from_script.get_or_copy(lua)?
    {
        return Ok(table);
    }
    Ok(known_consumer(lua)?.map_or(Value::Nil, Value::Table))
}

/// Returns the authenticated consumer as a Lua table, with only the fields that the gateway's identity holds.
fn known_consumer(lua: &Lua) -> Result<Option<Table>> {
    let identity = within(Phase::REQUEST, identity)?;
    // A client that was authenticated by a token may have no consumer.
    let identity = identity.filter(|identity| !identity.consumer.id.is_nil());
    identity
        .map(|identity| consumer_table(lua, &identity.consumer))
        .transpose()
}

fn consumer_table(lua: &Lua, consumer: &Consumer) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("id", lua.create_string(consumer.id_text.as_bytes())?)?;
    for (name, value) in [
        ("username", &consumer.username),
        ("custom_id", &consumer.custom_id),
    ] {
        let value = value.as_ref().map(|value| lua.create_string(value.as_bytes()));
        table.raw_set(name, value.transpose()?)?;
    }
    if !consumer.tags.is_empty() {
        let tags = consumer.tags.iter().map(String::as_str);
        table.raw_set("tags", lua.create_sequence_from(tags)?)?;
    }
    Ok(table)
}

fn credential(lua: &Lua, (): ()) -> Result<Value> {
    let from_script = within(Phase::REQUEST, authenticated)?;
    if let Some(from_script) = from_script
        .as_ref()
        .and_then(|from_script| from_script.credential.as_ref())
        && let Some(table) = from_script.get_or_copy(lua)?
    {
        return Ok(table);
    }
    let identity = within(Phase::REQUEST, identity)?;
    let Some(credential) = identity.and_then(|identity| identity.credential) else {
        return Ok(Value::Nil);
    };
    let table = from_json(lua, &Json::Object(credential.record().clone()))?;
    if let Value::Table(table) = &table {
        table.raw_set("id", credential.id.to_string())?;
        let consumer = lua.create_table_from([("id", credential.consumer.to_string())])?;
        table.raw_set("consumer", consumer)?;
    }
    Ok(table)
}

/// Returns the `id` of a script's consumer or credential table, as a UUID and as text. An id that is not a UUID, such
/// as a token's subject, is hashed to one. A missing id gives the nil UUID and empty text.
fn id_of(table: &Table) -> Result<(Uuid, HeaderValue)> {
    let Some(text) = text(table, "id")? else {
        return Ok((Uuid::nil(), HeaderValue::from_static("")));
    };
    let id = Uuid::try_parse_ascii(&text).unwrap_or_else(|_| Uuid::new_v5(&Uuid::NAMESPACE_OID, &text));
    let id_text = HeaderValue::from_bytes(&text).or_else(|_| troop_stdx::header_value(id.to_string()));
    Ok((id, id_text.map_err(Error::external)?))
}

/// Reads a string or number field as bytes. Returns `None` if it is missing, empty or JSON null.
fn text(table: &Table, name: &str) -> Result<Option<Vec<u8>>> {
    let text = table.raw_get::<Value>(name).and_then(|value| match value {
        Value::String(text) => Ok(Some(text.as_bytes().to_vec())),
        Value::Integer(_) | Value::Number(_) => value.to_string().map(|text| Some(text.into_bytes())),
        _ => Ok(None),
    })?;
    Ok(text.filter(|text| !text.is_empty()))
}

/// Converts a script's consumer and credential tables to the `Identity` that built-in plugins see.
fn identity_of(consumer: Option<&Table>, credential: Option<&Table>) -> Result<Option<Identity>> {
    if consumer.is_none() && credential.is_none() {
        return Ok(None);
    }
    let name = |field: &str| -> Result<Option<HeaderValue>> {
        let text = consumer.map(|table| text(table, field)).transpose()?.flatten();
        Ok(text.and_then(|text| HeaderValue::from_bytes(&text).ok()))
    };
    let parsed_id = consumer.map(id_of).transpose()?.filter(|(id, _)| !id.is_nil());
    let id = parsed_id.as_ref().map(|(id, _)| *id).unwrap_or_default();
    // A credential without a `consumer` table represents a user, and many users can share a consumer, so it gets no
    // owner.
    let owner = credential
        .map(|table| table.raw_get::<Value>("consumer"))
        .transpose()?;
    let owner = if matches!(owner, Some(Value::Table(_))) {
        id
    } else {
        Uuid::nil()
    };
    let credential = credential.map(id_of).transpose()?.map(|(parsed_id, id_text)| {
        let mut credential = Credential::new(parsed_id, owner, Record::new());
        credential.id_text = id_text;
        Arc::new(credential)
    });
    // Without a consumer id, use the credential's id, so that per-consumer limits count per credential.
    let of_credential = || credential.as_ref().map(|credential| credential.id_text.clone());
    let id_text = parsed_id.map(|(_, text)| text).or_else(of_credential);
    let consumer = Consumer {
        id,
        id_text: id_text.unwrap_or(HeaderValue::from_static("")),
        username: name("username")?,
        custom_id: name("custom_id")?,
        tags: Vec::new(),
    };
    Ok(Some(Identity {
        consumer: Arc::new(consumer),
        credential,
    }))
}

/// Implements `kong.client.authenticate`. The Lua wrapper has already validated both arguments.
fn authenticate(lua: &Lua, tables: (Option<Value>, Option<Value>)) -> Result<()> {
    stage::phase().require(Phase::EARLY)?;
    set_identity(lua, tables)
}

/// Sets the authenticated consumer and credential for all later plugins. It works in any phase of a request.
pub(crate) fn set_identity(lua: &Lua, (consumer, credential): (Option<Value>, Option<Value>)) -> Result<()> {
    // Kong: `ngx.ctx` accepts any value. A value that is not a table counts as a client without an id.
    let fields = |value: &Option<Value>| match value {
        Some(Value::Table(table)) => Ok(Some(table.clone())),
        Some(_) => lua.create_table().map(Some),
        None => Ok(None),
    };
    let identity = identity_of(fields(&consumer)?.as_ref(), fields(&credential)?.as_ref())?;
    let store = |value: Option<Value>| value.map(|value| RegistryValue::new(lua, value)).transpose();
    let authenticated = Authenticated {
        consumer: store(consumer)?,
        credential: store(credential)?,
        known: identity.as_ref().map(|identity| Arc::clone(&identity.consumer)),
    };
    within(Phase::REQUEST, |stage| {
        let state = state(stage)?;
        state.authenticated.replace(Some(Rc::new(authenticated)));
        state
            .records
            .borrow_mut()
            .retain(|(schema, _)| *schema != "consumers");
        if stage.phase().is_in(Phase::LATE) {
            stage.shared().set_late_identity(identity);
            return Ok(());
        }
        stage::on_exchange(stage, |exchange| {
            match identity {
                Some(identity) => exchange.authenticate(identity),
                None => exchange.forget_identity(),
            }
            // Remove the `X-Consumer-*` headers that the client sent, because scripts only overwrite those that they
            // have a value for.
            exchange.request.remove_received(&CONSUMER_HEADERS);
            Ok(())
        })
    })
}

/// Looks up a consumer by id, or by username if `by_name` is set. Returns the consumer, or nil and an error if the
/// store could not be read.
async fn find_consumer(lua: Lua, (key, by_name): (String, bool)) -> Result<(Option<Table>, Option<String>)> {
    let found = exchange(Phase::EARLY, |exchange| {
        Ok(match key.parse() {
            Ok(id) if !by_name => exchange.lookup().consumer(id),
            _ if by_name => exchange.lookup().consumer_by_username(&key),
            _ => LookupFuture::now(Ok(None)),
        })
    })?;
    match found.await {
        Ok(found) => Ok((
            found
                .map(|consumer| consumer_table(&lua, &consumer))
                .transpose()?,
            None,
        )),
        Err(error) => Ok((None, Some(error.to_string()))),
    }
}

/// Returns the request's route, service or consumer as a Lua table. If the record is not cached and the script cannot
/// yield in this phase, the table has only the id and the name.
async fn record(lua: Lua, database: Option<Arc<Database>>, schema: String) -> Result<Value> {
    let schema = match &*schema {
        "routes" => "routes",
        "services" => "services",
        "consumers" => "consumers",
        other => return Err(Error::runtime(format!("no records of {other}"))),
    };
    enum Found {
        Known(Value),
        RegistryValue(Arc<Record>),
        Entity(Uuid, Option<String>),
        Absent,
    }
    let found = within(Phase::ROUTED, |stage| {
        let state = state(stage)?;
        if let Some((_, known)) = state
            .records
            .borrow()
            .iter()
            .find(|(candidate, _)| *candidate == schema)
            && let Some(known) = known.get(&lua)?
        {
            return Ok(Found::Known(known));
        }
        if let Some(stored) = state.entity(schema) {
            return Ok(Found::RegistryValue(stored));
        }
        if schema == "consumers" {
            let consumer = identity(stage)?.map(|identity| identity.consumer.id);
            let consumer = consumer.filter(|id| !id.is_nil());
            return Ok(consumer.map_or(Found::Absent, |id| Found::Entity(id, None)));
        }
        let facts = request_properties(stage)?;
        let entity = if schema == "routes" {
            &facts.route
        } else {
            &facts.service
        };
        Ok(match entity {
            Some(entity) => Found::Entity(entity.id, entity.name.clone()),
            None => Found::Absent,
        })
    })?;
    let (id, name) = match found {
        Found::Known(known) => return Ok(known),
        Found::RegistryValue(record) => return keep_table(&lua, schema, &record),
        Found::Absent => return Ok(Value::Nil),
        Found::Entity(id, name) => (id, name),
    };
    let can_wait = stage::phase() == Phase::ACCESS;
    let record = match database {
        Some(database) if can_wait => database.entity(schema, id).await.map_err(Error::external)?,
        Some(database) => database.entities.get(schema, id).flatten(),
        None if can_wait => {
            let found = exchange(Phase::ACCESS, |exchange| Ok(exchange.lookup().record(schema, id)))?;
            found.await.map_err(Error::external)?
        }
        None => None,
    };
    let Some(record) = record else {
        let table = match known_consumer(&lua)?.filter(|_| schema == "consumers") {
            Some(consumer) => consumer,
            None => lua.create_table_from([("id", id.to_string())])?,
        };
        if name.is_some() {
            table.raw_set("name", name)?;
        }
        return Ok(Value::Table(table));
    };
    keep_table(&lua, schema, &record)
}

/// Converts a record to a Lua table and saves it in the request state, so that all scripts of the request get the same
/// table.
fn keep_table(lua: &Lua, schema: &'static str, record: &Record) -> Result<Value> {
    let value = from_json(lua, &Json::Object(record.clone()))?;
    let (state, stored) = (stage::current_state()?, RegistryValue::new(lua, &value)?);
    let mut records = state.records.borrow_mut();
    records.retain(|(candidate, _)| *candidate != schema);
    records.push((schema, stored));
    Ok(value)
}
