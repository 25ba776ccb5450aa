//! Builds reasons.

use troop_api_types::cluster::{Check, NodeId, Reason, ReasonCode};

/// About the whole cluster, until [`Details::about`] names a node.
pub(crate) fn reason(code: ReasonCode, message: impl Into<String>, fix: impl Into<String>) -> Reason {
    Reason {
        code,
        severity: code.severity(),
        message: message.into(),
        fix: fix.into(),
        ..Reason::default()
    }
}

pub(crate) trait Details {
    fn about(self, node: NodeId) -> Self;
    fn between(self, node: NodeId, peer: NodeId) -> Self;
    fn failing(self, checks: &[Check]) -> Self;
}

impl Details for Reason {
    fn about(mut self, node: NodeId) -> Self {
        self.node = Some(node);
        self
    }

    fn between(mut self, node: NodeId, peer: NodeId) -> Self {
        self.peer = Some(peer);
        self.about(node)
    }

    fn failing(mut self, checks: &[Check]) -> Self {
        self.fails = checks.to_vec();
        self
    }
}
