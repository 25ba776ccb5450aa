//! The claims `exp` and `nbf` of a token, which all plugins that read tokens obey whenever they are there.

use serde_json::{Map, Value};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TimeClaim {
    /// The claim is missing or null.
    Absent,
    /// The time in seconds since 1970.
    At(f64),
    /// The issuer has stated a limit that cannot be read, so the token is refused.
    NotANumber,
}

impl TimeClaim {
    pub fn read(claims: &Map<String, Value>, name: &str) -> Self {
        match claims.get(name) {
            None | Some(Value::Null) => TimeClaim::Absent,
            Some(value) => value.as_f64().map_or(TimeClaim::NotANumber, TimeClaim::At),
        }
    }

    pub fn seconds(self) -> Option<f64> {
        match self {
            TimeClaim::At(seconds) => Some(seconds),
            TimeClaim::Absent | TimeClaim::NotANumber => None,
        }
    }
}
