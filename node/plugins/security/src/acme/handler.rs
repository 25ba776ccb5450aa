//! Answers the challenges of the authority over HTTP, before a route is looked for.

use super::{instance::Instance, known::Known};
use bytes::Bytes;
use http::HeaderValue;
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Exchange, Handler, Phases, Reply, ReplyBody};

const PATH: &str = "/.well-known/acme-challenge/";

pub(super) struct Challenges {
    pub known: Arc<Known>,
    /// The instance counts as long as its handler is in use.
    pub _instance: Arc<Instance>,
}

impl Challenges {
    /// Status and text for a path; `None` if it belongs to a service.
    pub fn answer(&self, path: &str) -> Option<(u16, String)> {
        let token = path.strip_prefix(PATH)?;
        match self.known.authorization(token) {
            Some(authorization) => Some((200, authorization)),
            // Kong: with this path people check that the plugin is reached.
            None if token == "x" => Some((404, "Not found\n".to_owned())),
            // A service may have a client of its own.
            None => None,
        }
    }
}

impl Handler for Challenges {
    fn phases(&self) -> Phases {
        Phases::REWRITE
    }

    fn rewrite<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let Some((status, text)) = self.answer(exchange.request.raw_path()) else {
            return AccessResult::CONTINUE;
        };
        let mut reply = Reply::empty(status);
        reply.body = ReplyBody::Exact {
            content_type: Some(HeaderValue::from_static("text/plain; charset=utf-8")),
            bytes: Bytes::from(text),
        };
        AccessResult::Done(Ok(reply.into()))
    }
}
