//! A topic: its name on the wire, the types of its call and reply, and which nodes get the call.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::{marker::PhantomData, time::Duration};

/// A kind of call between nodes. Other releases rely on a topic's name and encodings, so these must never change.
pub struct Topic<Call = (), Reply = Bytes> {
    pub name: &'static str,
    pub(crate) reach: Reach,
    pub(crate) extra_time: Duration,
    types: PhantomData<fn(Call) -> Reply>,
}

/// Which nodes an exchange calls. A call to a member may arrive twice, or after a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The calls go to every other member.
    Members,
    /// The calls go from an edge to the member that its entries come from.
    OneMember,
    /// The calls go from an edge to the node that it follows. Such a call arrives at most once.
    Source,
    /// The calls go straight to a member, from a node that an operator has removed. Members refuse all its other calls.
    MembersAfterRemoval,
}

impl<Call, Reply> Topic<Call, Reply> {
    pub const fn new(name: &'static str) -> Self {
        Topic {
            name,
            reach: Reach::Members,
            extra_time: Duration::ZERO,
            types: PhantomData,
        }
    }

    pub const fn reaching(self, reach: Reach) -> Self {
        Topic { reach, ..self }
    }

    /// Extends the timeout of this topic's calls, for handlers that take longer than a round trip.
    pub const fn with_extra_time(self, extra_time: Duration) -> Self {
        Topic { extra_time, ..self }
    }
}

pub trait Payload: Sized + Send + 'static {
    fn encode(self) -> Bytes;
    fn decode(bytes: Bytes) -> Option<Self>;
}

/// Raw bytes, for topics whose users parse the format themselves.
impl Payload for Bytes {
    fn encode(self) -> Bytes {
        self
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        Some(bytes)
    }
}

impl Payload for () {
    fn encode(self) -> Bytes {
        Bytes::new()
    }

    fn decode(_: Bytes) -> Option<Self> {
        Some(())
    }
}

/// A JSON payload, which is the encoding to use for new topics. It is parsed only in [`Json::read`], so the receiver
/// chooses the thread that parses it.
pub struct Json<T>(Bytes, PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned> Json<T> {
    pub fn of(value: &T) -> Self {
        let json = serde_json::to_vec(value).expect("invariant: the types of topics are JSON");
        Json(json.into(), PhantomData)
    }

    pub fn read(&self) -> Option<T> {
        serde_json::from_slice(&self.0).ok()
    }
}

impl<T: 'static> Payload for Json<T> {
    fn encode(self) -> Bytes {
        self.0
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        Some(Json(bytes, PhantomData))
    }
}
