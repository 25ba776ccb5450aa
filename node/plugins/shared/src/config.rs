//! Typed access to a stored plugin configuration.
//! The schema has applied defaults and checked types when the record was written. A missing or invalid value
//! therefore comes from another version: optional fields then read as absent, required ones are an error with
//! the field's name.

use http::HeaderName;
use serde::Deserialize;
use serde_json::Value;
use std::time::{Duration, TryFromFloatSecsError};
use troop_plugin_api::Misconfigured;
use troop_schema::{Field, FieldError, Record};

pub use troop_plugin_api::plugin::{read_part, refuse_foreign};

/// A duration that is configured in milliseconds.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "f64")]
pub struct Milliseconds(pub Duration);

impl TryFrom<f64> for Milliseconds {
    type Error = TryFromFloatSecsError;

    fn try_from(milliseconds: f64) -> Result<Self, Self::Error> {
        Duration::try_from_secs_f64(milliseconds / 1_000.0).map(Milliseconds)
    }
}

impl Milliseconds {
    /// For a field that may be null.
    pub fn or(configured: Option<Self>, default_ms: u64) -> Duration {
        configured.map_or(Duration::from_millis(default_ms), |configured| configured.0)
    }
}

/// An optional secret of which a key is made. Everybody could make that of a blank one.
pub fn secret<'a>(field: &'static str, secret: Option<&'a str>) -> Result<Option<&'a str>, Misconfigured> {
    match secret {
        Some(secret) if secret.trim().is_empty() => Err(wrong(field, "is blank")),
        secret => Ok(secret),
    }
}

/// The header that a field names.
pub fn named_header(field: &'static str, name: &str) -> Result<HeaderName, Misconfigured> {
    HeaderName::try_from(name).map_err(|_| wrong(field, "not a header name"))
}

pub struct Config<'a>(pub &'a Record);

impl<'a> Config<'a> {
    pub fn get(&self, field: &str) -> Option<&'a Value> {
        self.0.get(field)
    }

    /// For code of several plugins, with a field that only some of them have.
    pub fn if_present(&self, field: &str) -> Option<&Self> {
        self.0.contains_key(field).then_some(self)
    }

    /// An optional string.
    pub fn text(&self, field: &str) -> Option<&'a str> {
        self.get(field).and_then(Value::as_str)
    }

    /// An optional secret of which a key is made. Everybody could make that of a blank one.
    pub fn secret(&self, field: &'static str) -> Result<Option<&'a str>, Misconfigured> {
        match self.text(field) {
            Some(secret) if secret.trim().is_empty() => Err(wrong(field, "is blank")),
            secret => Ok(secret),
        }
    }

    /// An optional list of strings.
    pub fn optional_strings(&self, field: &'static str) -> Result<Option<Vec<String>>, Misconfigured> {
        match self.get(field) {
            None | Some(Value::Null) => Ok(None),
            Some(_) => self.strings(field).map(Some),
        }
    }

    pub fn strings(&self, field: &'static str) -> Result<Vec<String>, Misconfigured> {
        let list = self.get(field).and_then(Value::as_array);
        let list = list.ok_or_else(|| wrong(field, "missing list"))?;
        list.iter()
            .map(|v| {
                v.as_str()
                    .map(str::to_owned)
                    .ok_or_else(|| wrong(field, "not a list of strings"))
            })
            .collect()
    }

    pub fn flag(&self, field: &'static str) -> Result<bool, Misconfigured> {
        let value = self.get(field).and_then(Value::as_bool);
        value.ok_or_else(|| wrong(field, "not a boolean"))
    }

    /// An optional number.
    pub fn number(&self, field: &str) -> Option<f64> {
        self.get(field).and_then(Value::as_f64)
    }

    /// A duration given in milliseconds; `default` if the field is not set.
    pub fn milliseconds(&self, field: &'static str, default: f64) -> Result<Duration, Misconfigured> {
        let milliseconds = self.number(field).unwrap_or(default);
        Duration::try_from_secs_f64(milliseconds / 1_000.0).map_err(|_| wrong(field, "out of range"))
    }

    /// An integer within the range of the type.
    pub fn integer<T: TryFrom<i64>>(&self, field: &'static str) -> Result<T, Misconfigured> {
        let value = self.get(field).and_then(Value::as_i64);
        let value = value.ok_or_else(|| wrong(field, "not an integer"))?;
        T::try_from(value).map_err(|_| wrong(field, "out of range"))
    }
}

pub fn wrong(field: &'static str, reason: &str) -> Misconfigured {
    Misconfigured {
        field,
        reason: reason.to_owned(),
    }
}

/// A boolean field with a default.
pub fn flag(default: bool) -> Field {
    Field::boolean().required().default(default)
}

/// A field that Kong has since 3.13, in plugins that verified nothing before.
pub fn ssl_verify() -> Field {
    let about = "Whether the certificate of the server is verified, with `trusted_certificates`.";
    Field::boolean().default(false).unlisted().describe(about)
}

/// Whether [`ssl_verify`] is on.
pub fn verifies(config: &Record) -> bool {
    config.get("ssl_verify") == Some(&Value::Bool(true))
}

/// The field `anonymous` of authentication plugins.
pub fn anonymous() -> Field {
    Field::string()
        .describe("Id or `username` of the consumer for unauthenticated requests; null refuses them.")
}

/// The field `hide_credentials` of authentication plugins.
pub fn hide_credentials() -> Field {
    flag(false).describe("Whether the credential is removed from the request to the service.")
}

/// The field `realm` of authentication plugins.
pub fn realm() -> Field {
    Field::string().describe("Realm in the header `WWW-Authenticate` of 401 responses.")
}

/// The field `run_on_preflight`. Browsers never send credentials with a preflight request.
pub fn run_on_preflight() -> Field {
    flag(true).describe("Whether `OPTIONS` requests need a credential too.")
}

/// Kong: the message is the same.
pub fn is_header_name(name: &str) -> Result<(), FieldError> {
    match HeaderName::try_from(name) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("'{name}' is not a valid header").into()),
    }
}

/// Kong: header names in configurations are letters, digits, `_` and `-` only; the message is the same.
pub fn header_name(name: &str) -> Result<(), String> {
    let fits = |b: u8| b.is_ascii_alphanumeric() || b == b'_' || b == b'-';
    if name.bytes().all(fits) {
        Ok(())
    } else {
        Err(format!(
            "bad header name '{name}', allowed characters are A-Z, a-z, 0-9, '_', and '-'"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use troop_plugin_api::{Handler, Plugin, Setup};
    use troop_plugins_testing::configured;
    use troop_schema::PluginSchema;

    struct Misspelling;

    impl Plugin for Misspelling {
        fn name(&self) -> &'static str {
            "misspelling"
        }

        fn priority(&self) -> i32 {
            0
        }

        fn schema(&self) -> PluginSchema {
            PluginSchema::new(self.name(), vec![("realm", realm())])
        }

        fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
            let config = Config(setup.config);
            assert_eq!((config.text("realm"), config.text("relam")), (None, None));
            Err(wrong("realm", "both were read"))
        }
    }

    #[test]
    #[should_panic(expected = "the plugin reads `relam`, which its schema lacks")]
    fn a_plugin_that_reads_a_field_which_its_schema_lacks_fails_its_tests() {
        configured(&Misspelling, serde_json::json!({}));
    }
}
