//! What a handler tells operators when it refuses a request. The client gets nothing of it.

use std::borrow::Cow;

pub use troop_api_types::reason::Reason;

/// Why a handler refuses a request. See [`Shared::explain_refusal`](crate::Shared::explain_refusal).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refused {
    /// Refusals are counted by this reason.
    pub reason: Reason,
    /// What was expected and what was received, in one line. It must contain no secret.
    pub detail: Option<Cow<'static, str>>,
    /// The plugin that has decided, if that is not the one whose handler responds.
    pub plugin: Option<&'static str>,
}

impl Refused {
    /// A reason with its detail.
    pub fn because(reason: Reason, detail: impl Into<Cow<'static, str>>) -> Self {
        Refused {
            detail: Some(detail.into()),
            ..reason.into()
        }
    }

    /// Names the plugin that has decided. A limit on the calls of a model is asked by the plugin that makes the calls.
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
