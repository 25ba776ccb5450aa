//! The explanation that a handler gives operators when it rejects a request. None of it is sent to the client.

use std::borrow::Cow;

pub use troop_reason::Reason;

/// Why a handler refuses a request. See [`Shared::explain_refusal`](crate::Shared::explain_refusal).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refused {
    /// The category under which the rejection is counted.
    pub reason: Reason,
    /// What was expected and what was received, in one line. It must contain no secret.
    pub detail: Option<Cow<'static, str>>,
    /// The plugin that made the decision, if it is not the one whose handler sends the response.
    pub plugin: Option<&'static str>,
}

impl Refused {
    /// Creates a refusal from a reason and a detail message.
    pub fn because(reason: Reason, detail: impl Into<Cow<'static, str>>) -> Self {
        Refused {
            detail: Some(detail.into()),
            ..reason.into()
        }
    }

    /// Attributes the refusal to another plugin. For example, an AI rate limit is checked by the plugin that calls the
    /// model.
    #[must_use]
    pub fn by(mut self, plugin: &'static str) -> Self {
        self.plugin = Some(plugin);
        self
    }
}

impl From<Reason> for Refused {
    fn from(reason: Reason) -> Self {
        Refused {
            reason,
            detail: None,
            plugin: None,
        }
    }
}
