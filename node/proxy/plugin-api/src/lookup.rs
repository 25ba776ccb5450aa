//! Lookup of consumers and credentials by handlers.
//! Recent results come from a cache, also the result that there is no such entity; others are read from the
//! local store while the worker handles other requests.
//! The gateway removes changed and deleted entities from the cache before the change counts as applied. A
//! handler must therefore not keep results beyond the current request.

use crate::{
    consumer_groups::{ConsumerGroup, ConsumerGroups},
    identity::{Consumer, Credential, Groups},
};
use futures_util::future::LocalBoxFuture;
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use thiserror::Error;
use troop_schema::Record;
use uuid::Uuid;

/// The local store could not be read.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("looking up {what} failed: {reason}")]
pub struct LookupError {
    /// The kind of entity that was looked up; never a secret.
    pub what: &'static str,
    /// Why it failed.
    pub reason: String,
}

/// The entity, `None` if there is no such entity, or an error if the store could not be read.
pub type LookupResult<T> = Result<Option<Arc<T>>, LookupError>;

/// A lookup result that may be available at once. Await it in both cases.
pub enum LookupFuture<T> {
    /// The result was in the cache.
    Now(Option<LookupResult<T>>),
    /// The result is being read from the store.
    Later(LocalBoxFuture<'static, LookupResult<T>>),
}

impl<T> LookupFuture<T> {
    /// A result that is available at once.
    pub fn now(result: LookupResult<T>) -> Self {
        LookupFuture::Now(Some(result))
    }

    /// The entity, if it exists and is available at once.
    pub fn cached(self) -> Option<Arc<T>> {
        match self {
            LookupFuture::Now(Some(Ok(found))) => found,
            LookupFuture::Now(_) | LookupFuture::Later(_) => None,
        }
    }
}

impl<T> Unpin for LookupFuture<T> {}

impl<T> Future for LookupFuture<T> {
    type Output = LookupResult<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<LookupResult<T>> {
        match &mut *self {
            LookupFuture::Now(result) => Poll::Ready(
                result
                    .take()
                    .expect("invariant: a finished future is not polled again"),
            ),
            LookupFuture::Later(future) => future.as_mut().poll(cx),
        }
    }
}

/// Looks up consumers and credentials.
pub trait Lookup {
    /// The credential of type `entity` whose unique `field` has this value and that has not expired.
    fn credential(&self, entity: &'static str, field: &'static str, value: &str) -> LookupFuture<Credential>;

    /// The consumer with this id.
    fn consumer(&self, id: Uuid) -> LookupFuture<Consumer>;

    /// The consumer with this user name.
    fn consumer_by_username(&self, username: &str) -> LookupFuture<Consumer>;

    /// The consumer with this custom id.
    fn consumer_by_custom_id(&self, custom_id: &str) -> LookupFuture<Consumer>;

    /// The groups of the consumer with this id; `None` if the consumer does not exist.
    fn groups(&self, consumer: Uuid) -> LookupFuture<Groups>;

    /// The consumer groups that the consumer with this id is in. `None` stands for none.
    fn consumer_groups(&self, _consumer: Uuid) -> LookupFuture<ConsumerGroups> {
        LookupFuture::now(Ok(None))
    }

    /// The consumer group with this name.
    fn consumer_group_by_name(&self, _name: &str) -> LookupFuture<ConsumerGroup> {
        LookupFuture::now(Ok(None))
    }

    /// Whether there is an upstream with this name. `None` if it is unknown here.
    fn has_upstream(&self, _name: &str) -> Option<bool> {
        None
    }

    /// Any record, read from the store. For rare use: the result is not cached.
    fn record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record>;

    /// The same, but cached if it is a service, a route or a CA certificate.
    fn cached_record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record> {
        self.record(entity, id)
    }

    /// The credential of `mtls-auth` with this name, for exactly this CA or for none.
    fn certificate_credential(
        &self,
        _subject_name: &str,
        _authority: Option<Uuid>,
    ) -> LookupFuture<Credential> {
        LookupFuture::now(Ok(None))
    }
}
