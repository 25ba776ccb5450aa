//! Changes fields of the request body: web forms, JSON objects and multipart forms.
//! A body that does not match its `Content-Type` is forwarded unchanged.

use bytes::Bytes;
use serde_json::Value;
use troop_plugins_shared::{edits::Target, json_object::JsonObject};
use troop_web::{Arguments, multipart::Multipart};

enum Kind {
    Web,
    Json,
    Parts,
}

/// Kong: the media type may be anywhere in the header.
fn kind(content_type: &str) -> Option<Kind> {
    let named = content_type.to_ascii_lowercase();
    if named.contains("application/x-www-form-urlencoded") {
        Some(Kind::Web)
    } else if named.contains("application/json") {
        Some(Kind::Json)
    } else if named.contains("multipart/form-data") {
        Some(Kind::Parts)
    } else {
        None
    }
}

pub(super) fn is_known(content_type: &str) -> bool {
    kind(content_type).is_some()
}

/// The arguments of a web form; `None` if the body is something else or empty.
pub(super) fn form_arguments(content_type: &str, raw: &Bytes) -> Option<Arguments> {
    let web = matches!(kind(content_type), Some(Kind::Web));
    let arguments = web.then(|| Arguments::read(raw))?;
    (!arguments.is_empty()).then_some(arguments)
}

/// The changed body; `None` if the body has another format.
pub(super) fn changed<E>(
    content_type: &str,
    raw: &Bytes,
    change: impl FnOnce(&mut dyn Target<Vec<u8>>) -> Result<(), E>,
) -> Result<Option<Bytes>, E> {
    match kind(content_type) {
        None => Ok(None),
        Some(Kind::Web) => {
            let mut form = Arguments::read(raw);
            change(&mut form)?;
            Ok(Some(form.write().into()))
        }
        Some(Kind::Json) => {
            // Kong: an empty body counts as an empty object.
            let object = if raw.is_empty() {
                Some(JsonObject::empty())
            } else {
                JsonObject::read(raw)
            };
            let Some(mut object) = object else {
                return Ok(None);
            };
            change(&mut object)?;
            Ok(Some(object.write()))
        }
        Some(Kind::Parts) => {
            let parts = match raw.is_empty() {
                true => Multipart::empty(content_type),
                false => Multipart::read(content_type, raw),
            };
            let Some(mut parts) = parts else {
                return Ok(None);
            };
            change(&mut parts)?;
            let stays_empty = raw.is_empty() && parts.fields().next().is_none();
            Ok((!stays_empty).then(|| parts.write()))
        }
    }
}

/// New values are always strings.
fn text(value: &[u8]) -> Value {
    String::from_utf8_lossy(value).into()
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

impl Target<Vec<u8>> for JsonObject {
    fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    fn remove(&mut self, name: &str) {
        JsonObject::remove(self, name);
    }

    fn rename(&mut self, old: &str, new: &str) {
        JsonObject::rename(self, old, new);
    }

    fn set(&mut self, name: &str, value: Vec<u8>) {
        JsonObject::set(self, name, &text(&value));
    }

    fn append(&mut self, name: &str, value: Vec<u8>) {
        JsonObject::append(self, name, &text(&value));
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
    fn append(&mut self, _name: &str, _value: Vec<u8>) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    fn check(content_type: &str, raw: &'static str, expected: Option<&str>) {
        let change = |target: &mut dyn Target<Vec<u8>>| {
            target.remove("rm");
            if target.has("old") {
                target.rename("old", "new");
            }
            target.append("app", b"2".to_vec());
            Ok::<_, Infallible>(())
        };
        let Ok(changed) = changed(content_type, &Bytes::from_static(raw.as_bytes()), change);
        let text = changed.map(|body| String::from_utf8_lossy(&body).into_owned());
        assert_eq!(text.as_deref(), expected, "{raw}");
    }

    #[test]
    fn fields_are_changed_in_each_body_format() {
        let web = "application/x-www-form-urlencoded";
        check(web, "rm=1&old=2&app=1", Some("new=2&app=1&app=2"));
        check(web, "", Some("app=2"));
        let json = "application/json; charset=utf-8";
        check(
            json,
            r#"{"rm":1,"old":2,"app":"1"}"#,
            Some(r#"{"new":2,"app":["1","2"]}"#),
        );
        check(json, "", Some(r#"{"app":["2"]}"#));
        check(json, r#"{"old":null}"#, Some(r#"{"new":null,"app":["2"]}"#));
        let parts = "multipart/form-data; boundary=b";
        check(
            parts,
            "--b\r\nContent-Disposition: form-data; name=\"old\"\r\n\r\n1\r\n--b--\r\n",
            Some("--b\r\nContent-Disposition: form-data; name=\"new\"\r\n\r\n1\r\n--b--\r\n"),
        );
    }

    #[test]
    fn a_body_that_cannot_be_parsed_is_not_changed() {
        check("application/json", "[1]", None);
        check("application/json", "{bad", None);
        check("multipart/form-data; boundary=x", "no parts", None);
        check("text/plain", "rm=1", None);
    }
}
