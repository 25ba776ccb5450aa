//! Values that bundled plugins offer to scripts.

/// A value for `kong.ctx.shared`. It is made only if a script reads that table.
pub struct ScriptValue(Box<dyn Fn() -> serde_json::Value + Send + Sync>);

impl ScriptValue {
    /// The value that `make` returns.
    pub fn new(make: impl Fn() -> serde_json::Value + Send + Sync + 'static) -> Self {
        ScriptValue(Box::new(make))
    }

    /// Makes the value.
    pub fn to_json(&self) -> serde_json::Value {
        (self.0)()
    }
}
