//! Changes the headers of a response, and edits a JSON body or replaces the body. A JSON body is buffered. If it cannot
//! be edited (too large, partial, invalid, or in an unknown encoding), it is sent unchanged, unless the changes may be
//! meant to hide data in it. In that case the response fails.

use super::{headers::ResponseHeaders, statuses::Statuses};
use crate::{
    body_changes::BodyChanges,
    edits::{Changes, Edition, Operation, Operations},
    json_path::Naming,
    json_types::JsonTypes,
};
use bytes::Bytes;
use flate2::{
    Compression,
    bufread::{GzEncoder, ZlibEncoder},
};
use http::{HeaderName, HeaderValue, header};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;
use std::{convert::Infallible, io::Read as _};
use troop_plugin_api::{
    AccessResult, Chunk, Exchange, Handler, JsonScript, Misconfigured, Phases, Plugin, PluginError, Response,
    Scripts, Setup, Shared,
};
use troop_plugins_shared::{
    body::{Encoding, Unreadable},
    json_object::JsonNode,
    media_type::{is_json, is_json_lines, resembles_json},
};
use troop_stdx::budget::Charge;

/// The maximum size of a JSON body that is edited. It equals the limit for request bodies that plugins read.
const DOCUMENT_MAX_BYTES: usize = 8 * 1024 * 1024;

pub(crate) struct Transformer {
    /// The plugin's name. It is also the key of the [`Body`] in the request's shared context, which is present only if
    /// the body is to be changed.
    plugin: &'static str,
    edition: Edition,
    headers: Changes<String>,
    json: BodyChanges<Value>,
    conditions: Operations<Condition>,
    new_body: Option<Bytes>,
    transform: Transform,
    /// The compiled Lua scripts from `transform.functions`.
    functions: Vec<JsonScript>,
}

#[derive(Deserialize)]
struct Lists {
    headers: Vec<String>,
    json: Vec<String>,
}

#[derive(Default, Deserialize)]
struct Condition {
    if_status: Statuses,
}

#[derive(Deserialize)]
struct AdvancedConfig {
    replace: Replace,
    allow: Allow,
    transform: Transform,
    dots_in_keys: Option<bool>,
}

#[derive(Deserialize)]
struct Replace {
    body: Option<String>,
}

#[derive(Deserialize)]
struct Allow {
    json: Vec<String>,
}

#[derive(Default, Deserialize)]
struct Transform {
    functions: Vec<String>,
    /// The fields whose values are passed to the functions. If the list is empty, the whole body is passed.
    json: Vec<String>,
    if_status: Statuses,
}

/// The state for changing the body of one response.
#[derive(Clone, Default)]
struct Body {
    status: u16,
    is_replaced: bool,
    is_edited: bool,
    /// Whether only the changes that hide data are applied. That is the case for unusual JSON types, and in the basic
    /// plugin for all but `application/json`. Kong: such bodies are not changed at all.
    only_hides: bool,
    /// Whether each line is a document. Unless the body is compressed, each line is sent as soon as it is complete.
    has_lines: bool,
    encoding: Option<Encoding>,
    buffered: Vec<u8>,
    /// The memory reservation for the decompressed body, which the gateway's own accounting does not see.
    charge: Option<Charge>,
}

impl Transformer {
    pub fn basic(plugin: &dyn Plugin, setup: &Setup<'_>) -> Result<Self, Misconfigured> {
        let lists: Operations<Lists> = setup.read(plugin)?;
        let types: JsonTypes = setup.read(plugin)?;
        let typed = |text: &str, operation, at| types.of(operation, at).value(text);
        Ok(Transformer {
            plugin: plugin.name(),
            edition: Edition::Basic,
            headers: lists.changes(|of| &of.headers, |text, _, _| Some(text.to_owned())),
            json: BodyChanges {
                changes: lists.changes(|of| &of.json, typed),
                allowed: Vec::new(),
                naming: Naming::Literal,
            },
            conditions: Operations::default(),
            new_body: None,
            transform: Transform::default(),
            functions: Vec::new(),
        })
    }

    pub fn advanced(
        plugin: &dyn Plugin,
        setup: &Setup<'_>,
        scripts: &dyn Scripts,
    ) -> Result<Self, Misconfigured> {
        let config: AdvancedConfig = setup.read(plugin)?;
        let compile = |script: &String| scripts.json(plugin.name(), setup.id, script);
        let mut basic = Transformer::basic(plugin, setup)?;
        basic.json.allowed = config.allow.json;
        basic.json.naming = Naming::of(config.dots_in_keys);
        Ok(Transformer {
            edition: Edition::Advanced,
            conditions: setup.read(plugin)?,
            new_body: config.replace.body.map(Bytes::from),
            functions: config.transform.functions.iter().map(compile).collect(),
            transform: config.transform,
            ..basic
        })
    }

    fn applies(&self, operation: Operation, status: u16) -> bool {
        self.conditions.get(operation).if_status.has(status)
    }

    fn calls_functions(&self, status: u16) -> bool {
        !self.functions.is_empty() && self.transform.if_status.has(status)
    }

    /// Returns whether the changes for this status may be meant to hide part of the body from the client.
    fn hides(&self, status: u16) -> bool {
        self.calls_functions(status) || self.json.has(|kind| kind.hides() && self.applies(kind, status))
    }

    /// Handles a body that cannot be edited: fails if the changes may hide data, and otherwise logs a warning.
    fn unedited(&self, status: u16, reason: &str) -> Result<(), PluginError> {
        if self.hides(status) {
            let message = format!("members cannot be removed or replaced in the JSON body: {reason}");
            return Err(PluginError::new(message));
        }
        self.warn_of_unedited(reason);
        Ok(())
    }

    fn warn_of_unedited(&self, reason: &str) {
        tracing::warn!(
            plugin = self.plugin,
            reason,
            "a JSON response is forwarded without its edits"
        );
    }

    fn edited(&self, shared: &Shared, body: &Body, text: Bytes) -> Result<Bytes, PluginError> {
        if !body.has_lines {
            return self.edited_document(shared, body, text);
        }
        let mut edited = Vec::with_capacity(text.len());
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let document = line.trim_ascii_end();
            edited.extend_from_slice(&self.edited_document(shared, body, text.slice_ref(document))?);
            edited.extend_from_slice(&line[document.len()..]);
        }
        Ok(edited.into())
    }

    fn edited_document(&self, shared: &Shared, body: &Body, text: Bytes) -> Result<Bytes, PluginError> {
        let status = body.status;
        // Clients ignore a byte order mark.
        let unmarked = troop_text::body_without_bom(&text);
        let Some(mut document) = JsonNode::read(&text.slice_ref(unmarked)) else {
            // A Lua function may hide any field, so an invalid body is safe to send only if it has no objects or
            // arrays.
            let has_members = || text.iter().any(|byte| matches!(byte, b'{' | b'['));
            let may_hide = self.json.may_hide_in(&text) || (self.calls_functions(status) && has_members());
            if !text.is_empty() && (status == 206 || may_hide) {
                self.unedited(status, "it is not valid")?;
            } else if !text.is_empty() {
                self.warn_of_unedited("it is not valid");
            }
            return Ok(text);
        };
        let is_wanted = |kind: Operation| self.applies(kind, status) && (kind.hides() || !body.only_hides);
        let Ok(()) = self.json.apply(is_wanted, &mut document, constant);
        if self.calls_functions(status) {
            self.call_functions(shared, &mut document)?;
        }
        Ok(document.to_text().into())
    }

    fn call_functions(&self, shared: &Shared, document: &mut JsonNode) -> Result<(), PluginError> {
        let names = &self.transform.json;
        let paths = names.iter().filter_map(|name| self.json.naming.steps(name));
        let paths: Vec<_> = paths.chain(names.is_empty().then(Vec::new)).collect();
        let mut failure: Option<PluginError> = None;
        for function in &self.functions {
            for path in &paths {
                document.replace(path, &mut |existing| {
                    let value = existing.filter(|_| failure.is_none())?.to_text();
                    function(shared, &value)
                        .and_then(valid)
                        .map_err(|error| failure = Some(error))
                        .ok()
                });
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Takes the complete lines of a stream of documents out of the buffer, and returns them edited. Only the last
    /// `added` bytes can hold the end of a line.
    fn complete_lines(&self, shared: &Shared, body: &mut Body, added: usize) -> Result<Bytes, PluginError> {
        if !body.has_lines || body.encoding.is_some() {
            return Ok(Bytes::new());
        }
        let start = body.buffered.len() - added;
        let Some(last) = body.buffered[start..].iter().rposition(|byte| *byte == b'\n') else {
            return Ok(Bytes::new());
        };
        let rest = body.buffered.split_off(start + last + 1);
        let lines = std::mem::replace(&mut body.buffered, rest);
        self.edited(shared, body, lines.into())
    }

    /// Decompresses, edits and recompresses a body. The encoding must stay the same, because `Content-Encoding` has
    /// already been sent.
    fn edited_in_encoding(&self, shared: &Shared, mut body: Body, data: Bytes) -> Result<Bytes, PluginError> {
        let Some(encoding) = body.encoding.filter(|_| !data.is_empty()) else {
            return self.edited(shared, &body, data);
        };
        let unpacked = match encoding.unpack(&data, DOCUMENT_MAX_BYTES, body.charge.take()) {
            Ok(unpacked) => unpacked,
            Err(Unreadable::MemoryShort) => return Err(PluginError::new("the node is short of memory")),
            Err(reason) => return self.unedited(body.status, &reason.to_string()).map(|()| data),
        };
        // `unpacked` holds the memory reservation, so it is cloned to keep it alive until this function returns.
        let (text, mut packed) = (self.edited(shared, &body, unpacked.clone())?, Vec::new());
        let written = match encoding {
            Encoding::Gzip => GzEncoder::new(&text[..], Compression::fast()).read_to_end(&mut packed),
            Encoding::Deflate => ZlibEncoder::new(&text[..], Compression::fast()).read_to_end(&mut packed),
        };
        written.map_err(|error| PluginError::caused_by("the body cannot be compressed", error))?;
        Ok(packed.into())
    }
}

/// Returns all values of a header in lower case, joined with commas.
fn joined(response: &Response<'_>, name: &str) -> String {
    let mut values = Vec::new();
    response.each_header(name, &mut |value| {
        values.push(String::from_utf8_lossy(value).to_ascii_lowercase());
    });
    values.join(",")
}

/// Checks that a Lua function has returned valid JSON, because a later function may receive part of that result.
fn valid(text: Vec<u8>) -> Result<Vec<u8>, PluginError> {
    match serde_json::from_slice::<IgnoredAny>(&text) {
        Ok(_) => Ok(text),
        Err(error) => Err(PluginError::caused_by("the function returned no JSON", error)),
    }
}

/// Returns a configured value unchanged, because the response transformers do not support templates.
fn constant<T: Clone>(value: &T) -> Result<T, Infallible> {
    Ok(value.clone())
}

impl Handler for Transformer {
    fn phases(&self) -> Phases {
        if !self.functions.is_empty() || self.json.has(|_| true) {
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
        // Remove range headers: a partial document cannot be edited, so the client would see the data that is to be
        // hidden.
        if !self.functions.is_empty() || self.json.has(Operation::hides) {
            // Some servers still honour the obsolete `Request-Range` header.
            for name in ["range", "request-range"] {
                let mut is_removed = false;
                request.each_header(name, &mut |range| {
                    // Ranges in units other than bytes select pages of a list, and each page is a complete document.
                    let is_of_bytes = range.to_ascii_lowercase().starts_with(b"bytes");
                    is_removed |= is_of_bytes || self.edition == Edition::Advanced;
                });
                if is_removed {
                    request.remove_header(HeaderName::from_static(name));
                }
            }
        }
        AccessResult::CONTINUE
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let status = response.status();
        let applies = |operation| self.applies(operation, status);
        let is_replaced = self.new_body.is_some() && applies(Operation::Replace);
        let may_edit = self.calls_functions(status) || self.json.has(applies);
        // Data that is hidden in a 200 response must also be hidden in a partial (206) response.
        let needs_whole = status == 206 && !is_replaced && (self.hides(200) || self.hides(206));
        let received = (may_edit || is_replaced || needs_whole).then(|| {
            ["content-type", "content-encoding", "content-range"].map(|name| joined(response, name))
        });
        let Ok(()) = self
            .headers
            .apply(applies, &mut ResponseHeaders(response), constant);
        let Some([old_type, encoding, range]) = received else {
            return Ok(());
        };
        let new_type = joined(response, "content-type");
        let is_basic = self.edition == Edition::Basic;
        // Kong: `application/json` may appear anywhere in the header.
        let is_kongs_type = is_basic && new_type.contains("application/json");
        let types = || old_type.split(',').chain(new_type.split(','));
        let has_json = is_kongs_type || types().any(resembles_json);
        let has_lines = types().any(is_json_lines);
        if needs_whole && (old_type.contains("byteranges") || (has_json && range.starts_with("bytes"))) {
            return Err(PluginError::new(
                "members cannot be removed or replaced in a range of a body",
            ));
        }
        let only_hides = has_lines || !(is_kongs_type || (!is_basic && types().any(is_json)));
        let mut body = Body {
            status,
            is_replaced,
            is_edited: may_edit && has_json && (!only_hides || self.hides(status)),
            only_hides,
            has_lines,
            ..Body::default()
        };
        if body.is_replaced {
            response.remove_header(header::CONTENT_ENCODING);
        } else if body.is_edited {
            match Encoding::parse(&encoding) {
                Ok(None) => {}
                Ok(known) => (body.encoding, body.charge) = (known, response.body_charge()),
                Err(_) => return self.unedited(status, "it has another encoding than gzip or deflate"),
            }
        }
        if body.is_replaced || body.is_edited {
            shared.put(self.plugin, body);
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(mut body) = shared.take::<Body>(self.plugin) else {
            return Ok(());
        };
        if body.is_replaced {
            (chunk.data, chunk.last) = (self.new_body.clone().unwrap_or_default(), true);
        }
        if !body.is_edited {
            return Ok(());
        }
        body.buffered.extend_from_slice(&chunk.data);
        let is_too_large = body.buffered.len() > DOCUMENT_MAX_BYTES;
        if !chunk.last && !is_too_large {
            chunk.data = self.complete_lines(shared, &mut body, chunk.data.len())?;
            shared.put(self.plugin, body);
            return Ok(());
        }
        let data = Bytes::from(std::mem::take(&mut body.buffered));
        chunk.data = if is_too_large {
            self.unedited(
                body.status,
                &format!("it has more than {DOCUMENT_MAX_BYTES} bytes"),
            )?;
            data
        } else {
            self.edited_in_encoding(shared, body, data)?
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests;
