//! What `request-transformer-advanced` does to a body: paths into JSON, typed values, and a list of allowed fields.
//! With that list, a body that cannot be read is refused, because the service might find other fields in it.

use super::template::{Owner, RequestValues, Template};
use crate::{json_document::JsonDocument, json_path::Naming, json_types::JsonType};
use bytes::Bytes;
use troop_plugin_api::{Misconfigured, Reply};
use troop_plugins_shared::{
    edits::{Changes, Operation, Target, texts},
    media_type::{essence, is_json},
    stop::Stop,
};
use troop_schema::Record;
use troop_web::{Arguments, multipart::Multipart, query};

const URLENCODED: &str = "application/x-www-form-urlencoded";
const MULTIPART: &str = "multipart/form-data";

pub(super) struct AdvancedBody {
    changes: Changes<(Template, JsonType)>,
    /// Empty if all are allowed.
    allowed: Vec<String>,
    naming: Naming,
}

impl AdvancedBody {
    /// `None` if the body stays as it is.
    pub fn configure(config: &Record, owner: Owner<'_>) -> Result<Option<Self>, Misconfigured> {
        let body = AdvancedBody {
            changes: Changes::configure(config, "body", |action, text, at| {
                Ok((Template::new(text, owner), JsonType::of(config, action, at)?))
            })?,
            allowed: texts(config, "allow", "body")?,
            naming: Naming::of(config.get("dots_in_keys")),
        };
        Ok((!body.changes.is_empty() || body.is_restricted()).then_some(body))
    }

    pub fn reads(&self, content_type: &str) -> bool {
        self.is_restricted()
            || is_json(content_type)
            || [URLENCODED, MULTIPART].contains(&&*essence(content_type))
    }

    /// The new body; `None` if it stays.
    pub fn changed(
        &self,
        content_type: &str,
        raw: &Bytes,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<Option<Bytes>, Stop> {
        let mut types = 0;
        let request = &values.exchange.request;
        request.each_header("content-type", &mut |_| types += 1);
        if types > 1 && self.is_restricted() {
            return Err(Reply::error(400, "The request has several content types").into());
        }
        let changed = match &*essence(content_type) {
            URLENCODED => Some(self.changed_form(raw, values)?),
            MULTIPART => self.changed_parts(content_type, raw, values)?,
            essence if is_json(essence) => self.changed_json(raw, values)?,
            _ if raw.is_empty() => None,
            _ => return Err(Reply::error(415, "The body must be JSON or a form").into()),
        };
        if changed.is_none() && self.is_restricted() && !raw.is_empty() {
            return Err(Reply::error(400, "The body does not match its content type").into());
        }
        Ok(changed)
    }

    fn is_restricted(&self) -> bool {
        !self.allowed.is_empty()
    }

    fn allows(&self, name: &[u8]) -> bool {
        !self.is_restricted() || self.allowed.iter().any(|own| own.as_bytes() == name)
    }

    fn changed_json(&self, raw: &Bytes, values: &mut RequestValues<'_, '_>) -> Result<Option<Bytes>, Stop> {
        // Kong: an empty body counts as an empty object.
        let empty = Bytes::from_static(b"{}");
        let Some(mut document) = JsonDocument::read(if raw.is_empty() { &empty } else { raw }, self.naming)
        else {
            return Ok(None);
        };
        let mut render = |(template, kind): &(Template, JsonType)| {
            let value = kind.value(&String::from_utf8_lossy(&template.render(values)?));
            value.ok_or_else(|| Stop::from(Reply::error(400, "A value for the body is not a number")))
        };
        self.changes.apply_some(is_early, &mut document, &mut render)?;
        if self.is_restricted() && !document.retain(&self.allowed) {
            return Ok(None);
        }
        self.changes.apply_some(is_late, &mut document, &mut render)?;
        Ok(Some(document.write()))
    }

    fn changed_form(&self, raw: &Bytes, values: &mut RequestValues<'_, '_>) -> Result<Bytes, Stop> {
        let mut form = Arguments::read(raw);
        self.change_fields(is_early, &mut form, values)?;
        let written = form.write();
        let arguments = written.split(|byte| *byte == b'&');
        let allowed = arguments.filter(|argument| self.allows(&query::decode(query::split(argument).0)));
        let mut form = Arguments::read(&allowed.collect::<Vec<_>>().join(&b'&'));
        self.change_fields(is_late, &mut form, values)?;
        Ok(form.write().into())
    }

    fn changed_parts(
        &self,
        content_type: &str,
        raw: &Bytes,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<Option<Bytes>, Stop> {
        let parts = match raw.is_empty() {
            true => Multipart::empty(content_type),
            false => Multipart::read(content_type, raw),
        };
        let Some(mut parts) = parts else {
            return Ok(None);
        };
        self.change_fields(is_early, &mut parts, values)?;
        if self.is_restricted() {
            parts.retain(|name| self.allows(name.as_bytes()));
        }
        self.change_fields(is_late, &mut parts, values)?;
        let stays_empty = raw.is_empty() && parts.fields().next().is_none();
        Ok((!stays_empty).then(|| parts.write()))
    }

    fn change_fields(
        &self,
        is_wanted: fn(Operation) -> bool,
        form: &mut dyn Target<Vec<u8>>,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<(), Stop> {
        let render = |(template, _): &(Template, JsonType)| template.render(values);
        Ok(self.changes.apply_some(is_wanted, form, render)?)
    }
}

/// Before the list of allowed fields is applied.
fn is_early(operation: Operation) -> bool {
    operation < Operation::Add
}

/// After it: what the configuration adds needs no permission.
fn is_late(operation: Operation) -> bool {
    operation >= Operation::Add
}
