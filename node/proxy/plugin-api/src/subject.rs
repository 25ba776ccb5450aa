//! A user that a plugin vouches for, as a part of the [`Caller`](crate::Caller).

use std::sync::Arc;

/// A user who is no entity of the gateway: that of a token, a certificate, a directory or an authorizer.
/// It has no `Debug`, because its details may be tokens.
#[derive(Clone)]
pub struct Subject {
    vouched_by: &'static str,
    /// The plugin, a colon and the name. So no user can choose a name that is the id of a consumer, or an address.
    pub(crate) id: Option<Vec<u8>>,
    pub(crate) details: Vec<Vec<u8>>,
    /// The one that an earlier plugin vouched for. Most requests have one subject, and it needs no list.
    pub(crate) earlier: Option<Arc<Subject>>,
}

impl Subject {
    /// The user that the plugin `vouched_by` has admitted. The name is the same in all of the user's requests. It is
    /// empty if the plugin does not know who the user is.
    pub fn new(vouched_by: &'static str, name: impl AsRef<[u8]>) -> Self {
        let name = name.as_ref();
        Subject {
            vouched_by,
            id: (!name.is_empty()).then(|| [vouched_by.as_bytes(), b":".as_slice(), name].concat()),
            details: Vec::new(),
            earlier: None,
        }
    }

    /// Adds something else that the service is told about the user, such as a scope or a tenant. Responses may depend
    /// on it, so caches tell it apart. Limits do not.
    #[must_use]
    pub fn with_detail(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.details
            .push([name.as_bytes(), b":".as_slice(), value.as_ref()].concat());
        self
    }

    /// Whether it has a [detail](Self::with_detail) of this name.
    pub fn has_detail(&self, name: &str) -> bool {
        let mut rests = self
            .details
            .iter()
            .filter_map(|own| own.strip_prefix(name.as_bytes()));
        rests.any(|rest| rest.starts_with(b":"))
    }

    /// The name of the plugin that admitted the user.
    pub fn vouched_by(&self) -> &'static str {
        self.vouched_by
    }

    /// The name of the user, if the plugin knows it.
    pub fn name(&self) -> Option<&[u8]> {
        self.id.as_ref()?.get(self.vouched_by.len() + 1..)
    }
}
