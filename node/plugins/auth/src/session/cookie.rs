//! The `Set-Cookie` headers of a session, in Kong's format.

use http::HeaderValue;
use serde::Deserialize;
use std::time::Duration;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::config::wrong;

/// The limit for the `Expires` attribute. Browsers keep cookies for at most 400 days, and the year of a date must fit
/// in four digits.
const EXPIRES_MAX_S: u64 = 400 * 24 * 60 * 60;

/// The configured attributes that all cookies of a plugin instance share.
#[derive(Deserialize)]
pub(super) struct Attributes {
    cookie_domain: Option<String>,
    cookie_path: Option<String>,
    cookie_same_site: Option<String>,
    cookie_secure: Option<bool>,
    cookie_http_only: Option<bool>,
}

/// Name and attributes of a cookie.
pub(super) struct CookieFormat {
    pub name: String,
    /// The formatted attributes, each preceded by a semicolon.
    attributes: String,
}

impl CookieFormat {
    pub fn new(config: &Attributes, field: &'static str, name: String) -> Result<Self, Misconfigured> {
        let mut attributes = String::new();
        if let Some(domain) = config.cookie_domain.as_deref() {
            attributes += &format!("; Domain={domain}");
        }
        attributes += &format!("; Path={}", config.cookie_path.as_deref().unwrap_or("/"));
        match config.cookie_same_site.as_deref() {
            None | Some("Default") => {}
            Some(same_site) => attributes += &format!("; SameSite={same_site}"),
        }
        if config.cookie_secure != Some(false) {
            attributes += "; Secure";
        }
        if config.cookie_http_only != Some(false) {
            attributes += "; HttpOnly";
        }
        let format = CookieFormat { name, attributes };
        format
            .value("", None)
            .ok_or_else(|| wrong(field, "the cookie is not a valid header"))?;
        Ok(format)
    }

    /// Returns a `Set-Cookie` value that expires after `age_s` seconds, or when the browser closes if `age_s` is
    /// `None`.
    pub fn value(&self, content: &str, age_s: Option<u64>) -> Option<HeaderValue> {
        let age = age_s.map_or_else(String::new, |age_s| {
            let end = troop_stdx::clock::now() + Duration::from_secs(age_s.min(EXPIRES_MAX_S));
            format!("; Expires={}; Max-Age={age_s}", httpdate::fmt_http_date(end))
        });
        sensitive(format!("{}={content}{}{age}", self.name, self.attributes))
    }

    /// Returns a `Set-Cookie` value that deletes the cookie.
    pub fn removal(&self) -> Option<HeaderValue> {
        const PAST: &str = "; Expires=Thu, 01 Jan 1970 00:00:01 GMT; Max-Age=0";
        sensitive(format!("{}={}{PAST}", self.name, self.attributes))
    }
}

fn sensitive(text: String) -> Option<HeaderValue> {
    let mut value = troop_stdx::header_value(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}
