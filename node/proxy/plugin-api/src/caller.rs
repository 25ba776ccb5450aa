//! Who is calling: the consumer, the credential, the users that are known elsewhere, and the groups.
//! Whatever authenticates writes it, with the methods of the [`Exchange`](crate::Exchange). Whatever keeps state or
//! decides by caller reads it here, so that it works with every way to authenticate.

use crate::{
    identity::{Consumer, Credential, Groups, Identity},
    keys,
    shared::Shared,
    subject::Subject,
};
use http::HeaderValue;
use std::iter::successors;

/// What the plugins so far have found out about the client.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    pub(crate) identity: Option<&'a Identity>,
    pub(crate) shared: &'a Shared,
}

impl<'a> Caller<'a> {
    /// The consumer, which may be the anonymous one.
    #[inline]
    pub fn consumer(self) -> Option<&'a Consumer> {
        Some(&*self.identity?.consumer).filter(|consumer| !consumer.id.is_nil())
    }

    /// The credential that the client has shown.
    #[inline]
    pub fn credential(self) -> Option<&'a Credential> {
        self.identity?.credential.as_deref()
    }

    /// The identity, and then those that it has replaced. A route can demand several credentials, and the service may
    /// have been told of each.
    pub fn identities(self) -> impl Iterator<Item = &'a Identity> {
        let earlier = self.shared.value(keys::EARLIER_IDENTITIES);
        self.identity.into_iter().chain(earlier.into_iter().flatten())
    }

    /// The users that plugins have [vouched for](crate::Exchange::vouch_for), the latest first.
    pub fn subjects(self) -> impl Iterator<Item = &'a Subject> {
        let latest = self.shared.subject.as_deref();
        successors(latest, |&subject| subject.earlier.as_deref())
    }

    /// The user name of the consumer. That of a subject counts only if no plugin has found an identity, so that nobody
    /// passes for a consumer by having its name elsewhere.
    pub fn username(self) -> Option<&'a [u8]> {
        match self.identity {
            Some(identity) => identity.consumer.username.as_ref().map(HeaderValue::as_bytes),
            None => self.subjects().find_map(Subject::name),
        }
    }

    /// The custom id of the consumer.
    pub fn custom_id(self) -> Option<&'a [u8]> {
        self.identity?
            .consumer
            .custom_id
            .as_ref()
            .map(HeaderValue::as_bytes)
    }

    /// The groups that came with a token, a session, an authorizer or a script.
    #[inline]
    pub fn groups(self) -> Option<&'a Groups> {
        self.shared.authenticated_groups()
    }

    /// Whether the client has shown a credential, or a plugin has named its user.
    #[inline]
    pub fn is_authenticated(self) -> bool {
        self.credential().is_some() || self.subject_id().is_some()
    }

    /// What is counted "by consumer": the id of the consumer, or else the [credential key](Self::credential_key).
    #[inline]
    pub fn consumer_key(self) -> Option<&'a [u8]> {
        let own = self
            .identity
            .and_then(|identity| given(&identity.consumer.id_text));
        own.or_else(|| self.credential_key())
    }

    /// What is counted "by credential": the id of the credential, or else `PLUGIN:NAME` of the latest named subject.
    #[inline]
    pub fn credential_key(self) -> Option<&'a [u8]> {
        let own = self
            .credential()
            .and_then(|credential| given(&credential.id_text));
        own.or_else(|| self.subject_id())
    }

    /// Whether a plugin has admitted the client, and nothing tells it apart from others that the plugin admits. What is
    /// kept for such a caller would reach them all.
    pub fn is_indistinct(self) -> bool {
        if self.subjects().next().is_none() {
            return self.identity.is_some() && self.consumer_key().is_none();
        }
        self.subject_id().is_none() && self.credential().is_none_or(|own| own.consumer.is_nil())
    }

    /// Visits all that a response for this caller may depend on, each part with its kind.
    pub fn each_distinction(self, mut visit: impl FnMut(&'static str, &[u8])) {
        if let Some(consumer) = self.consumer() {
            visit("consumer", consumer.id.as_bytes());
        }
        // One that no consumer owns stands for a user. Many can share a consumer.
        if let Some(credential) = self.credential().filter(|own| own.consumer.is_nil()) {
            visit("credential", credential.id.as_bytes());
        }
        for subject in self.subjects() {
            visit(subject.vouched_by(), subject.name().unwrap_or_default());
            for detail in &subject.details {
                visit("detail", detail);
            }
        }
        for name in self.groups().into_iter().flat_map(Groups::names) {
            visit("group", name.as_bytes());
        }
        for group in self
            .shared
            .consumer_groups()
            .into_iter()
            .flat_map(|groups| groups.iter())
        {
            visit("consumer group", group.id.as_bytes());
        }
    }

    fn subject_id(self) -> Option<&'a [u8]> {
        self.subjects().find_map(|subject| subject.id.as_deref())
    }
}

/// A script may authenticate a client without an id.
#[inline]
fn given(id: &HeaderValue) -> Option<&[u8]> {
    (!id.is_empty()).then(|| id.as_bytes())
}
