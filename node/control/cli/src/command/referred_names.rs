//! Looks up the names of the entities that a difference refers to by id.

use std::cell::{LazyCell, RefCell};
use std::collections::HashMap;

use serde_json::Value;
use troop_declarative::{record_name, with_names};
use troop_schema::Registry;

use super::schemas;
use crate::args::Target;

/// The most entities that are read for one difference, since each takes a request. Further ones are shown by their ids.
const READS_MAX: usize = 100;

/// An entity that cannot be read, because it is gone or hidden from the role, has no name here.
pub(super) struct ReferredNames<'a> {
    target: Option<&'a Target>,
    registry: LazyCell<Registry>,
    /// The entities that the difference itself contains, by id. The node may not have them yet, or any more.
    listed: HashMap<&'a str, &'a Value>,
    read: RefCell<HashMap<String, Option<String>>>,
}

impl<'a> ReferredNames<'a> {
    pub(super) fn new(target: Option<&'a Target>, listed: impl Iterator<Item = &'a Value>) -> Self {
        ReferredNames {
            target,
            registry: LazyCell::new(schemas::built_in),
            listed: listed
                .filter_map(|record| Some((record["id"].as_str()?, record)))
                .collect(),
            read: RefCell::default(),
        }
    }

    /// Returns the path and the values of a field of `entity` as the difference shows them.
    pub(super) fn shown<const N: usize>(
        &self,
        entity: &str,
        path: &str,
        values: [&Value; N],
    ) -> (String, [Value; N]) {
        match self.registry.entity(entity) {
            Some(entity) => with_names(entity, path, values, &|entity, id| self.name(entity, id)),
            None => (path.to_owned(), values.map(Value::clone)),
        }
    }

    fn name(&self, entity: &str, id: &str) -> Option<String> {
        let entity = self.registry.entity(entity)?;
        let name = |record: &Value| record_name(&self.registry, entity, record.as_object()?);
        if let Some(record) = self.listed.get(id) {
            return name(record);
        }
        let mut read = self.read.borrow_mut();
        if read.len() < READS_MAX && !read.contains_key(id) {
            let found = self.target?.find(&format!("/{}", entity.admin_path()), id);
            read.insert(id.to_owned(), found.ok().flatten().as_ref().and_then(name));
        }
        read.get(id)?.clone()
    }
}
