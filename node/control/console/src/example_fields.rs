//! Fields for tests of forms and records.

use crate::schema::{Field, Shape};
use serde_json::Value;

pub(crate) fn field(name: &str, shape: Shape) -> Field {
    Field {
        name: name.to_owned(),
        shape,
        description: String::new(),
        is_required: false,
        is_auto: false,
        is_generated: false,
        is_secret: false,
        default: Value::Null,
        choices: Vec::new(),
    }
}

pub(crate) fn secret(name: &str) -> Field {
    Field {
        is_secret: true,
        ..field(name, Shape::Text)
    }
}
