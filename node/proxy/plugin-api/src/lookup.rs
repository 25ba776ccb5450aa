//! Lets handlers look up consumers and credentials.
//! Recent results, including "not found", come from a cache. Others are read from the local store while the worker
//! handles other requests.
//! The gateway evicts changed and deleted entities from the cache before a change counts as applied, so a handler must
//! not keep results beyond the current request.

use crate::{
    consumer_groups::{ConsumerGroup, ConsumerGroups},
    grant::Grant,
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
    /// The kind of entity that was looked up. It never contains a secret.
    pub what: &'static str,
    /// The reason why the lookup failed.
    pub reason: String,
}

/// The entity, `None` if there is no such entity, or an error if the store could not be read.
pub type LookupResult<T> = Result<Option<Arc<T>>, LookupError>;

/// A future for a lookup result, which is ready immediately on a cache hit. It can be awaited in either case.
pub enum LookupFuture<T> {
    /// The result was in the cache.
    Now(Option<LookupResult<T>>),
    /// The result is being read from the store.
    Later(LocalBoxFuture<'static, LookupResult<T>>),
}

impl<T> LookupFuture<T> {
    /// Wraps a result that is already available.
    pub fn now(result: LookupResult<T>) -> Self {
        LookupFuture::Now(Some(result))
    }

    /// Returns the entity if it exists and was in the cache, without waiting.
    #[inline]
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

impl Grant {
    /// Returns the credential if it still exists, has not expired, and has the same secret and the same consumer. The gateway
    /// itself refuses a consumer that is blocked.
    ///
    /// # Errors
    /// The store could not be read.
    pub async fn credential(&self, lookup: &dyn Lookup) -> Result<Option<Arc<Credential>>, LookupError> {
        let found = lookup.stored_credential(&self.entity, self.id).await?;
        Ok(found.filter(|credential| credential.grant().as_ref() == Some(self)))
    }
}

/// Looks up consumers and credentials.
pub trait Lookup {
    /// Looks up the unexpired credential of type `entity` whose unique `field` has this value.
    fn credential(&self, entity: &'static str, field: &'static str, value: &str) -> LookupFuture<Credential>;

    /// Looks up the unexpired credential or token of type `entity` with this id.
    fn stored_credential(&self, _entity: &str, _id: Uuid) -> LookupFuture<Credential> {
        LookupFuture::now(Ok(None))
    }

    /// Returns the consumer of a credential for which [`Lookup::credential`] has just found nothing, if the reason is that
    /// the credential expired in the last days.
    fn owner_of_expired(&self, _entity: &'static str, _field: &'static str, _value: &str) -> Option<Uuid> {
        None
    }

    /// The consumer with this id.
    fn consumer(&self, id: Uuid) -> LookupFuture<Consumer>;

    /// The consumer with this user name.
    fn consumer_by_username(&self, username: &str) -> LookupFuture<Consumer>;

    /// The consumer with this custom id.
    fn consumer_by_custom_id(&self, custom_id: &str) -> LookupFuture<Consumer>;

    /// Looks up the ACL groups of a consumer. The result is `None` if the consumer does not exist.
    fn groups(&self, consumer: Uuid) -> LookupFuture<Groups>;

    /// Looks up the consumer groups that a consumer belongs to. `None` means that there are none.
    fn consumer_groups(&self, _consumer: Uuid) -> LookupFuture<ConsumerGroups> {
        LookupFuture::now(Ok(None))
    }

    /// The consumer group with this name.
    fn consumer_group_by_name(&self, _name: &str) -> LookupFuture<ConsumerGroup> {
        LookupFuture::now(Ok(None))
    }

    /// Returns whether there is an upstream with this name, or `None` if this lookup cannot tell.
    fn has_upstream(&self, _name: &str) -> Option<bool> {
        None
    }

    /// Reads any record from the store. The result is not cached, so use this sparingly.
    fn record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record>;

    /// Like `record`, but cached for services, routes and CA certificates.
    fn cached_record(&self, entity: &'static str, id: Uuid) -> LookupFuture<Record> {
        self.record(entity, id)
    }

    /// Looks up the `mtls-auth` credential with this subject name and exactly this CA. `None` finds a credential that
    /// names no CA.
    fn certificate_credential(
        &self,
        _subject_name: &str,
        _authority: Option<Uuid>,
    ) -> LookupFuture<Credential> {
        LookupFuture::now(Ok(None))
    }
}
