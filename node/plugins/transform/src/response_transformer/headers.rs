//! Changes response headers.

use crate::edits::Target;
use http::{HeaderName, HeaderValue};
use troop_plugin_api::Response;

/// The headers of a response. Invalid names are never present and cannot be set.
pub(super) struct ResponseHeaders<'r, 'a>(pub &'r mut Response<'a>);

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
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), troop_stdx::header_value(value)) {
            self.0.add_header(name, value);
        }
    }
}
