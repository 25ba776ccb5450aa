//! Delivers a call to a member. Members call each other directly. An edge hands the call to its source, which relays it
//! until it reaches the member. If that fails, the edge calls the member
//! directly. Nothing is queued: the caller must repeat a call that fails.

use crate::{
    contacts::Contacts,
    handlers::Handlers,
    network::{Failure, Hop, Network},
    topic::{Payload, Reach, Topic},
};
use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message as _;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};
use tokio::time::Instant;
use troop_proto::peer::{RelayedCall, RelayedReply};

/// The topic name under which a [`RelayedCall`] is sent.
const RELAYED: &str = "relayed";
/// The hop limit of a relayed call. It exceeds the longest valid path, and breaks loops among edges that are changing
/// their sources.
const HOPS_MAX: u32 = 8;
/// The upper limit for the extra time that a relayed call may request. It is more than any topic needs.
const EXTRA_TIME_MAX: Duration = Duration::from_secs(5);
/// How long an edge keeps using a fallback route before it tries the relay again. That costs one call if the relay
/// still fails.
const FALLBACK_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReply<Reply = Bytes> {
    pub node: u64,
    /// `None` if the node did not respond or refused the call.
    pub payload: Option<Reply>,
    pub is_refused: bool,
}

/// The ids of the nodes for which a fallback is in use, each with the time when it began.
type Fallbacks = Mutex<BTreeMap<u64, Instant>>;

/// The state of one node's channel.
#[derive(Default)]
pub struct ChannelState {
    handlers: OnceLock<Handlers>,
    /// The members that this edge calls directly, because relaying through its source has failed.
    direct: Fallbacks,
    /// The topics on which no calls are wanted, according to the last status message from this edge's source.
    idle_topics: Mutex<Vec<String>>,
    pub(crate) contacts: Mutex<Contacts>,
    /// For each topic, the names of the nodes that have stopped calling this member. On an edge, this is the list of
    /// the member that it gets its entries from.
    pub(crate) unheard: Mutex<BTreeMap<String, Vec<String>>>,
    /// For each topic, the current synchronization problems, as phrases for the health verdict.
    pub(crate) problems: Mutex<BTreeMap<&'static str, Vec<String>>>,
}

impl ChannelState {
    /// Returns phrases for the health verdict that describe which data has been out of sync for some time.
    pub fn problems(&self) -> Vec<String> {
        locked(&self.problems).values().flatten().cloned().collect()
    }

    pub(crate) fn unheard_on(&self, topic: &str) -> Vec<String> {
        locked(&self.unheard).get(topic).cloned().unwrap_or_default()
    }
}

#[derive(Clone, Copy)]
pub struct Channel<'a> {
    pub network: &'a dyn Network,
    pub state: &'a ChannelState,
}

impl Channel<'_> {
    /// Installs the handlers. Until then, this node only relays calls. Only the first call to this function has an
    /// effect.
    pub fn serve(self, handlers: Handlers) {
        let _ = self.state.handlers.set(handlers);
    }

    /// Returns the topics on which this member currently wants no calls. An edge returns those of the member that it
    /// gets its entries from. An edge without a source does not know them, so it returns none and keeps calling.
    pub fn idle_topics(self) -> Vec<String> {
        if !self.network.is_edge() {
            self.state
                .handlers
                .get()
                .map_or_else(Vec::new, Handlers::idle_topics)
        } else if self.network.path().is_empty() {
            Vec::new()
        } else {
            locked(&self.state.idle_topics).clone()
        }
    }

    /// Stores the [`Channel::idle_topics`] that this edge's source has reported.
    pub fn set_idle_topics(self, topics: Vec<String>) {
        *locked(&self.state.idle_topics) = topics;
    }

    /// Asks all members and this node, and waits for all replies or timeouts.
    pub async fn ask_all<C: Payload, R: Payload>(self, topic: Topic<C, R>, call: C) -> Vec<NodeReply<R>> {
        let (mut nodes, call) = (self.network.members(), call.encode());
        if self.network.is_edge() {
            nodes.push(self.network.me());
        }
        let (name, extra_time) = (topic.name, topic.extra_time);
        let ask = |node: u64| self.send(node, name, call.clone(), extra_time);
        let replies = join_all(nodes.clone().into_iter().map(ask)).await;
        let read = |(node, reply): (u64, Result<Bytes, Failure>)| NodeReply {
            node,
            is_refused: reply == Err(Failure::Refused),
            payload: reply.ok().and_then(R::decode),
        };
        nodes.into_iter().zip(replies).map(read).collect()
    }

    /// Calls one node. `member` is used only for topics that reach all members; otherwise the topic's reach determines
    /// the node.
    pub async fn ask<C: Payload, R: Payload>(
        self,
        member: u64,
        topic: Topic<C, R>,
        call: C,
    ) -> Result<R, Failure> {
        let (name, call, extra_time) = (topic.name, call.encode(), topic.extra_time);
        let reply = match topic.reach {
            Reach::Members => self.send(member, name, call, extra_time).await,
            Reach::OneMember if self.idle_topics().iter().any(|idle| idle == name) => Err(Failure::Refused),
            Reach::OneMember => {
                let above = self.network.path().pop().or_else(|| self.network.members().pop());
                self.send(above.ok_or(Failure::Refused)?, name, call, extra_time)
                    .await
            }
            Reach::Source => self.network.call(Hop::Source, name, call, extra_time).await,
            Reach::MembersAfterRemoval => self.network.call(Hop::Node(member), name, call, extra_time).await,
        };
        R::decode(reply?).ok_or(Failure::Lost)
    }

    /// Whether this node takes calls on a topic from nodes that were removed.
    pub fn is_open_to_removed_nodes(self, topic: &str) -> bool {
        let handler = self.state.handlers.get().and_then(|handlers| handlers.get(topic));
        handler.is_some_and(|handler| handler.reach == Reach::MembersAfterRemoval)
    }

    /// Handles a call that has arrived on a connection from node `caller`, or relays it, and returns the reply.
    pub async fn answer(self, caller: u64, topic: &str, payload: Bytes) -> Result<Bytes, Failure> {
        if topic != RELAYED {
            return self.handle(caller, topic, payload).await;
        }
        let mut call = RelayedCall::decode(payload).map_err(|_| Failure::Refused)?;
        call.hops_left = call.hops_left.min(HOPS_MAX).checked_sub(1).ok_or(Failure::Lost)?;
        let reply = if call.to == self.network.me() {
            self.handle(call.from, &call.subject, call.payload.clone()).await
        } else {
            self.route(&call).await
        };
        let payload = match reply {
            Ok(payload) => Some(payload),
            // Report the refusal inside the reply. An error would mean that the call has not reached its target.
            Err(Failure::Refused) => None,
            Err(Failure::Lost) => return Err(Failure::Lost),
        };
        let reply = RelayedReply {
            is_refused: payload.is_none(),
            payload: payload.unwrap_or_default(),
            unheard: self.state.unheard_on(&call.subject),
        };
        Ok(reply.encode_to_vec().into())
    }

    async fn handle(self, from: u64, topic: &str, payload: Bytes) -> Result<Bytes, Failure> {
        let handler = self.state.handlers.get().and_then(|handlers| handlers.get(topic));
        let handler = handler.ok_or(Failure::Refused)?;
        let reply = handler.reply(payload).await;
        // Do not count a call to the source as contact, because it does not show that the edge's calls to members get
        // through.
        if matches!(handler.reach, Reach::Members | Reach::OneMember) {
            // A refused call, such as a request sample for which there is no room, counts as contact, but not for any
            // topic.
            let heard_on = if reply.is_ok() { handler.name } else { "" };
            locked(&self.state.contacts).record(from, heard_on);
        }
        reply
    }

    async fn send(
        self,
        to: u64,
        topic: &str,
        payload: Bytes,
        extra_time: Duration,
    ) -> Result<Bytes, Failure> {
        let from = self.network.me();
        if to == from || !self.network.is_edge() {
            return self.network.call(Hop::Node(to), topic, payload, extra_time).await;
        }
        let call = RelayedCall {
            from,
            to,
            subject: topic.to_owned(),
            payload,
            hops_left: HOPS_MAX,
            extra_time_ms: extra_time.as_millis() as u64,
        };
        self.route(&call).await
    }

    /// Forwards a call towards its target. An edge tries both the route through its source and the direct route,
    /// starting with the one that last worked.
    async fn route(self, call: &RelayedCall) -> Result<Bytes, Failure> {
        let direct = Hop::Node(call.to);
        let Some(source) = self.network.path().first().copied() else {
            return self.pass(direct, call).await;
        };
        if holds(&self.state.direct, call.to) {
            let reply = self.pass(direct, call).await;
            if reply != Err(Failure::Lost) {
                return reply;
            }
            locked(&self.state.direct).remove(&call.to);
        }
        let reply = self.pass(Hop::Source, call).await;
        // Another node's call never goes direct, because the timeouts would add up along the path.
        let may_go_direct = call.from == self.network.me();
        if reply != Err(Failure::Lost) || source == call.to || !may_go_direct {
            return reply;
        }
        let reply = self.pass(direct, call).await;
        if reply != Err(Failure::Lost) {
            note(&self.state.direct, call.to);
        }
        reply
    }

    /// Passes a call to the next node on its way.
    async fn pass(self, hop: Hop, call: &RelayedCall) -> Result<Bytes, Failure> {
        let extra_time = Duration::from_millis(call.extra_time_ms).min(EXTRA_TIME_MAX);
        let wrapped = Bytes::from(call.encode_to_vec());
        // The target's refusal is inside the reply. Any other refusal, as of a source that was just lost, is a loss.
        let reply = self.network.call(hop, RELAYED, wrapped, extra_time).await;
        self.read_reply(&call.subject, reply.map_err(|_| Failure::Lost)?)
    }

    fn read_reply(self, topic: &str, reply: Bytes) -> Result<Bytes, Failure> {
        let reply = RelayedReply::decode(reply).map_err(|_| Failure::Lost)?;
        if reply.is_refused {
            return Err(Failure::Refused);
        }
        if self.network.is_edge() {
            locked(&self.state.unheard).insert(topic.to_owned(), reply.unheard);
        }
        Ok(reply.payload)
    }
}

fn note(fallbacks: &Fallbacks, node: u64) {
    let mut fallbacks = locked(fallbacks);
    fallbacks.retain(|_, since| since.elapsed() < FALLBACK_TIME);
    fallbacks.insert(node, Instant::now());
}

fn holds(fallbacks: &Fallbacks, node: u64) -> bool {
    locked(fallbacks)
        .get(&node)
        .is_some_and(|since| since.elapsed() < FALLBACK_TIME)
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
