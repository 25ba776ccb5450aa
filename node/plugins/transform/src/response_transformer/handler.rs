//! Changes response headers, and members of a JSON body.
//! A JSON body is buffered and sent as a whole. A body larger than [`DOCUMENT_MAX_BYTES`] is sent unchanged,
//! unless members are to be removed from it or replaced: then the response is aborted.

use super::document;
use crate::json_types::JsonType;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, header};
use serde_json::Value;
use std::convert::Infallible;
use troop_plugin_api::{
    AccessResult, Chunk, Exchange, Handler, Misconfigured, Phases, PluginError, Response, Shared,
};
use troop_plugins_shared::edits::{Changes, Target};
use troop_schema::Record;

/// Name of the shared value that holds the buffered body. It exists only if the body is to be changed.
const BUFFER: &str = "response-transformer";

/// The same limit as for request bodies that plugins read.
pub(crate) const DOCUMENT_MAX_BYTES: usize = 8 * 1024 * 1024;

pub(super) struct Transformer {
    headers: Changes<String>,
    json: Changes<Option<Value>>,
}

impl Transformer {
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        Ok(Transformer {
            headers: Changes::configure(config, "headers", |_, text, _| Ok(text.to_owned()))?,
            json: Changes::configure(config, "json", |action, text, at| {
                Ok(JsonType::of(config, action, at)?.value(text))
            })?,
        })
    }
}

fn is_json(response: &Response<'_>) -> bool {
    let mut json = false;
    response.each_header("content-type", &mut |value| {
        json |= String::from_utf8_lossy(value)
            .to_ascii_lowercase()
            .contains("application/json")
    });
    json
}

/// The headers of a response. Invalid names are never present and cannot be set.
pub(crate) struct ResponseHeaders<'r, 'a>(pub &'r mut Response<'a>);

impl Target for ResponseHeaders<'_, '_> {
    fn has(&self, name: &str) -> bool {
        let mut found = false;
        self.0
            .each_header(&name.to_ascii_lowercase(), &mut |_| found = true);
        found
    }

    fn remove(&mut self, name: &str) {
        if let Ok(name) = HeaderName::try_from(name) {
            self.0.remove_header(name);
        }
    }

    fn rename(&mut self, old: &str, new: &str) {
        let mut values = Vec::new();
        self.0.each_header(&old.to_ascii_lowercase(), &mut |value| {
            values.push(value.to_vec())
        });
        self.remove(old);
        self.remove(new);
        for value in values {
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(new), HeaderValue::from_bytes(&value)) {
                self.0.add_header(name, value);
            }
        }
    }

    fn set(&mut self, name: &str, value: String) {
        self.remove(name);
        self.append(name, value);
    }

    fn append(&mut self, name: &str, value: String) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            self.0.add_header(name, value);
        }
    }
}

impl Handler for Transformer {
    fn phases(&self) -> Phases {
        if self.json.is_empty() {
            Phases::HEADER_FILTER
        } else {
            Phases::ACCESS | Phases::HEADER_FILTER | Phases::BODY_FILTER
        }
    }

    /// A compressed body cannot be changed: clients would get what is to be removed.
    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let request = &mut exchange.request;
        if request.has_header("accept-encoding") {
            request.set_header(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        AccessResult::CONTINUE
    }

    fn header_filter(&self, shared: &mut Shared, response: &mut Response<'_>) -> Result<(), PluginError> {
        let Ok(()) = self.headers.apply(&mut ResponseHeaders(response), |text| {
            Ok::<_, Infallible>(text.clone())
        });
        if !self.json.is_empty() && is_json(response) {
            shared.put(BUFFER, Vec::<u8>::new());
        }
        Ok(())
    }

    fn body_filter(&self, shared: &mut Shared, chunk: &mut Chunk) -> Result<(), PluginError> {
        let Some(mut buffered) = shared.take::<Vec<u8>>(BUFFER) else {
            return Ok(());
        };
        buffered.extend_from_slice(&chunk.data);
        if buffered.len() > DOCUMENT_MAX_BYTES {
            // A list has no members.
            if self.json.hides_values() && !buffered.trim_ascii_start().starts_with(b"[") {
                return Err(PluginError::new(format!(
                    "members cannot be removed or replaced in a body of more than {DOCUMENT_MAX_BYTES} bytes"
                )));
            }
            chunk.data = buffered.into();
        } else if chunk.last {
            let buffered = Bytes::from(buffered);
            chunk.data = document::changed(&buffered, &self.json).unwrap_or(buffered);
        } else {
            chunk.data = Bytes::new();
            shared.put(BUFFER, buffered);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
