//! Why a command has no result, and what the error codes of Redis mean for its sender.

use super::topology::Address;
use redis::RedisError;
use std::{sync::Arc, time::Duration};
use thiserror::Error;

#[derive(Clone, Debug, Error)]
pub enum RedisFailure {
    #[error("the Redis server {server} cannot be reached: {reason}")]
    Unavailable { server: Arc<str>, reason: Arc<str> },
    #[error("the Redis server {server} does not respond within {within:?}")]
    Timeout { server: Arc<str>, within: Duration },
    /// The server refused the command, or closed the connection before it replied.
    #[error("the Redis server {server} did not execute a command: {reason}")]
    Command {
        server: Arc<str>,
        reason: Arc<str>,
        cause: Cause,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The connection ended. The command may have been executed.
    Lost,
    /// The server has become a replica.
    ReadOnly,
    /// The server or its cluster is not ready.
    NotReady,
    /// Another member of the cluster has the key. An empty host stands for that of the server.
    Moved(Address),
    /// The same, while the slot of the key is on its way there.
    Migrating(Address),
    /// The keys of the command are in different slots.
    CrossSlot,
    /// The user lacks a right, or the server lacks the command.
    Forbidden,
    /// The key holds something that is no number.
    NoNumber,
    Other,
}

impl Cause {
    pub(super) fn of(error: &RedisError) -> Self {
        let detail = error.detail().unwrap_or_default();
        let target = || Address::parse(detail.split_once(' ')?.1);
        match error.code() {
            None => Cause::Lost,
            Some("READONLY") => Cause::ReadOnly,
            Some("CLUSTERDOWN" | "TRYAGAIN" | "LOADING" | "MASTERDOWN") => Cause::NotReady,
            Some("MOVED") => target().map_or(Cause::Other, Cause::Moved),
            Some("ASK") => target().map_or(Cause::Other, Cause::Migrating),
            Some("CROSSSLOT") => Cause::CrossSlot,
            Some("NOPERM") => Cause::Forbidden,
            Some("WRONGTYPE") => Cause::NoNumber,
            Some(_) if detail.starts_with("unknown command") => Cause::Forbidden,
            // Older servers have the code of an error in a script within its text.
            Some(_) if detail.contains("READONLY") => Cause::ReadOnly,
            Some(_) if detail.contains("WRONGTYPE") || detail.contains("not an integer") => Cause::NoNumber,
            Some(_) => Cause::Other,
        }
    }
}

impl RedisFailure {
    /// `None` if the server did not get the command, or did not reply in time.
    pub fn cause(&self) -> Option<&Cause> {
        match self {
            RedisFailure::Command { cause, .. } => Some(cause),
            RedisFailure::Unavailable { .. } | RedisFailure::Timeout { .. } => None,
        }
    }
}
