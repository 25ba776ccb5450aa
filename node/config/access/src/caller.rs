//! A consumer, with all that decides which routes it can reach.

use crate::entities::Entities;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
};
use troop_catalog::parent_id;
use troop_schema::{CALLER_BLOCKS, MEMBERSHIPS, Record};
use uuid::Uuid;

#[derive(Default)]
pub struct Caller {
    pub id: Uuid,
    /// The groups from the consumer's ACL entries.
    pub acl_groups: BTreeSet<String>,
    /// The consumer groups by name, which is their order of precedence.
    pub groups: BTreeMap<String, Uuid>,
    /// The types of the entities that belong to the consumer, such as `keyauth_credentials`.
    pub has: BTreeSet<String>,
}

/// Looks up consumers, each at most once.
pub struct Callers<'a> {
    entities: &'a dyn Entities,
    known: RefCell<HashMap<String, Option<Rc<Caller>>>>,
}

impl<'a> Callers<'a> {
    pub fn new(entities: &'a dyn Entities) -> Self {
        Callers {
            entities,
            known: RefCell::default(),
        }
    }

    /// Finds a consumer by its id or its user name, as the field `anonymous` does.
    pub fn find(&self, name: &str) -> Option<Rc<Caller>> {
        let mut known = self.known.borrow_mut();
        let read = || Caller::read(self.entities, name).map(Rc::new);
        known.entry(name.to_owned()).or_insert_with(read).clone()
    }
}

impl Caller {
    pub(crate) fn is_blocked(&self) -> bool {
        self.has.contains(CALLER_BLOCKS)
    }

    fn read(entities: &dyn Entities, name: &str) -> Option<Caller> {
        let by_id = name
            .parse()
            .ok()
            .filter(|id| entities.get("consumers", *id).is_some());
        let id = by_id.or_else(|| entities.consumer_named(name))?;
        let text = |record: &Record, field: &str| Some(record.get(field)?.as_str()?.to_owned());
        let mut caller = Caller {
            id,
            ..Caller::default()
        };
        for (entity, child) in entities.of_consumer(id) {
            let record = entities.get(&entity, child);
            let Some(record) = record.filter(|record| parent_id(record, "consumer") == Some(id)) else {
                continue;
            };
            match entity.as_str() {
                "acls" => caller.acl_groups.extend(text(&record, "group")),
                MEMBERSHIPS => caller
                    .groups
                    .extend(parent_id(&record, "consumer_group").and_then(|group| {
                        Some((text(&entities.get("consumer_groups", group)?, "name")?, group))
                    })),
                _ => _ = caller.has.insert(entity),
            }
        }
        Some(caller)
    }
}
