//! How a handler ends a request early: with a response, or because it failed.

use crate::body::Unreadable;
use troop_plugin_api::{Action, PluginError, Reply};

#[derive(Debug)]
pub enum Stop {
    Respond(Box<Reply>),
    Fail(PluginError),
}

impl From<Reply> for Stop {
    fn from(reply: Reply) -> Self {
        Stop::Respond(Box::new(reply))
    }
}

impl From<PluginError> for Stop {
    fn from(error: PluginError) -> Self {
        Stop::Fail(error)
    }
}

impl From<Unreadable> for Stop {
    fn from(reason: Unreadable) -> Self {
        reason.into_reply().map_or_else(Stop::Fail, Stop::from)
    }
}

/// The result of a handler that may have ended the request.
pub fn finish(outcome: Result<Action, Stop>) -> Result<Action, PluginError> {
    match outcome {
        Ok(action) => Ok(action),
        Err(Stop::Respond(reply)) => Ok(Action::Respond(reply)),
        Err(Stop::Fail(error)) => Err(error),
    }
}
