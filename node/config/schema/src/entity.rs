//! The schema of one entity. Storage keys, endpoints and validation are derived from it.
//!
//! An entity can have subschemas that are chosen by the value of one field: routes by their protocols,
//! plugins by their name.

use crate::{
    check::Check,
    descriptor::Descriptors,
    field::{Auto, Field, Kind, OnDelete, Shape, Shorthand},
    field_errors::FieldErrors,
    hazard::{Admission, EntityRisks, Risk},
    layers::Layers,
    level_requirement::{Requirement, Trigger},
    record::Record,
    transform::Transform,
};
use serde_json::Value;
use std::{any::Any, collections::BTreeMap, sync::Arc};
use uuid::Uuid;

/// Normalizes a record before it is validated.
pub type Prepare = fn(&mut Record) -> Result<(), FieldErrors>;

/// A foreign key field that refers to another entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub field: &'static str,
    /// The name of the referenced entity type.
    pub reference: &'static str,
    /// What happens to the referring record when the referenced record is deleted.
    pub on_delete: OnDelete,
}

/// A foreign key as seen from the entity that it refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Child {
    /// The name of the entity type that has the foreign key.
    pub entity: &'static str,
    pub field: &'static str,
    pub on_delete: OnDelete,
}

/// Describes child entities that their parent lists by name in one of its fields, such as the SNIs of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedChildren {
    /// The parent's field that lists the names. It is not stored with the parent.
    pub field: &'static str,
    /// The name of the child entity type, such as `snis`.
    pub entity: &'static str,
    /// The child's foreign key field that refers to the parent.
    pub foreign: &'static str,
    /// The child's field that holds the name.
    pub key: &'static str,
    /// The error message for a lookup by a name that does not exist.
    pub missing: &'static str,
}

/// The subschemas of an entity. The value of the field `key` selects one of them.
#[derive(Clone, Debug)]
pub(crate) struct Subschemas {
    key: &'static str,
    unknown: fn(&str) -> String,
    shapes: BTreeMap<String, Shape>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subschema<'a> {
    pub(crate) key: &'static str,
    /// The value of the field `key` that selects this subschema.
    pub(crate) value: &'a str,
    /// The fields and checks that override those of the base schema.
    pub(crate) shape: &'a Shape,
}

#[derive(Clone, Debug)]
pub struct Entity {
    name: &'static str,
    admin_path: &'static str,
    nested_path: &'static str,
    endpoint_key: Option<&'static str>,
    nested_key: Option<&'static str>,
    cache_key: Vec<&'static str>,
    /// An optional field that is appended to the cache key of the records in which it is set.
    key_extension: Option<&'static str>,
    /// The fields from which the id is derived. The list is empty if ids are random.
    natural_key: Vec<&'static str>,
    ttl: bool,
    top_level: bool,
    endpoints: bool,
    newest_first: bool,
    shape: Shape,
    subschemas: Option<Subschemas>,
    prepare: Option<Prepare>,
    transform: Option<Transform>,
    names: Option<NamedChildren>,
    names_first: bool,
    pathless: Vec<&'static str>,
    made_at_run_time: bool,
    is_configuration: bool,
    workspaces: bool,
    risks: EntityRisks,
    admission: Option<Admission>,
    methods: Option<Arc<dyn Any + Send + Sync>>,
    pub(crate) descriptors: Descriptors,
}

/// Builder methods that define an entity.
impl Entity {
    /// Creates the schema of a built-in entity whose Admin API path is `/<name>`.
    pub(crate) fn table(name: &'static str, fields: Vec<(&'static str, Field)>) -> Self {
        Entity::of_shape(name, Shape::new(fields))
    }

    /// Creates an entity schema from a shape, as needed for the custom entities of plugins. The shape must have an `id`
    /// field made by [`crate::typedef::id`].
    pub fn of_shape(name: &'static str, shape: Shape) -> Self {
        Entity {
            name,
            admin_path: name,
            nested_path: name,
            endpoint_key: None,
            nested_key: None,
            cache_key: Vec::new(),
            key_extension: None,
            natural_key: Vec::new(),
            ttl: false,
            top_level: true,
            endpoints: true,
            newest_first: false,
            shape,
            subschemas: None,
            prepare: None,
            transform: None,
            names: None,
            names_first: false,
            pathless: Vec::new(),
            made_at_run_time: false,
            is_configuration: true,
            workspaces: true,
            risks: EntityRisks::default(),
            admission: None,
            methods: None,
            descriptors: Descriptors::default(),
        }
    }

    /// Sets the entity's Admin API path, for when it differs from the entity's name.
    pub fn at(mut self, admin_path: &'static str) -> Self {
        self.admin_path = admin_path;
        self.nested_path = admin_path;
        self
    }

    /// Sets the path segment that the entity has in Admin API paths below a parent, such as `key-auth` below a
    /// consumer.
    pub fn nested_at(mut self, nested_path: &'static str) -> Self {
        self.nested_path = nested_path;
        self
    }

    /// Sets the field whose value can be used instead of the id in Admin API paths.
    pub fn found_by(mut self, field: &'static str) -> Self {
        self.endpoint_key = Some(field);
        self
    }

    /// Sets a field that can be used instead of the id only in Admin API paths below a parent, because it is unique
    /// only per parent.
    pub(crate) fn found_below_by(mut self, field: &'static str) -> Self {
        self.nested_key = Some(field);
        self
    }

    /// Sets the fields of the cache key. Kong: if the cache key has several fields, their combination must be unique.
    pub fn cached_by(mut self, fields: Vec<&'static str>) -> Self {
        self.cache_key = fields;
        self
    }

    /// Adds an [unlisted](Field::unlisted) field to the combination of fields that must be unique. Records in which the
    /// field is not set keep the index rows, ids and cache keys that they had before the field existed.
    pub(crate) fn also_unique_by(mut self, field: &'static str) -> Self {
        self.key_extension = Some(field);
        self
    }

    /// Sets a primary key other than `id`, as Kong's `primary_key` does. The id is derived from these fields, so no two
    /// records can have the same values in them.
    pub fn keyed_by(mut self, fields: Vec<&'static str>) -> Self {
        self.natural_key = fields;
        self
    }

    pub fn with_ttl(mut self) -> Self {
        self.ttl = true;
        self
    }

    /// Gives the entity Admin API endpoints only below its parents.
    pub(crate) fn nested_only(mut self) -> Self {
        self.top_level = false;
        self
    }

    /// Gives the entity no Admin API endpoints. Only the gateway writes its records.
    pub fn without_endpoints(mut self) -> Self {
        self.top_level = false;
        self.endpoints = false;
        self
    }

    /// Makes lists below a parent start with the newest record.
    pub(crate) fn newest_first(mut self) -> Self {
        self.newest_first = true;
        self
    }

    /// Declares the feature level that every record of the entity needs. Messages call such a record `called`, or else name
    /// the entity.
    pub fn since(mut self, level: u32, called: Option<&'static str>) -> Self {
        let trigger = Trigger::Exists(called);
        self.shape.requirements.push(Requirement { level, trigger });
        self
    }

    /// Declares the risks of creating, updating or deleting a record.
    pub(crate) fn risks(mut self, risks: &[Risk]) -> Self {
        self.risks = EntityRisks::always(risks);
        self
    }

    pub(crate) fn risks_when_created(mut self, risks: &[Risk]) -> Self {
        self.risks.created = risks.to_vec();
        self
    }

    pub(crate) fn risks_when_updated(mut self, risks: &[Risk]) -> Self {
        self.risks.updated = risks.to_vec();
        self
    }

    /// Declares that the records decide which callers are admitted.
    pub(crate) fn admits(mut self, admission: Admission) -> Self {
        self.admission = Some(admission);
        self.risks(&[Risk::Credentials])
    }

    /// Declares that the records are credentials. A new credential makes no request fail.
    pub(crate) fn of_credentials(self) -> Self {
        self.admits(Admission::Grant).risks_when_created(&[])
    }

    pub(crate) fn shorthand(mut self, shorthand: Shorthand) -> Self {
        self.shape = self.shape.shorthand(shorthand);
        self
    }

    pub(crate) fn check(mut self, check: Check) -> Self {
        self.shape = self.shape.check(check);
        self
    }

    pub(crate) fn prepare(mut self, prepare: Prepare) -> Self {
        self.prepare = Some(prepare);
        self
    }

    pub(crate) fn transform(mut self, transform: Transform) -> Self {
        self.transform = Some(transform);
        self
    }

    pub(crate) fn named_by(mut self, names: NamedChildren) -> Self {
        self.names = Some(names);
        self
    }

    /// Makes conflicts on a single unique field be reported before conflicts on a unique combination of fields.
    pub(crate) fn names_first(mut self) -> Self {
        self.names_first = true;
        self
    }

    /// Omits the Admin API endpoint that would follow the foreign key `field` to the referenced entity.
    pub(crate) fn pathless(mut self, field: &'static str) -> Self {
        self.pathless.push(field);
        self
    }

    /// Marks the records as data that the gateway creates while it serves requests, rather than as configuration.
    pub fn made_at_run_time(mut self) -> Self {
        self.made_at_run_time = true;
        self.apart_from_configuration()
    }

    /// Marks the records as not being part of the configuration. See [`Entity::is_configuration`].
    pub(crate) fn apart_from_configuration(mut self) -> Self {
        self.is_configuration = false;
        self
    }

    /// Kong: marks the entity as one whose cache keys do not include the workspace.
    pub fn without_workspaces(mut self) -> Self {
        self.workspaces = false;
        self
    }

    /// Attaches a plugin's code for the entity to exactly this version of the schema. Only the plugin's runtime knows
    /// its type.
    pub fn with_methods(mut self, methods: impl Any + Send + Sync) -> Self {
        self.methods = Some(Arc::new(methods));
        self
    }

    /// Declares that the value of the field `key` selects a subschema. `unknown` builds the error message for a value
    /// that has no subschema.
    pub(crate) fn subschemas(mut self, key: &'static str, unknown: fn(&str) -> String) -> Self {
        self.subschemas = Some(Subschemas {
            key,
            unknown,
            shapes: BTreeMap::new(),
        });
        self
    }

    pub(crate) fn subschema(mut self, value: &str, shape: Shape) -> Self {
        if let Some(subschemas) = &mut self.subschemas {
            subschemas.shapes.insert(value.to_owned(), shape);
        }
        self
    }
}

/// Accessors for an entity's definition.
impl Entity {
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the Admin API path of the entity's collection.
    pub fn admin_path(&self) -> &'static str {
        self.admin_path
    }

    /// Returns the path segment that the entity has in Admin API paths below a parent.
    pub fn nested_path(&self) -> &'static str {
        self.nested_path
    }

    /// Returns the field whose value can be used instead of the id in Admin API paths.
    pub fn endpoint_key(&self) -> Option<&'static str> {
        self.endpoint_key
    }

    /// Returns the field whose value can be used instead of the id in Admin API paths below a parent.
    pub fn nested_key(&self) -> Option<&'static str> {
        self.nested_key.or(self.endpoint_key)
    }

    pub fn cache_key(&self) -> &[&'static str] {
        &self.cache_key
    }

    /// Returns the fields from which the id is derived. The list is empty if ids are random.
    pub fn natural_key(&self) -> &[&'static str] {
        &self.natural_key
    }

    /// Derives a record's id from the values of its [natural key](Self::natural_key). Returns `None` if the entity has
    /// no natural key or a value is missing. Stored records have these ids, so the computation must never change.
    pub fn id_of_key(&self, values: &Record) -> Option<Uuid> {
        let mut parts = vec![Value::from(self.name)];
        for name in &self.natural_key {
            let value = values.get(*name).filter(|value| !value.is_null())?;
            parts.push(value.get("id").unwrap_or(value).clone());
        }
        let text = Value::Array(parts).to_string();
        (!self.natural_key.is_empty()).then(|| Uuid::new_v5(&Uuid::NAMESPACE_OID, text.as_bytes()))
    }

    /// Returns whether a [`crate::Conversion`] makes the stored form of the record differ from the form that clients
    /// send.
    pub fn converts(&self, record: &Record) -> bool {
        let mut conversions = self.layers(record).conversions();
        conversions.any(|conversion| conversion.changes(record))
    }

    /// Returns whether the record is converted, and only by a plugin's validators. Validators also accept the stored
    /// form as input.
    pub fn only_validators_convert(&self, record: &Record) -> bool {
        let mut conversions = self.layers(record).conversions();
        conversions.all(|one| !one.validated.is_empty()) && self.converts(record)
    }

    /// Returns the plugin descriptors. They are empty for every entity except `plugins`.
    pub fn descriptors(&self) -> &Descriptors {
        &self.descriptors
    }

    /// Returns whether the record is an instance of a Lua plugin.
    pub fn is_scripted(&self, record: &Record) -> bool {
        self.layers(record)
            .subschema
            .is_some_and(|shape| shape.is_scripted)
    }

    pub fn names(&self) -> Option<&NamedChildren> {
        self.names.as_ref()
    }

    /// Returns whether conflicts on a single unique field are reported before conflicts on a unique combination of
    /// fields.
    pub fn has_names_first(&self) -> bool {
        self.names_first
    }

    /// Returns whether the Admin API has an endpoint that follows the foreign key `field` to the referenced entity.
    pub fn has_path_to(&self, field: &str) -> bool {
        !self.pathless.contains(&field)
    }

    /// Returns the fields that hold a list of ids without being a foreign key, each with the name of the referenced
    /// entity type.
    pub fn soft_references(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.shape
            .fields
            .iter()
            .filter_map(|(name, field)| match &field.kind {
                Kind::Array(elements) => Some((*name, elements.soft_reference?)),
                _ => None,
            })
    }

    /// Returns the fields whose combination must be unique, if the entity has such a constraint.
    pub fn unique_together(&self) -> Option<&[&'static str]> {
        (self.cache_key.len() > 1).then_some(self.cache_key.as_slice())
    }

    /// Returns the optional field that extends the unique combination of cache key fields, in records in which it is
    /// set.
    pub fn key_extension(&self) -> Option<&'static str> {
        self.key_extension
    }

    /// Returns the fields whose combination must be unique for this record, including the key extension if the record
    /// sets it.
    pub fn unique_together_in(&self, record: &Record) -> Option<Vec<&'static str>> {
        let is_set = |field: &&str| record.get(*field).is_some_and(|value| !value.is_null());
        let extension = self.key_extension.filter(is_set);
        Some(self.unique_together()?.iter().copied().chain(extension).collect())
    }

    pub fn declared_risks(&self) -> &EntityRisks {
        &self.risks
    }

    /// Returns the part that the records play in admitting callers, or `None` if they play none.
    pub fn admission(&self) -> Option<Admission> {
        self.admission
    }

    pub fn has_ttl(&self) -> bool {
        self.ttl
    }

    /// Returns whether the records are configuration, so that declarative files, rollbacks and change guards cover
    /// them. Caller blocks and records [made at run time](Self::is_made_at_run_time) are not, and those operations
    /// touch them only when their parent is deleted.
    pub fn is_configuration(&self) -> bool {
        self.is_configuration
    }

    /// Returns whether the gateway creates the records while it serves requests, as opposed to an operator writing
    /// them.
    pub fn is_made_at_run_time(&self) -> bool {
        self.made_at_run_time
    }

    /// Kong: returns whether the entity's cache keys include the workspace.
    pub fn has_workspaces(&self) -> bool {
        self.workspaces
    }

    /// Returns whether the Admin API has a top-level endpoint for the whole collection.
    pub fn is_top_level(&self) -> bool {
        self.top_level
    }

    pub fn has_endpoints(&self) -> bool {
        self.endpoints
    }

    pub fn is_newest_first(&self) -> bool {
        self.newest_first
    }

    pub fn has_tags(&self) -> bool {
        self.shape.field("tags").is_some()
    }

    /// Returns a field of the base schema, ignoring subschemas.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.shape.field(name)
    }

    pub fn methods<T: Any>(&self) -> Option<&T> {
        self.methods.as_deref()?.downcast_ref()
    }

    pub fn field_names(&self) -> impl Iterator<Item = &'static str> {
        self.shape.fields().map(|(name, _)| name)
    }

    pub fn unique_fields(&self) -> impl Iterator<Item = &'static str> {
        self.shape
            .fields
            .iter()
            .filter(|(_, field)| field.unique)
            .map(|(name, _)| *name)
    }

    /// Returns the fields that get a generated value if the client does not send them.
    pub fn self_filled_fields(&self) -> impl Iterator<Item = (&'static str, Auto)> {
        self.shape
            .fields
            .iter()
            .filter_map(|(name, field)| Some((*name, field.auto?)))
    }

    /// Returns the fields in which null passes validation but is rejected when the record is stored.
    pub fn never_null_fields(&self) -> impl Iterator<Item = &'static str> {
        self.shape
            .fields
            .iter()
            .filter(|(_, field)| field.never_null)
            .map(|(name, _)| *name)
    }

    pub fn foreigns(&self) -> impl Iterator<Item = Foreign> {
        self.shape.fields.iter().filter_map(|(name, field)| {
            let Kind::Foreign(reference) = field.kind else {
                return None;
            };
            Some(Foreign {
                field: name,
                reference,
                on_delete: field.on_delete,
            })
        })
    }

    pub(crate) fn subschema_shape(&self, value: &str) -> Option<&Shape> {
        self.subschemas.as_ref()?.shapes.get(value)
    }

    pub(crate) fn shape(&self) -> &Shape {
        &self.shape
    }

    pub(crate) fn shape_mut(&mut self) -> &mut Shape {
        &mut self.shape
    }

    /// Returns the subschemas if a string field selects them, as for plugins. Returns nothing for routes, whose
    /// subschema is selected by a list.
    pub(crate) fn subschemas_by_name(&self) -> impl Iterator<Item = Subschema<'_>> {
        let subschemas = self.subschemas.as_ref().filter(|subschemas| {
            let key = self.shape.field(subschemas.key);
            key.is_some_and(|key| matches!(key.kind, Kind::String))
        });
        subschemas.into_iter().flat_map(|subschemas| {
            subschemas.shapes.iter().map(|(value, shape)| Subschema {
                key: subschemas.key,
                value,
                shape,
            })
        })
    }

    /// Returns the field that is computed from other fields when the record is stored, if there is one.
    pub fn derived(&self) -> Option<&'static str> {
        self.transform.as_ref().and_then(|transform| transform.derived)
    }

    /// Returns whether the entity has a secret that can be stored as a hash.
    pub fn hashes(&self) -> bool {
        self.transform
            .as_ref()
            .is_some_and(|transform| transform.hash.is_some())
    }

    /// Returns whether the record's secret is already a hash, which must not be hashed again.
    pub fn holds_hash(&self, record: &Record) -> bool {
        let hash = self.transform.as_ref().and_then(|transform| transform.hash);
        hash.is_some_and(|hash| (hash.is_in)(record))
    }

    /// If the secret in `record` matches the hash in `stored`, replaces the secret with that hash and returns true.
    pub(crate) fn keep_hash(&self, record: &mut Record, stored: &Record) -> bool {
        let hash = self.transform.as_ref().and_then(|transform| transform.hash);
        let keep = hash.and_then(|hash| hash.keep);
        keep.is_some_and(|keep| keep(record, stored))
    }

    pub(crate) fn transformation(&self) -> Option<&Transform> {
        self.transform.as_ref()
    }

    pub(crate) fn prepared(&self, record: &mut Record) -> Result<(), FieldErrors> {
        crate::former_tags::migrate(self.name(), record);
        self.prepare.map_or(Ok(()), |prepare| prepare(record))
    }

    /// Returns the schema that applies to this record. It is just the base schema if the record selects no known
    /// subschema.
    pub(crate) fn layers(&self, record: &Record) -> Layers<'_> {
        self.layers_after(record, record)
    }

    /// Returns the schema that applies to the result of merging `change` into `stored`.
    pub(crate) fn layers_after(&self, change: &Record, stored: &Record) -> Layers<'_> {
        let subschema = self.subschemas.as_ref().and_then(|subschemas| {
            subschemas.of(change.get(subschemas.key).or_else(|| stored.get(subschemas.key)))
        });
        Layers {
            base: &self.shape,
            subschema,
        }
    }

    /// Returns an error if the record selects no subschema or an unknown subschema. Kong: such a record is not
    /// validated any further.
    pub(crate) fn subschema_error(&self, record: &Record) -> Result<(), FieldErrors> {
        let Some(subschemas) = &self.subschemas else {
            return Ok(());
        };
        let value = record.get(subschemas.key).unwrap_or(&Value::Null);
        if subschemas.of(Some(value)).is_some() {
            return Ok(());
        }
        let text = match value {
            Value::Null => crate::validation_error::text::REQUIRED.to_owned(),
            Value::String(name) => (subschemas.unknown)(name),
            Value::Array(list) => (subschemas.unknown)(&list.first().map_or("nil".into(), crate::lua::text)),
            _ => return Ok(()), // a value of the wrong type is reported by the field's validation
        };
        Err(FieldErrors::of(subschemas.key, text))
    }
}

impl Subschemas {
    /// Returns the subschema that `value` names. If `value` is a list, its first known name is used.
    fn of(&self, value: Option<&Value>) -> Option<&Shape> {
        match value? {
            Value::String(name) => self.shapes.get(name),
            Value::Array(list) => list.iter().find_map(|name| self.shapes.get(name.as_str()?)),
            _ => None,
        }
    }
}
