//! Changes the headers of a response, and its body if that is JSON or is replaced.
//! A JSON body is buffered. If it is too large or has an unknown encoding it is sent unchanged, unless the changes may
//! be there to hide something: then the response fails.

use super::statuses::Statuses;
use crate::{
    json_document::JsonDocument,
    json_path::Naming,
    json_types::JsonType,
    response_transformer::handler::{DOCUMENT_MAX_BYTES, ResponseHeaders},
};
use bytes::Bytes;
use flate2::{
    Compression,
    bufread::{GzEncoder, MultiGzDecoder},
};
use http::{HeaderValue, header};
use serde_json::Value;
use std::{convert::Infallible, io::Read as _};
use troop_plugin_api::{
    AccessResult, Chunk, Exchange, Handler, JsonScript, Misconfigured, Phases, PluginError, Response, Shared,
};
use troop_plugins_shared::{
    config::wrong,
    edits::{Changes, Operation, texts},
    media_type::is_json,
};
use troop_schema::Record;
use troop_stdx::budget::{Charge, Need};

/// Name of the shared [`Body`]. It exists only if the body is to be changed.
const BODY: &str = "response-transformer-advanced";

const OPERATIONS: [(Operation, &str); 5] = [
    (Operation::Remove, "remove"),
    (Operation::Rename, "rename"),
    (Operation::Replace, "replace"),
    (Operation::Add, "add"),
    (Operation::Append, "append"),
];

pub(super) struct Transformer {
    headers: Changes<String>,
    json: Changes<Value>,
    /// In the order of [`OPERATIONS`].
    statuses: Vec<Statuses>,
    new_body: Option<Bytes>,
    /// Empty if all are allowed.
    allowed: Vec<String>,
    functions: Vec<JsonScript>,
    /// What the functions get; empty for the whole body.
    function_members: Vec<String>,
    function_statuses: Statuses,
    naming: Naming,
}

/// The body of one response.
#[derive(Clone, Default)]
struct Body {
    status: u16,
    is_replaced: bool,
    is_edited: bool,
    is_gzip: bool,
    buffered: Vec<u8>,
    /// For what gzip unpacks to, which the gateway does not see.
    charge: Option<Charge>,
}

impl Transformer {
    pub fn configure(config: &Record, compile: impl Fn(&str) -> JsonScript) -> Result<Self, Misconfigured> {
        let statuses = OPERATIONS
            .iter()
            .map(|(_, name)| Statuses::configure(config, name));
        let new_body = config
            .get("replace")
            .and_then(|replace| replace.get("body")?.as_str());
        let functions = texts(config, "transform", "functions")?;
        Ok(Transformer {
            headers: Changes::configure(config, "headers", |_, text, _| Ok(text.to_owned()))?,
            json: Changes::configure(config, "json", |action, text, at| {
                let value = JsonType::of(config, action, at)?.value(text);
                value.ok_or_else(|| wrong("json_types", "a value is not a number"))
            })?,
            statuses: statuses.collect::<Result<_, _>>()?,
            new_body: new_body.map(|text| text.to_owned().into()),
            allowed: texts(config, "allow", "json")?,
            functions: functions.iter().map(|script| compile(script)).collect(),
            function_members: texts(config, "transform", "json")?,
            function_statuses: Statuses::configure(config, "transform")?,
            naming: Naming::of(config.get("dots_in_keys")),
        })
    }

    fn applies(&self, operation: Operation, status: u16) -> bool {
        self.statuses[operation as usize].has(status)
    }

    fn changes_members(&self, operation: Operation, status: u16) -> bool {
        self.json.has(operation) && self.applies(operation, status)
    }

    fn calls_functions(&self, status: u16) -> bool {
        !self.functions.is_empty() && self.function_statuses.has(status)
    }

    /// Whether the client may not be meant to see all of the body.
    fn hides(&self, status: u16) -> bool {
        !self.allowed.is_empty()
            || self.calls_functions(status)
            || self.changes_members(Operation::Remove, status)
            || self.changes_members(Operation::Replace, status)
    }

    fn edits(&self, status: u16) -> bool {
        let mut operations = OPERATIONS.iter();
        self.hides(status) || operations.any(|(operation, _)| self.changes_members(*operation, status))
    }

    fn may_hide(&self) -> bool {
        !self.allowed.is_empty() || !self.functions.is_empty() || self.json.hides_values()
    }

    fn may_edit(&self) -> bool {
        self.may_hide() || !self.json.is_empty()
    }

    /// Whether a body that cannot be edited may be sent as it is.
    fn unedited(&self, status: u16, reason: &str) -> Result<(), PluginError> {
        if self.hides(status) {
            return Err(PluginError::new(format!(
                "the JSON body cannot be changed: {reason}"
            )));
        }
        Ok(())
    }

    fn edited(&self, shared: &Shared, status: u16, text: Bytes) -> Result<Bytes, PluginError> {
        let Some(mut document) = JsonDocument::read(&text, self.naming) else {
            // It has no members to remove. But it may have more than is allowed.
            if !self.allowed.is_empty() && !text.is_empty() {
                self.unedited(status, "it is not valid")?;
            }
            return Ok(text);
        };
        let change = |document: &mut JsonDocument, is_late: bool| {
            let is_wanted =
                |operation| (operation >= Operation::Add) == is_late && self.applies(operation, status);
            let Ok(()) = self
                .json
                .apply_some(is_wanted, document, |value| Ok::<_, Infallible>(value.clone()));
        };
        change(&mut document, false);
        if !self.allowed.is_empty() {
            document.retain(&self.allowed);
        }
        change(&mut document, true);
        for function in self.functions.iter().filter(|_| self.calls_functions(status)) {
            if self.function_members.is_empty() {
                document.transform(None, |value| function(shared, value))?;
            }
            for name in &self.function_members {
                document.transform(Some(name), |value| function(shared, value))?;
            }
        }
        Ok(document.write())
    }

    fn edited_gzip(&self, shared: &Shared, body: Body) -> Result<Bytes, PluginError> {
        let (status, packed, mut charge) = (body.status, Bytes::from(body.buffered), body.charge);
        let mut text = Vec::new();
        let mut decoder = MultiGzDecoder::new(&packed[..]).take(DOCUMENT_MAX_BYTES as u64 + 1);
        let is_whole = decoder.read_to_end(&mut text).is_ok() && text.len() <= DOCUMENT_MAX_BYTES;
        if !is_whole {
            self.unedited(status, "its gzip is damaged, or unpacks to more than the limit")?;
            return Ok(packed);
        }
        // The text, and the edited one.
        if let Some(charge) = &mut charge
            && !charge.grow_or_report(2 * text.len(), Need::Unshared)
        {
            return Err(PluginError::new("the node is short of memory"));
        }
        let (text, mut packed) = (self.edited(shared, status, text.into())?, Vec::new());
        let written = GzEncoder::new(&text[..], Compression::fast()).read_to_end(&mut packed);
        written.map_err(|error| PluginError::caused_by("the body cannot be compressed", error))?;
        Ok(packed.into())
    }
}

/// The values of a header in one text, in lower case.
fn joined(response: &Response<'_>, name: &str) -> String {
    let mut values = Vec::new();
    response.each_header(name, &mut |value| {
        values.push(String::from_utf8_lossy(value).to_ascii_lowercase());
    });
    values.join(",")
}

fn has_json(response: &Response<'_>) -> bool {
    joined(response, "content-type").split(',').any(is_json)
}

impl Handler for Transformer {
    fn phases(&self) -> Phases {
        if self.may_edit() {
            Phases::ACCESS | Phases::HEADER_FILTER | Phases::BODY_FILTER
        } else if self.new_body.is_some() {
            Phases::HEADER_FILTER | Phases::BODY_FILTER
        } else {
            Phases::HEADER_FILTER
        }
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let request = &mut exchange.request;
        if request.has_header("accept-encoding") {
            request.set_header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        // A part of a document is no document: clients would get what is to be hidden.
        if self.may_hide() && request.has_header("range") {
            request.remove_header(header::RANGE);
        }
        AccessResult::CONTINUE
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let status = response.status();
        let may_edit = self.edits(status);
        let (was_json, encoding) = match may_edit {
            true => (has_json(response), joined(response, "content-encoding")),
            false => Default::default(),
        };
        let Ok(()) = self.headers.apply_some(
            |operation| self.applies(operation, status),
            &mut ResponseHeaders(response),
            |text| Ok::<_, Infallible>(text.clone()),
        );
        let mut body = Body {
            status,
            is_replaced: self.new_body.is_some() && self.applies(Operation::Replace, status),
            is_edited: may_edit && (was_json || has_json(response)),
            ..Body::default()
        };
        if body.is_replaced {
            response.remove_header(header::CONTENT_ENCODING);
        } else if body.is_edited {
            match encoding.trim() {
                "" | "identity" => {}
                "gzip" | "x-gzip" => (body.is_gzip, body.charge) = (true, response.body_charge()),
                _ => return self.unedited(status, "it has another encoding than gzip"),
            }
        }
        if body.is_replaced || body.is_edited {
            shared.put(BODY, body);
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(mut body) = shared.take::<Body>(BODY) else {
            return Ok(());
        };
        if body.is_replaced {
            (chunk.data, chunk.last) = (self.new_body.clone().unwrap_or_default(), true);
        }
        if !body.is_edited {
            return Ok(());
        }
        body.buffered.extend_from_slice(&chunk.data);
        if body.buffered.len() > DOCUMENT_MAX_BYTES {
            self.unedited(
                body.status,
                &format!("it has more than {DOCUMENT_MAX_BYTES} bytes"),
            )?;
            chunk.data = body.buffered.into();
        } else if !chunk.last {
            chunk.data = Bytes::new();
            shared.put(BODY, body);
        } else if body.is_gzip && !body.buffered.is_empty() {
            chunk.data = self.edited_gzip(shared, body)?;
        } else {
            chunk.data = self.edited(shared, body.status, body.buffered.into())?;
        }
        Ok(())
    }
}
