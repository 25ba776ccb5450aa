//! The `Set-Cookie` headers of a session, in Kong's format.

use crate::shared::config::{Config, wrong};
use http::HeaderValue;
use serde_json::Value;
use troop_plugin_api::Misconfigured;

/// Name and attributes of a cookie.
pub(super) struct CookieFormat {
    pub name: String,
    /// With a semicolon before each.
    attributes: String,
}

impl CookieFormat {
    /// The cookie whose name is in `field`. All have the same attributes.
    pub fn configure(config: &Config<'_>, field: &'static str) -> Result<Self, Misconfigured> {
        let is_on = |field: &str| config.get(field) != Some(&Value::Bool(false));
        let mut attributes = String::new();
        if let Some(domain) = config.text("cookie_domain") {
            attributes += &format!("; Domain={domain}");
        }
        attributes += &format!("; Path={}", config.text("cookie_path").unwrap_or("/"));
        match config.text("cookie_same_site") {
            None | Some("Default") => {}
            Some(same_site) => attributes += &format!("; SameSite={same_site}"),
        }
        if is_on("cookie_secure") {
            attributes += "; Secure";
        }
        if is_on("cookie_http_only") {
            attributes += "; HttpOnly";
        }
        let name = config.text(field).ok_or_else(|| wrong(field, "missing"))?;
        let format = CookieFormat {
            name: name.to_owned(),
            attributes,
        };
        format
            .value("", None)
            .ok_or_else(|| wrong(field, "the cookie is not a valid header"))?;
        Ok(format)
    }

    /// A cookie that ends with the browser, or after `age_s` seconds.
    pub fn value(&self, content: &str, age_s: Option<u64>) -> Option<HeaderValue> {
        let age = age_s.map_or_else(String::new, |age_s| format!("; Max-Age={age_s}"));
        sensitive(format!("{}={content}{}{age}", self.name, self.attributes))
    }

    /// Makes the browser forget the cookie.
    pub fn removal(&self) -> Option<HeaderValue> {
        const PAST: &str = "; Expires=Thu, 01 Jan 1970 00:00:01 GMT; Max-Age=0";
        sensitive(format!("{}={}{PAST}", self.name, self.attributes))
    }
}

fn sensitive(text: String) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}
