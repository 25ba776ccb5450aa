//! What becomes of own fields and of the time of expiry when a record is replaced by a body that does not name them.

use crate::{
    catalog::Catalog,
    expiry::{self, RequestedTtl},
};
use troop_schema::{
    Entity, KnownFields, Record,
    ttl::{TTL, can_have_been_set, seconds_left},
};

/// The own fields of a replaced record that the body did not name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unnamed {
    #[default]
    None,
    Kept,
    /// With their paths.
    Dropped(Vec<String>),
}

impl Catalog {
    /// Completes the body and the `ttl` that replace `stored`.
    pub(crate) fn carry_over(
        &self,
        entity: &Entity,
        stored: &Record,
        body: &mut Record,
        ttl: &mut RequestedTtl,
        now_ms: u64,
    ) -> Unnamed {
        let end_ms = expiry::at_ms(stored);
        let Some(known) = &self.tool else {
            let mut dropped = entity.keep_own_fields(&mut body.clone(), stored, &KnownFields::default());
            if *ttl == RequestedTtl::Unset {
                *ttl = RequestedTtl::Never;
                dropped.extend(end_ms.map(|_| TTL.to_owned()));
            }
            return match dropped.is_empty() {
                true => Unnamed::None,
                false => Unnamed::Dropped(dropped),
            };
        };
        // A tool sends the `ttl` of its file again at every run, which would prolong the record for ever.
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
        match entity.keep_own_fields(body, stored, known).is_empty() {
            true => Unnamed::None,
            false => Unnamed::Kept,
        }
    }
}
