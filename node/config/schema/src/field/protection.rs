//! Lets a field declare that it switches a protection, and with which values that protection is on. Null never turns off a
//! protection that is on by default, and a test requires such a default of every bundled field.

use super::{Field, Kind};
use crate::{access::Access, rule::Rule};
use serde_json::Value;

impl Field {
    /// Declares that a protection is on while the field has this value. Call it once for each such value. A field needs
    /// no declaration if its [`Access`] already says which value is the strictest.
    pub fn protects_when(mut self, value: impl Into<Value>) -> Self {
        self.protecting_values.get_or_insert_default().push(value.into());
        self
    }

    /// Returns the values with which the field's protection is on, or `None` if the field declares no protection.
    pub fn protecting_values(&self) -> Option<Vec<Value>> {
        if self.protecting_values.is_some() {
            return self.protecting_values.clone();
        }
        let strictest = match (self.access?, &self.kind) {
            (Access::Strictness(order) | Access::Verification(order), Kind::Boolean) => {
                Value::Bool(*order.first()? == "true")
            }
            (Access::Strictness(order) | Access::Verification(order), _) => Value::from(*order.first()?),
            (Access::Accepts, Kind::Boolean) => Value::Bool(false),
            (Access::Anonymous, _) => Value::Null,
            _ => return None,
        };
        Some(vec![strictest])
    }

    /// Returns the field's default if it turns a protection on. A stored null stands for this value.
    pub fn protective_default(&self) -> Option<&Value> {
        let default = self.default.as_ref()?;
        self.protecting_values()?.contains(default).then_some(default)
    }

    /// Returns whether the field, or each of its elements, is a boolean or one of a fixed list of values.
    pub fn is_choice(&self) -> bool {
        match &self.kind {
            Kind::Boolean => true,
            Kind::Array(element) | Kind::Set(element) | Kind::Map(_, element) => element.is_choice(),
            _ => self.rules.iter().any(|rule| matches!(rule, Rule::OneOf(_))),
        }
    }
}
