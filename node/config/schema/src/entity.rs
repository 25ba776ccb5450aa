//! The schema of one entity. Storage keys, endpoints and validation are derived from it.
//!
//! An entity can have subschemas that are chosen by the value of one field: routes by their protocols,
//! plugins by their name.

use crate::{
    check::Check,
    descriptor::Descriptors,
    field::{Auto, Field, Kind, OnDelete, Shape, Shorthand},
    field_errors::FieldErrors,
    layers::Layers,
    record::Record,
    transform::Transform,
};
use serde_json::Value;
use std::{any::Any, collections::BTreeMap, sync::Arc};
use uuid::Uuid;

/// Normalizes a record before it is validated.
pub type Prepare = fn(&mut Record) -> Result<(), FieldErrors>;

/// A reference to another entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub field: &'static str,
    /// The referenced schema.
    pub reference: &'static str,
    /// What happens if the referenced record is deleted.
    pub on_delete: OnDelete,
}

/// A reference, seen from the referenced entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Child {
    /// The referring schema.
    pub entity: &'static str,
    pub field: &'static str,
    pub on_delete: OnDelete,
}

/// Records that refer to another one and are listed in it by name: the SNIs of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedChildren {
    /// Field with the list of names. It is not stored.
    pub field: &'static str,
    /// Schema of the names.
    pub entity: &'static str,
    /// Field of a name that refers to the record.
    pub foreign: &'static str,
    /// Field of a name that contains the name.
    pub key: &'static str,
    /// Error message for a name that does not exist.
    pub missing: &'static str,
}

/// Subschemas, chosen by the value of the field `key`.
#[derive(Clone, Debug)]
pub(crate) struct Subschemas {
    key: &'static str,
    unknown: fn(&str) -> String,
    shapes: BTreeMap<String, Shape>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subschema<'a> {
    pub(crate) key: &'static str,
    /// The value that selects it.
    pub(crate) value: &'a str,
    /// Fields and checks that override those of the entity.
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
    /// Extends the cache key of the records that have a value in it.
    key_extension: Option<&'static str>,
    /// The fields that the id is computed from; none if it is random.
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
    methods: Option<Arc<dyn Any + Send + Sync>>,
    pub(crate) descriptors: Descriptors,
}

/// Construction.
impl Entity {
    /// An entity with the path `/<name>`.
    pub(crate) fn table(name: &'static str, fields: Vec<(&'static str, Field)>) -> Self {
        Entity::of_shape(name, Shape::new(fields))
    }

    /// As the built-in ones, for an entity of a plugin. It needs a field `id`, made by [`crate::typedef::id`].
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
            methods: None,
            descriptors: Descriptors::default(),
        }
    }

    /// Sets another path.
    pub fn at(mut self, admin_path: &'static str) -> Self {
        self.admin_path = admin_path;
        self.nested_path = admin_path;
        self
    }

    /// Sets another path below its parents.
    pub fn nested_at(mut self, nested_path: &'static str) -> Self {
        self.nested_path = nested_path;
        self
    }

    /// A field that can replace the id in paths.
    pub fn found_by(mut self, field: &'static str) -> Self {
        self.endpoint_key = Some(field);
        self
    }

    /// A field that can replace the id in paths below a parent, where it is unique.
    pub(crate) fn found_below_by(mut self, field: &'static str) -> Self {
        self.nested_key = Some(field);
        self
    }

    /// Kong: cache key. Several fields must be unique together.
    pub fn cached_by(mut self, fields: Vec<&'static str>) -> Self {
        self.cache_key = fields;
        self
    }

    /// An unlisted field that joins those which are unique together. Records without a value in it keep the index rows,
    /// ids and cache keys that they had before the field existed.
    pub(crate) fn also_unique_by(mut self, field: &'static str) -> Self {
        self.key_extension = Some(field);
        self
    }

    /// Kong: a primary key other than `id`. The id is computed from these fields, so no two records have the same
    /// values in them.
    pub fn keyed_by(mut self, fields: Vec<&'static str>) -> Self {
        self.natural_key = fields;
        self
    }

    pub fn with_ttl(mut self) -> Self {
        self.ttl = true;
        self
    }

    /// The entity has endpoints below its parents only.
    pub(crate) fn nested_only(mut self) -> Self {
        self.top_level = false;
        self
    }

    /// The entity has no endpoints; only the gateway writes its records.
    pub fn without_endpoints(mut self) -> Self {
        self.top_level = false;
        self.endpoints = false;
        self
    }

    /// Lists below a parent begin with the newest record.
    pub(crate) fn newest_first(mut self) -> Self {
        self.newest_first = true;
        self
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

    /// Conflicts of single unique fields are reported before conflicts of fields that are unique together.
    pub(crate) fn names_first(mut self) -> Self {
        self.names_first = true;
        self
    }

    /// There is no endpoint that leads through this reference to the other record.
    pub(crate) fn pathless(mut self, field: &'static str) -> Self {
        self.pathless.push(field);
        self
    }

    /// The gateway creates the records while it serves requests; they are not configured.
    pub fn made_at_run_time(mut self) -> Self {
        self.made_at_run_time = true;
        self.apart_from_configuration()
    }

    /// See [`Entity::is_configuration`].
    pub(crate) fn apart_from_configuration(mut self) -> Self {
        self.is_configuration = false;
        self
    }

    /// Kong: its cache keys do not name the workspace.
    pub fn without_workspaces(mut self) -> Self {
        self.workspaces = false;
        self
    }

    /// Code of a plugin that belongs to exactly this version of the entity. Only its runtime knows the type.
    pub fn with_methods(mut self, methods: impl Any + Send + Sync) -> Self {
        self.methods = Some(Arc::new(methods));
        self
    }

    /// Declares subschemas by the value of `key`. `unknown` is the error message for other values.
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

/// Getters.
impl Entity {
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Path of the collection.
    pub fn admin_path(&self) -> &'static str {
        self.admin_path
    }

    /// Path below a parent.
    pub fn nested_path(&self) -> &'static str {
        self.nested_path
    }

    /// A field that can replace the id in paths.
    pub fn endpoint_key(&self) -> Option<&'static str> {
        self.endpoint_key
    }

    /// A field that can replace the id in paths below a parent.
    pub fn nested_key(&self) -> Option<&'static str> {
        self.nested_key.or(self.endpoint_key)
    }

    pub fn cache_key(&self) -> &[&'static str] {
        &self.cache_key
    }

    /// The fields that the id is computed from; none if it is random.
    pub fn natural_key(&self) -> &[&'static str] {
        &self.natural_key
    }

    /// The id of the record with these values in its [natural key](Self::natural_key). `None` if there is no such key,
    /// or a value is missing. Stored records have it, so it must never be computed in another way.
    pub fn id_of_key(&self, values: &Record) -> Option<Uuid> {
        let mut parts = vec![Value::from(self.name)];
        for name in &self.natural_key {
            let value = values.get(*name).filter(|value| !value.is_null())?;
            parts.push(value.get("id").unwrap_or(value).clone());
        }
        let text = Value::Array(parts).to_string();
        (!self.natural_key.is_empty()).then(|| Uuid::new_v5(&Uuid::NAMESPACE_OID, text.as_bytes()))
    }

    /// Whether the record is stored in another form than it is sent, by a [`crate::Conversion`].
    pub fn converts(&self, record: &Record) -> bool {
        let mut conversions = self.layers(record).conversions();
        conversions.any(|conversion| conversion.changes(record))
    }

    /// Whether only validators convert the record, so that they understand its stored form.
    pub fn only_validators_convert(&self, record: &Record) -> bool {
        let mut conversions = self.layers(record).conversions();
        conversions.all(|one| !one.validated.is_empty()) && self.converts(record)
    }

    /// Only the entity `plugins` has any.
    pub fn descriptors(&self) -> &Descriptors {
        &self.descriptors
    }

    /// Whether the record is an instance of a plugin in Lua.
    pub fn is_scripted(&self, record: &Record) -> bool {
        self.layers(record)
            .subschema
            .is_some_and(|shape| shape.is_scripted)
    }

    pub fn names(&self) -> Option<&NamedChildren> {
        self.names.as_ref()
    }

    /// Whether conflicts of single unique fields are reported before conflicts of fields that are unique
    /// together.
    pub fn has_names_first(&self) -> bool {
        self.names_first
    }

    /// Whether there is an endpoint that leads through `field` to the other record.
    pub fn has_path_to(&self, field: &str) -> bool {
        !self.pathless.contains(&field)
    }

    /// Lists of ids without a foreign key: field and schema.
    pub fn soft_references(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.shape
            .fields
            .iter()
            .filter_map(|(name, field)| match &field.kind {
                Kind::Array(elements) => Some((*name, elements.soft_reference?)),
                _ => None,
            })
    }

    /// Fields that are unique together, if there are several.
    pub fn unique_together(&self) -> Option<&[&'static str]> {
        (self.cache_key.len() > 1).then_some(self.cache_key.as_slice())
    }

    /// A field that is unique together with those of the cache key, in records that have a value in it.
    pub fn key_extension(&self) -> Option<&'static str> {
        self.key_extension
    }

    /// The fields of this record that are unique together, if there are several.
    pub fn unique_together_in(&self, record: &Record) -> Option<Vec<&'static str>> {
        let is_set = |field: &&str| record.get(*field).is_some_and(|value| !value.is_null());
        let extension = self.key_extension.filter(is_set);
        Some(self.unique_together()?.iter().copied().chain(extension).collect())
    }

    pub fn has_ttl(&self) -> bool {
        self.ttl
    }

    /// Whether files, rollbacks and guards cover the records. They leave alone the blocks of callers, and the records that
    /// are [made at run time](Self::is_made_at_run_time), unless the parent of such a record is deleted.
    pub fn is_configuration(&self) -> bool {
        self.is_configuration
    }

    /// Whether the gateway creates the records while it serves requests, so that no operator has written them.
    pub fn is_made_at_run_time(&self) -> bool {
        self.made_at_run_time
    }

    /// Kong: whether its cache keys name the workspace.
    pub fn has_workspaces(&self) -> bool {
        self.workspaces
    }

    /// Whether there is an endpoint for the whole collection.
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

    /// A field of the base schema.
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

    /// Fields that get a generated value if they are not sent.
    pub fn self_filled_fields(&self) -> impl Iterator<Item = (&'static str, Auto)> {
        self.shape
            .fields
            .iter()
            .filter_map(|(name, field)| Some((*name, field.auto?)))
    }

    /// Fields whose null is refused only when the record is stored.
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

    /// Subschemas that are selected by a string. (Those of routes are selected by a list.)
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

    /// A field that is computed from others when the record is stored.
    pub fn derived(&self) -> Option<&'static str> {
        self.transform.as_ref().and_then(|transform| transform.derived)
    }

    /// Whether a secret of the records can be stored as a hash.
    pub fn hashes(&self) -> bool {
        self.transform
            .as_ref()
            .is_some_and(|transform| transform.hash.is_some())
    }

    /// Whether the record contains a hash, which must not be hashed again.
    pub fn holds_hash(&self, record: &Record) -> bool {
        let hash = self.transform.as_ref().and_then(|transform| transform.hash);
        hash.is_some_and(|hash| (hash.is_in)(record))
    }

    /// If the secret matches the hash in the stored record, replaces it by that hash and returns true.
    pub(crate) fn keep_hash(&self, record: &mut Record, stored: &Record) -> bool {
        let hash = self.transform.as_ref().and_then(|transform| transform.hash);
        let keep = hash.and_then(|hash| hash.keep);
        keep.is_some_and(|keep| keep(record, stored))
    }

    pub(crate) fn transformation(&self) -> Option<&Transform> {
        self.transform.as_ref()
    }

    pub(crate) fn prepared(&self, record: &mut Record) -> Result<(), FieldErrors> {
        self.prepare.map_or(Ok(()), |prepare| prepare(record))
    }

    /// The schema for this record; the base schema if the record selects no known subschema.
    pub(crate) fn layers(&self, record: &Record) -> Layers<'_> {
        self.layers_after(record, record)
    }

    /// The schema for the result of merging `change` into `stored`.
    pub(crate) fn layers_after(&self, change: &Record, stored: &Record) -> Layers<'_> {
        let subschema = self.subschemas.as_ref().and_then(|subschemas| {
            subschemas.of(change.get(subschemas.key).or_else(|| stored.get(subschemas.key)))
        });
        Layers {
            base: &self.shape,
            subschema,
        }
    }

    /// Kong: a record that names no subschema, or one that does not exist, is not looked at any further.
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
            _ => return Ok(()), // the wrong type: reported by the validation of the field
        };
        Err(FieldErrors::of(subschemas.key, text))
    }
}

impl Subschemas {
    /// By name, or by the first known name of a list.
    fn of(&self, value: Option<&Value>) -> Option<&Shape> {
        match value? {
            Value::String(name) => self.shapes.get(name),
            Value::Array(list) => list.iter().find_map(|name| self.shapes.get(name.as_str()?)),
            _ => None,
        }
    }
}
