//! What requests to a model contain, and the options that a configuration sets for all of them.

use troop_plugins_shared::config::Config;
use troop_schema::Record;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteType {
    Chat,
    Completions,
    /// Requests and responses pass unchanged.
    Preserve,
}

impl RouteType {
    pub fn named(name: Option<&str>) -> Self {
        match name {
            Some("llm/v1/completions") => RouteType::Completions,
            Some("preserve") => RouteType::Preserve,
            _ => RouteType::Chat,
        }
    }
}

/// Options of a configuration that take precedence over those of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sampling {
    pub max_tokens: Option<i64>,
    pub temperature: Option<f64>,
    pub top_p: Option<f64>,
    pub top_k: Option<i64>,
}

impl Sampling {
    pub fn configure(options: &Record) -> Self {
        let config = Config(options);
        Sampling {
            max_tokens: config.integer("max_tokens").ok(),
            temperature: config.number("temperature"),
            top_p: config.number("top_p"),
            top_k: config.integer("top_k").ok(),
        }
    }
}
