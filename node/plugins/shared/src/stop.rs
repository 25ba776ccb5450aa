//! How a handler ends a request early: with a response, or because it failed.

use crate::body::{self, Unreadable};
use bytes::Bytes;
use troop_plugin_api::{Action, Exchange, PluginError, Reply};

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

/// The whole request body. One that is too large to be held in memory ends the request.
pub async fn read_body(exchange: &mut Exchange<'_>) -> Result<Bytes, Stop> {
    Ok(body::whole(exchange).await?)
}
