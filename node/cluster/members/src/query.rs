//! Queries to other nodes, for example for the health of an upstream's targets there. This module transports
//! opaque payloads; the handler that [`Cluster::set_query_handler`] sets knows their content.
//!
//! The payload is missing when a node does not respond in time or does not know the
//! subject.

use crate::{
    callers::CALLERS,
    cluster::{Cluster, within},
    cluster_time::TIME,
};
use bytes::Bytes;
use futures_util::future::join_all;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use tonic::{Code, Status};
use troop_proto::peer as wire;
use troop_raft_store::MemberInfo;

/// What a slow query may take more than others.
const SLOW_TIMEOUT: Duration = Duration::from_millis(1_500);
/// An edge may be far from its source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReply {
    pub node: u64,
    /// None when the node did not respond or does not know the subject.
    pub payload: Option<Bytes>,
    /// The node responded that it does not know the subject.
    pub is_refused: bool,
}

/// What became of a message from an edge to the node that it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    Accepted,
    /// The edge follows no node, or that one did not take the message.
    NotAccepted,
    Unknown,
}

impl Cluster {
    /// Queries all members and this node, and waits for all replies or timeouts.
    pub async fn query_all(&self, subject: &str, payload: &[u8]) -> Vec<NodeReply> {
        let ask = |member: MemberInfo| async move {
            let reply = self.query_one(&member, subject, payload).await;
            NodeReply {
                node: member.id,
                is_refused: reply
                    .as_ref()
                    .is_err_and(|status| status.code() == Code::NotFound),
                payload: reply.ok(),
            }
        };
        let mut nodes = self.store.members();
        if self.is_edge() {
            nodes.push(MemberInfo {
                id: self.node_id(),
                address: self.advertise.clone(),
                voter: false,
                is_changing: false,
                matched: None,
            });
        }
        join_all(nodes.into_iter().map(ask)).await
    }

    /// Queries one other member. Returns none when it does not respond or does not know the subject.
    pub async fn query_node(&self, node: u64, subject: &str, payload: Vec<u8>) -> Option<Bytes> {
        let address = self.store.address_of(node)?;
        let request = wire::AskRequest {
            subject: subject.to_owned(),
            question: payload.into(),
        };
        let mut client = self.client(node, &address);
        let reply = within(self.report_timeout(node), client.ask(request)).await;
        reply.ok().map(|reply| reply.answer)
    }

    /// Sends a message to the node that this edge follows, which may be the only one that it reaches.
    pub async fn tell_source(&self, subject: &str, payload: Vec<u8>) -> Told {
        let Some(mut source) = self.freshness.source.borrow().clone() else {
            return Told::NotAccepted;
        };
        let request = wire::AskRequest {
            subject: subject.to_owned(),
            question: payload.into(),
        };
        match within(SOURCE_TIMEOUT, source.ask(request)).await {
            Ok(_) => Told::Accepted,
            Err(status) if status.code() == Code::NotFound => Told::NotAccepted,
            Err(_) => Told::Unknown,
        }
    }

    /// Ids of all other members.
    pub fn others(&self) -> Vec<u64> {
        let ids = self.store.members().into_iter().map(|member| member.id);
        ids.filter(|id| *id != self.node_id()).collect()
    }

    /// The names of all members and edges by their ids, whether or not they run. Only for display: if they cannot be
    /// read there are none, and this node's report says so.
    pub fn node_names(&self) -> BTreeMap<u64, String> {
        let admitted = self.admitted().unwrap_or_default();
        admitted
            .into_iter()
            .map(|node| (node.id, node.row.name))
            .collect()
    }

    async fn query_one(&self, member: &MemberInfo, subject: &str, payload: &[u8]) -> Result<Bytes, Status> {
        if member.id == self.node_id() {
            return self.answer_query(subject, payload).await;
        }
        let request = wire::AskRequest {
            subject: subject.to_owned(),
            question: Bytes::copy_from_slice(payload),
        };
        let mut client = self.client(member.id, &member.address);
        let mut limit = self.report_timeout(member.id);
        if self
            .query_handler()
            .is_some_and(|handler| handler.is_slow(subject))
        {
            limit += SLOW_TIMEOUT;
        }
        Ok(within(limit, client.ask(request)).await?.answer)
    }

    /// This node's own reply.
    pub(crate) async fn answer_query(&self, subject: &str, payload: &[u8]) -> Result<Bytes, Status> {
        let Some(handler) = self.query_handler().filter(|handler| handler.is_slow(subject)) else {
            return self.handle_query(subject, payload);
        };
        let turn = Arc::clone(&self.slow_query).lock_owned().await;
        let (handler, own_subject, payload) = (Arc::clone(handler), subject.to_owned(), payload.to_vec());
        let reply = spawn_blocking(move || {
            let _held_until_the_end = turn;
            handler.handle(&own_subject, &payload)
        });
        let reply = reply.await.map_err(|error| Status::internal(error.to_string()))?;
        reply.map(Bytes::from).ok_or_else(|| unknown(subject))
    }

    fn handle_query(&self, subject: &str, payload: &[u8]) -> Result<Bytes, Status> {
        if subject == CALLERS {
            return Ok(self.callers.to_reply().into());
        }
        if subject == TIME {
            return Ok(self.time.to_reply().into());
        }
        let query_handler = self.query_handler();
        let reply = query_handler.and_then(|query_handler| query_handler.handle(subject, payload));
        reply.map(Bytes::from).ok_or_else(|| unknown(subject))
    }
}

fn unknown(subject: &str) -> Status {
    Status::not_found(format!("unknown query subject {subject}"))
}
