//! Decides what happens to troop-specific fields and to the expiry time when a `PUT` replaces a record with a body that
//! omits them.

use crate::{
    catalog::Catalog,
    expiry::{self, RequestedTtl},
};
use troop_schema::{
    Entity, KnownFields, Record,
    ttl::{TTL, can_have_been_set, seconds_left},
};

/// What happened to the troop-specific fields of a replaced record that the request body omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unnamed {
    #[default]
    None,
    Kept,
    /// The omitted fields were dropped. The list holds their paths.
    Dropped(Vec<String>),
}

impl Catalog {
    /// Adjusts the `body` and `ttl` of a request that replaces `stored`. For Kong's tools, omitted troop-specific
    /// fields and the expiry time are carried over. For other clients, they are dropped.
    pub(crate) fn carry_over(
        &self,
        entity: &Entity,
        stored: &Record,
        body: &mut Record,
        ttl: &mut RequestedTtl,
        now_ms: u64,
    ) -> Unnamed {
        entity.keep_state(body, stored);
        let end_ms = expiry::at_ms(stored);
        let Some(known) = &self.tool else {
            let mut dropped =
                entity.keep_troop_specific_fields(&mut body.clone(), stored, &KnownFields::default());
            if *ttl == RequestedTtl::Unset {
                *ttl = RequestedTtl::Never;
                dropped.extend(end_ms.map(|_| TTL.to_owned()));
            }
            return match dropped.is_empty() {
                true => Unnamed::None,
                false => Unnamed::Dropped(dropped),
            };
        };
        // Keep the stored expiry time if it could have come from this `ttl`. A tool resends its file's `ttl` on every
        // run, which would otherwise extend the record forever.
        if let (RequestedTtl::After(seconds), Some(end_ms)) = (*ttl, end_ms)
            && can_have_been_set(
                seconds as f64,
                seconds_left(end_ms, now_ms) as f64,
                stored,
                now_ms / 1000,
            )
        {
            *ttl = RequestedTtl::Unset;
        }
        match entity.keep_troop_specific_fields(body, stored, known).is_empty() {
            true => Unnamed::None,
            false => Unnamed::Kept,
        }
    }
}
