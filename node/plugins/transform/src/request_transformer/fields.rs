//! Changes request headers. Names are case-insensitive, and a name may have several values. Only the headers that
//! change are copied, and the result is a list of header edits. `Host` can only be replaced.

use crate::edits::Target;
use http::{HeaderName, HeaderValue, header::HOST};
use troop_plugin_api::{Edits, PluginError};

/// Calls a function with each value of a header of the request.
type ReadHeader<'a> = dyn Fn(&str, &mut dyn FnMut(&[u8])) + 'a;

/// The headers of a request that is being changed.
pub(super) struct HeaderChanges<'a> {
    /// Reads the request's current headers, including the edits of earlier plugins.
    read: &'a ReadHeader<'a>,
    /// The names of all headers that the configuration may change.
    names: &'a [HeaderName],
    /// The new values of each header that has been changed.
    changed: Vec<(&'a HeaderName, Vec<Vec<u8>>)>,
    host: Option<Vec<u8>>,
}

impl<'a> HeaderChanges<'a> {
    pub fn of(read: &'a ReadHeader<'a>, names: &'a [HeaderName]) -> Self {
        HeaderChanges {
            read,
            names,
            changed: Vec::new(),
            host: None,
        }
    }

    /// The changes as header edits, and the new `Host`.
    pub fn finish(self) -> Result<(Edits, Option<HeaderValue>), PluginError> {
        let value = |bytes: Vec<u8>| {
            troop_stdx::header_value(bytes)
                .map_err(|e| PluginError::caused_by("changed header has an invalid value", e))
        };
        let mut edits = Edits::new();
        for (name, values) in self.changed {
            edits.remove(name);
            for new in values {
                edits.add(name, value(new)?);
            }
        }
        Ok((edits, self.host.map(value).transpose()?))
    }

    fn name(&self, name: &str) -> &'a HeaderName {
        let found = self
            .names
            .iter()
            .find(|known| known.as_str().eq_ignore_ascii_case(name));
        found.expect("invariant: the names of all configured changes are known")
    }

    /// Returns the values of a header for modification, or `None` for `Host`, which is handled separately.
    fn values(&mut self, name: &str) -> Option<&mut Vec<Vec<u8>>> {
        let name = self.name(name);
        if *name == HOST {
            return None;
        }
        let found = self.changed.iter().position(|(known, _)| *known == name);
        let at = found.unwrap_or_else(|| {
            let mut values = Vec::new();
            (self.read)(name.as_str(), &mut |value| values.push(value.to_vec()));
            self.changed.push((name, values));
            self.changed.len() - 1
        });
        Some(&mut self.changed[at].1)
    }
}

impl Target<Vec<u8>> for HeaderChanges<'_> {
    fn has(&self, name: &str) -> bool {
        let name = self.name(name);
        match self.changed.iter().find(|(known, _)| *known == name) {
            Some((_, values)) => !values.is_empty(),
            None => {
                let mut found = false;
                (self.read)(name.as_str(), &mut |_| found = true);
                found
            }
        }
    }

    fn remove(&mut self, name: &str) {
        if self.has(name)
            && let Some(values) = self.values(name)
        {
            values.clear();
        }
    }

    fn rename(&mut self, old: &str, new: &str) {
        let is_host = |name: &str| name.eq_ignore_ascii_case(HOST.as_str());
        if is_host(old) || is_host(new) {
            return;
        }
        let moved = self.values(old).map(std::mem::take).unwrap_or_default();
        if let Some(values) = self.values(new) {
            *values = moved;
        }
    }

    fn set(&mut self, name: &str, value: Vec<u8>) {
        match self.values(name) {
            Some(values) => *values = vec![value],
            None => self.host = Some(value),
        }
    }

    fn append(&mut self, name: &str, value: Vec<u8>) {
        if let Some(values) = self.values(name) {
            values.push(value);
        }
    }
}
