//! The route filters `request_headers` and `response_headers`. Headers are first removed, then set, then added.

use http::{HeaderName, HeaderValue, header};
use troop_entities::{HeaderEditsRecord, HeaderRecord};
use troop_plugin_api::{Edits, RequestEdits};
use troop_schema::header_secrets;

/// The headers that the gateway sets on upstream requests, unless an edit overrides their value.
const FORWARDED: [&str; 6] = [
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-path",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
];

#[derive(Debug)]
pub struct HeaderFilter {
    remove: Box<[HeaderName]>,
    pub set: Box<[(HeaderName, HeaderValue)]>,
    add: Box<[(HeaderName, HeaderValue)]>,
}

impl HeaderFilter {
    pub(super) fn compile(record: &HeaderEditsRecord) -> Result<Self, http::Error> {
        let line = |line: &HeaderRecord| -> Result<_, http::Error> {
            let mut value = troop_stdx::header_value(line.value.as_bytes())?;
            // The value may be a credential, so hide it from `Debug` output.
            value.set_sensitive(true);
            Ok((HeaderName::try_from(&line.name)?, value))
        };
        let names = record.remove.iter().flatten().map(HeaderName::try_from);
        Ok(HeaderFilter {
            remove: names.collect::<Result<_, _>>()?,
            set: record.set.iter().flatten().map(line).collect::<Result<_, _>>()?,
            add: record.add.iter().flatten().map(line).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the values of the filter that log records must not show.
    pub fn secrets(&self) -> impl Iterator<Item = String> {
        let lines = self.set.iter().chain(&self.add);
        lines.flat_map(|(name, value)| {
            header_secrets(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))
        })
    }

    pub fn apply(&self, edits: &mut Edits) {
        self.remove.iter().for_each(|name| edits.remove(name));
        self.set.iter().for_each(|(name, value)| edits.set(name, value));
        self.add.iter().for_each(|(name, value)| edits.add(name, value));
    }

    /// Applies the filter to a request, including `Host` and the `X-Forwarded-*` headers that the gateway would set
    /// itself.
    pub fn apply_to_request(&self, edits: &mut RequestEdits) {
        self.apply(&mut edits.headers);
        if let Some((_, host)) = self.set.iter().rfind(|(name, _)| *name == header::HOST) {
            edits.host = Some(host.clone());
        }
        let nothing = HeaderValue::from_static("");
        let removed = self.remove.iter().map(|name| (name, &nothing));
        // An added `X-Forwarded-For` does not override the gateway's value, because that header is a list. The other
        // headers have a single value.
        let added = self.add.iter().filter(|(name, _)| *name != FORWARDED[0]);
        let written = self.set.iter().chain(added).map(|(name, value)| (name, value));
        for (name, value) in removed.chain(written) {
            if FORWARDED.contains(&name.as_str()) {
                edits.upstream_mut().forwarded.push((name.clone(), value.clone()));
            }
        }
    }
}
