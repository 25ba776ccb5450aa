//! Changes fields in the request body: URL-encoded forms, JSON and multipart forms. A body that cannot be parsed is
//! forwarded with a logged warning, unless the upstream might find a field in it that should be removed, replaced or
//! filtered out. In that case the request is rejected, as it is if the body cannot be decompressed. Many
//! upstreams read JSON whatever the content type says, so fields are also hidden in JSON that is declared otherwise.

use super::template::{RequestValues, Template};
use crate::{
    body_changes::BodyChanges,
    edits::{Edition, Operation, Target},
    json_types::JsonType,
};
use bytes::Bytes;
use troop_plugin_api::Reply;
use troop_plugins_shared::{
    body::{self, Unreadable},
    json_object::{JsonNode, lists::longest_listed_object},
    media_type::{essence, is_json, resembles_json},
    stop::Stop,
};
use troop_web::{Arguments, multipart::Multipart, query};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Form,
    Json,
    /// A JSON media type other than `application/json`. Kong: the basic plugin does not change such bodies. troop
    /// applies only `remove` and `replace` to them.
    OtherJson,
    Multipart,
}

const FORMATS: [(&str, Format); 3] = [
    ("application/x-www-form-urlencoded", Format::Form),
    ("application/json", Format::Json),
    ("multipart/form-data", Format::Multipart),
];

pub(super) struct BodyEditor {
    pub fields: BodyChanges<(Template, JsonType)>,
    pub edition: Edition,
}

impl BodyEditor {
    pub fn is_empty(&self) -> bool {
        !self.fields.has(|_| true)
    }

    /// Applies the changes to the body. If the body is a URL-encoded form and `moves_form` is set, returns the form
    /// fields to copy to the query.
    pub async fn run(
        &self,
        content_type: &str,
        moves_form: bool,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<Option<Arguments>, Stop> {
        let mut types = 0;
        let request = &values.exchange.request;
        request.each_header("content-type", &mut |_| types += 1);
        if types > 1 && self.hides() {
            return Err(Reply::error(400, "The request has several content types").into());
        }
        let Some(format) = self.format(content_type) else {
            if self.fields.is_restricted() && !body::whole(values.exchange).await?.is_empty() {
                return Err(Reply::error(415, "The body must be JSON or a form").into());
            }
            // A gRPC client may wait for a response before it ends its stream.
            if self.hides() && !essence(content_type).starts_with("application/grpc") {
                match body::whole(values.exchange).await {
                    // An upload of any size must be able to pass.
                    Err(Unreadable::TooLarge) => {}
                    raw => {
                        if let Some(changed) = self.changed_undeclared_json(&raw?, values)? {
                            values.exchange.request.body().replace(changed);
                        }
                    }
                }
            }
            return Ok(None);
        };
        let moves_form = moves_form && format == Format::Form;
        let raw = match self.is_empty() && !moves_form {
            true => body::whole(values.exchange).await?,
            false => body::decoded(values.exchange).await?,
        };
        let changed = match format {
            _ if self.is_empty() => None,
            Format::Form => {
                let json = self.changed_undeclared_json(&raw, values)?;
                Some(self.changed_form(json.as_ref().unwrap_or(&raw), values)?)
            }
            Format::Multipart => self.changed_parts(content_type, &raw, values)?,
            // Kong: an empty body counts as an empty object.
            Format::Json if raw.is_empty() => self.changed_json(|_| true, &"{}".into(), values)?,
            Format::Json => self.changed_json(|_| true, &raw, values)?,
            Format::OtherJson => self.changed_json(Operation::hides, &raw, values)?,
        };
        if let Some(changed) = &changed {
            values.exchange.request.body().replace(changed.clone());
        }
        if !moves_form {
            return Ok(None);
        }
        if self.edition == Edition::Advanced {
            return Ok(Some(Arguments::read(&changed.unwrap_or(raw))));
        }
        // Kong: the query gets the form as the client sent it. troop still applies `remove` and `replace`, so that
        // hidden values do not leak.
        let mut form = Arguments::read(&raw);
        let render = |(template, _): &(Template, JsonType)| template.render(values);
        self.fields.changes.apply(Operation::hides, &mut form, render)?;
        Ok(Some(form))
    }

    fn hides(&self) -> bool {
        self.fields.has(Operation::hides)
    }

    fn allows(&self, name: &[u8]) -> bool {
        self.fields
            .allowed
            .iter()
            .any(|allowed_name| allowed_name.as_bytes() == name)
    }

    fn format(&self, content_type: &str) -> Option<Format> {
        let essence = essence(content_type);
        let other_json = (resembles_json(&essence) && self.hides()).then_some(Format::OtherJson);
        if self.edition == Edition::Advanced {
            let exact = FORMATS.iter().find(|(name, _)| *name == essence);
            return exact
                .map(|(_, format)| *format)
                .or(is_json(&essence).then_some(Format::Json))
                .or(other_json.filter(|_| !self.fields.is_restricted()));
        }
        // Kong: the media type may appear anywhere in the header. The header's parameters are searched last, because
        // upstreams ignore them.
        let named_in = |text: &str| Some(FORMATS.iter().find(|(name, _)| text.contains(*name))?.1);
        named_in(&essence)
            .or(other_json)
            .or_else(|| named_in(&content_type.to_ascii_lowercase()))
    }

    /// Hides fields in a body that looks like JSON although its content type does not say so. Returns `None` if the
    /// body stays as it is.
    fn changed_undeclared_json(
        &self,
        raw: &Bytes,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<Option<Bytes>, Stop> {
        let text = troop_text::body_without_bom(raw);
        let looks_like_json = match text.trim_ascii_start() {
            [b'{', ..] => true,
            // Many texts begin with a bracket.
            [b'[', ..] => JsonNode::read(raw).is_some(),
            _ => false,
        };
        if !looks_like_json || !self.fields.may_hide_in(raw) {
            return Ok(None);
        }
        self.changed_json(Operation::hides, raw, values)
    }

    fn changed_json(
        &self,
        is_wanted: fn(Operation) -> bool,
        raw: &Bytes,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<Option<Bytes>, Stop> {
        let mut document = match JsonNode::read(raw) {
            Some(document) if document.is_scalar() => return handle_unparsable(self.fields.is_restricted()),
            Some(document) => document,
            // Kong: the basic plugin forwards malformed JSON.
            None if self.edition == Edition::Basic => return handle_unparsable(self.fields.may_hide_in(raw)),
            None => return handle_unparsable(self.hides()),
        };
        let _charge = body::reserve_edited(values.exchange, raw, self.fields.depth_in(raw))?;
        // The objects in lists are edited one at a time.
        let depth = self.fields.depth_in_lists(raw);
        let reserve = |depth| body::reserve_edited(values.exchange, longest_listed_object(raw), depth);
        let _charge_of_listed = depth.map(reserve).transpose()?;
        let render = |(template, kind): &(Template, JsonType)| {
            let value = kind.value(&String::from_utf8_lossy(&template.render(values)?));
            value.ok_or_else(|| Stop::from(Reply::error(400, "A value for the body is not a number")))
        };
        self.fields.apply(is_wanted, &mut document, render)?;
        Ok(Some(document.to_text().into()))
    }

    fn changed_form(&self, raw: &Bytes, values: &mut RequestValues<'_, '_>) -> Result<Bytes, Stop> {
        let mut form = Arguments::read(raw);
        self.change_fields(&mut form, values, |form| {
            let written = form.write();
            let arguments = written.split(|byte| *byte == b'&');
            let allowed = arguments.filter(|argument| self.allows(&query::decode(query::split(argument).0)));
            *form = Arguments::read(&allowed.collect::<Vec<_>>().join(&b'&'));
        })?;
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
            return if raw.is_empty() {
                Ok(None)
            } else {
                handle_unparsable(self.hides())
            };
        };
        self.change_fields(&mut parts, values, |parts| {
            parts.retain(|name| self.allows(name.as_bytes()));
        })?;
        let stays_empty = raw.is_empty() && parts.fields().next().is_none();
        Ok((!stays_empty).then(|| parts.write()))
    }

    fn change_fields<F: Target<Vec<u8>>>(
        &self,
        form: &mut F,
        values: &mut RequestValues<'_, '_>,
        keep_allowed: impl FnOnce(&mut F),
    ) -> Result<(), Stop> {
        let changes = &self.fields.changes;
        let mut render = |(template, _): &(Template, JsonType)| template.render(values);
        changes.apply(|kind| !kind.adds(), &mut *form, &mut render)?;
        if self.fields.is_restricted() {
            keep_allowed(form);
        }
        Ok(changes.apply(Operation::adds, form, render)?)
    }
}

/// Handles a body that cannot be parsed: rejects the request if `is_refused` is set, and otherwise logs a warning and
/// forwards the body.
fn handle_unparsable(is_refused: bool) -> Result<Option<Bytes>, Stop> {
    if is_refused {
        return Err(Reply::error(400, "The body does not match its content type").into());
    }
    tracing::warn!(
        "a request transformer forwards a body unchanged, because it does not match its content type"
    );
    Ok(None)
}

impl Target<Vec<u8>> for Arguments {
    fn has(&self, name: &str) -> bool {
        Arguments::has(self, name)
    }

    fn remove(&mut self, name: &str) {
        Arguments::remove(self, name);
    }

    fn rename(&mut self, old: &str, new: &str) {
        Arguments::rename(self, old, new);
    }

    fn set(&mut self, name: &str, value: Vec<u8>) {
        Arguments::set(self, name, &value);
    }

    fn append(&mut self, name: &str, value: Vec<u8>) {
        Arguments::append(self, name, &value);
    }
}

impl Target<Vec<u8>> for Multipart {
    fn has(&self, name: &str) -> bool {
        !self.values(name).is_empty()
    }

    fn remove(&mut self, name: &str) {
        Multipart::remove(self, name);
    }

    fn rename(&mut self, old: &str, new: &str) {
        Multipart::rename(self, old, new);
    }

    fn set(&mut self, name: &str, value: Vec<u8>) {
        Multipart::set(self, name, &value);
    }

    /// Kong: nothing can be appended to a multipart form.
    fn append(&mut self, name: &str, _value: Vec<u8>) {
        tracing::warn!(
            field = name,
            "a request transformer cannot append to a multipart form"
        );
    }
}
