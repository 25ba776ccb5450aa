//! Loads a document: parses the text, removes the header, migrates old paths, splits it into items, resolves
//! references, validates the records and checks the constraints between them. A document is loaded completely
//! or not at all.

use crate::{
    constraints,
    deck::{self, DeckOptions, Dialect},
    diagnostic::Diagnostic,
    enterprise, environment,
    excerpt::{EXCERPT, Excerpt},
    header::{self, Header},
    item::{self, Collections, MadeIds, Unpacker},
    load_errors::{LoadError, LoadErrors},
    memberships, migrate,
    packed::PackedLists,
    packed_document::PackedDocument,
    partials::Partials,
    records::Records,
    reference::Index,
    selection::Selection,
    text::{self, Format, ReadError, positions},
    validate::{Validated, Validator},
    warnings::{Lint, ValidDocument},
    workspace::{self, WORKSPACE},
};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use troop_schema::{FieldErrors, Record, Registry, WriteContext};
use uuid::Uuid;

#[derive(Clone, Copy)]
pub struct Loader<'r> {
    registry: &'r Registry,
    dialect: Dialect,
    select_tags: &'r [String],
    outside: Outside<'r>,
    pub(crate) unknown: &'r [String],
    lint: Option<Lint<'r>>,
    is_partial: bool,
}

/// The entities outside a document that the document may refer to.
#[derive(Clone, Copy, Debug, Default)]
pub enum Outside<'r> {
    /// The document is the whole configuration, so it may not refer to anything outside itself.
    #[default]
    Nothing,
    /// The document may refer to the cluster's entities that remain after it is applied. With `keeps_others` all of
    /// them remain, and otherwise only those outside the document's tag selection.
    Cluster {
        records: &'r Records,
        keeps_others: bool,
    },
    /// The cluster's entities are not known. A document with select tags may then refer to any entity, and gets a
    /// warning about it.
    Unknown,
}

/// A valid document.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    pub(crate) records: Records,
    pub(crate) origins: RecordOrigins,
    pub(crate) transform: bool,
    pub(crate) selection: Selection,
    pub(crate) excerpt: Option<Excerpt>,
    /// Whether the document is applied without deleting the entities that it does not contain.
    pub(crate) keeps_others: bool,
    /// Whether the document takes over matching entities that exist outside its tag selection.
    pub(crate) adopts: bool,
    /// The [`troop_schema::customer_of`] each of the cluster's deleted consumers, by their ids.
    pub(crate) former_consumers: std::collections::BTreeMap<Uuid, Uuid>,
    /// The type and the name or id of each entity that the document refers to but does not contain.
    outside: Vec<(&'static str, String)>,
    warnings: Vec<Diagnostic>,
}

/// How each entity was written in the document, keyed by entity type and id.
pub(crate) type RecordOrigins = HashMap<(&'static str, Uuid), RecordOrigin>;

/// How an entity was written in the document.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RecordOrigin {
    /// The fields that the document did not give, and that got a generated value.
    pub(crate) auto_filled: Vec<&'static str>,
    /// The same for nested fields, by their paths.
    pub(crate) generated: Box<[String]>,
    /// Whether a plugin converts the entity before it is stored.
    pub(crate) is_converted: bool,
    /// Whether the record is a copy of the cluster's entity, and so has that entity's time of update.
    pub(crate) is_stored: bool,
    /// The entity's index in its parent's list, or `None` for a top-level entity.
    pub(crate) nested_at: Option<usize>,
}

impl Document {
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Returns each id and unique value that the document uses or refers to with a foreign key, with its entity type.
    pub fn names(&self, registry: &Registry) -> Vec<(&'static str, String)> {
        let mut names = self.outside.clone();
        for entity in registry.entities() {
            let first_of_compound = entity
                .unique_together()
                .and_then(|fields| fields.first().copied());
            for (id, keys) in self.records.keys_of(entity) {
                let values = entity
                    .unique_fields()
                    .chain(first_of_compound)
                    .filter_map(|field| keys.get(field)?.as_str());
                names.extend(
                    values
                        .map(str::to_owned)
                        .chain([id.to_string()])
                        .map(|name| (entity.name(), name)),
                );
            }
        }
        names
    }

    pub fn into_records(self) -> Records {
        self.records
    }

    /// Returns the entities of this type that were nested in another entity, in the order in which their parent lists
    /// them.
    pub fn nested(&self, entity: &str) -> impl Iterator<Item = Record> {
        let positions = self.origins.iter().filter(|((of, _), _)| *of == entity);
        let mut nested: Vec<_> = positions
            .filter_map(|((of, id), origin)| Some((origin.nested_at?, self.records.get(of, id)?)))
            .collect();
        nested.sort_by_key(|(at, _)| *at);
        nested.into_iter().map(|(_, record)| record)
    }

    /// Frees the data that only [`Document::matching_ids`] needs. Afterwards, [`Document::nested`] only works for
    /// children that their parent lists by name, such as SNIs.
    pub fn forget_origins(&mut self, registry: &Registry) {
        let names: Vec<_> = registry
            .entities()
            .filter_map(|entity| Some(entity.names()?.entity))
            .collect();
        self.origins.retain(|(entity, _), _| names.contains(entity));
        self.origins.shrink_to_fit();
    }

    /// Returns whether the document's secrets still have to be hashed, which [`Document::matching_ids`] does. In an
    /// export they are already hashed.
    pub fn transform(&self) -> bool {
        self.transform
    }

    /// Returns decK's select tags, which every entity of the document gets. If there are any, the document manages only
    /// entities with these tags (see [`Records::tagged`]).
    pub fn select_tags(&self) -> &[String] {
        &self.selection.select_tags
    }

    /// Returns the tags of the entities that the document leaves alone, because they are managed elsewhere.
    pub fn ignore_tags(&self) -> &[String] {
        &self.selection.ignore_tags
    }

    /// Returns whether the document is an [`Excerpt`], whose changes delete only what it owns.
    pub fn is_excerpt(&self) -> bool {
        self.excerpt.is_some()
    }

    pub fn warnings(&self) -> &[Diagnostic] {
        &self.warnings
    }
}

impl<'r> Loader<'r> {
    /// Creates a loader for Kong's dialect.
    pub fn new(registry: &'r Registry) -> Self {
        Loader {
            registry,
            dialect: Dialect::Kong,
            select_tags: &[],
            outside: Outside::Nothing,
            unknown: &[],
            lint: None,
            is_partial: false,
        }
    }

    pub fn dialect(mut self, dialect: Dialect) -> Self {
        self.dialect = dialect;
        self
    }

    /// Adds select tags to those that the document declares.
    pub fn select_tags(mut self, tags: &'r [String]) -> Self {
        self.select_tags = tags;
        self
    }

    pub fn outside(mut self, outside: Outside<'r>) -> Self {
        self.outside = outside;
        self
    }

    /// Sets the names of unset environment variables, which appear in the files in place of their values.
    pub fn unknown(mut self, names: &'r [String]) -> Self {
        self.unknown = names;
        self
    }

    /// Sets whether the entities in [`Outside::Cluster`] are only a part of the cluster's entities. With
    /// [`Outside::Unknown`], it lets any document refer to entities outside it.
    pub fn partial(mut self, is_partial: bool) -> Self {
        self.is_partial = is_partial;
        self
    }

    /// Sets the lint function that checks the configuration. Without it, the only warnings are about how the document
    /// is written.
    pub fn lint(mut self, lint: Lint<'r>) -> Self {
        self.lint = Some(lint);
        self
    }

    /// Parses `text` and loads it as a document.
    ///
    /// # Errors
    /// Returns the syntax error, or all validation errors of the document with their line numbers.
    pub fn load_text(
        &self,
        text: &str,
        format: Format,
        context: &mut WriteContext<'_>,
    ) -> Result<Document, LoadError> {
        let reading = text::read(text, format)?;
        if self.dialect == Dialect::Detected && self.dialect.of(&reading.value) == Dialect::Deck {
            refuse_placeholders(text)?;
        }
        let mut loaded = self.load(reading.value, reading.lists, reading.warnings, context);
        match &mut loaded {
            Ok(document) => positions::add_positions(&mut document.warnings, text),
            Err(LoadError::Invalid(load_errors)) => {
                positions::add_positions(&mut load_errors.diagnostics, text)
            }
            Err(LoadError::Unreadable(_)) => {}
        }
        loaded
    }

    /// Loads a document that is already parsed.
    ///
    /// # Errors
    /// Returns all validation errors of the document.
    pub fn load_value(&self, value: Value, context: &mut WriteContext<'_>) -> Result<Document, LoadError> {
        self.load(value, PackedLists::new(), Vec::new(), context)
    }

    /// Loads a document whose collections are kept as JSON text. This uses little memory if the loader has Kong's
    /// dialect. Errors have no line numbers.
    ///
    /// # Errors
    /// Returns all validation errors of the document.
    pub fn load_packed(
        &self,
        mut document: PackedDocument,
        context: &mut WriteContext<'_>,
    ) -> Result<Document, LoadError> {
        let is_kong = self.dialect == Dialect::Kong;
        document.unpack_others(|name| is_kong && self.registry.entity(name).is_some())?;
        memberships::unpack_if_listed(&mut document);
        self.load(
            Value::Object(document.members),
            document.lists,
            Vec::new(),
            context,
        )
    }

    fn load(
        &self,
        value: Value,
        mut lists: PackedLists,
        mut warnings: Vec<Diagnostic>,
        context: &mut WriteContext<'_>,
    ) -> Result<Document, LoadError> {
        let dialect = self.dialect.of(&value);
        let mut document = as_record(value)?;
        let mut errors = FieldErrors::new();
        let mut header = header::take(&mut document, dialect, &mut errors);
        if !header.is_current {
            migrate::old_paths(&mut document);
            migrate::old_packed_paths(&mut lists);
            if dialect == Dialect::Deck {
                migrate::old_plugins(&mut document);
            }
        }
        let mut deck_options = match dialect {
            Dialect::Kong | Dialect::Detected => DeckOptions::default(),
            Dialect::Deck => deck::take(&mut document, &mut errors, &mut warnings),
        };
        deck_options.select(self.select_tags);
        // A node that loads a file replaces the whole configuration, so it would delete the entities that `ignore_tags`
        // should protect.
        if self.dialect == Dialect::Detected && !deck_options.selection.ignore_tags.is_empty() {
            let text = "only `troop config` leaves these entities alone; apply the file with it";
            errors.set(deck::INFO, FieldErrors::of(deck::IGNORE_TAGS, text));
        }
        if self.dialect == Dialect::Detected && deck_options.excerpt.is_some() {
            let text = "this file is a part of a configuration; apply it with `troop config apply`";
            errors.set(deck::INFO, FieldErrors::of(EXCERPT, text));
        }
        header.transform &= !deck_options.keeps_hashes;
        enterprise::drop_unused(self.registry, &mut document, &mut warnings);
        memberships::list_in_consumers(&mut document);
        // If a plugin defines an entity called `partials`, the collection belongs to that plugin.
        let partials = match self.registry.entity("partials") {
            None => Partials::take(&mut document, &mut errors),
            Some(_) => Partials::default(),
        };
        let document = PackedDocument {
            members: document,
            lists,
        };
        let collections = item::collections(self.registry, document, &mut errors);
        let mut items = Items {
            collections,
            dialect,
            deck_options: &deck_options,
            partials,
            made_ids: MadeIds::default(),
        };
        let index = self
            .needs_index(&items)
            .then(|| self.index(&mut items, context, &mut errors, &mut warnings));
        let mut load_errors = LoadErrors::default();
        load_errors.add_document(errors);
        // Whichever pass comes first reports the warnings about the items.
        let mut repeated = Vec::new();
        let of_items = if index.is_some() {
            &mut repeated
        } else {
            &mut warnings
        };
        let validated = self.validated(
            items,
            &index.unwrap_or_default(),
            header.transform,
            context,
            (&mut load_errors, of_items),
        );
        let in_document = validated.iter().map(|one| (one.entity.name(), &one.record));
        if let (Some(tag), Outside::Cluster { records, .. }) = (&deck_options.workspace_tag, self.outside)
            && let Some(error) = workspace::conflict(tag, in_document, records)
        {
            load_errors.add_document(FieldErrors::of(WORKSPACE, error));
        }
        if !load_errors.is_empty() {
            load_errors.add_hints(self.registry);
            return Err(LoadError::Invalid(load_errors));
        }
        let valid = self.valid_document(&validated, &deck_options);
        let keeps_others = valid.keeps_others;
        valid.warn(self.lint, header.transform, &mut warnings);
        Ok(Document {
            keeps_others,
            ..finished(validated, header, deck_options, warnings)
        })
    }

    /// Combines the validated entities with what is known of the entities outside the document.
    fn valid_document<'a>(
        &'a self,
        validated: &'a [Validated<'r>],
        deck_options: &'a DeckOptions,
    ) -> ValidDocument<'a> {
        let (cluster, keeps_others, is_whole) = match self.outside {
            Outside::Nothing => (None, false, true),
            Outside::Cluster {
                records,
                keeps_others,
            } => (
                Some(records),
                keeps_others || deck_options.excerpt.is_some(),
                !self.is_partial,
            ),
            Outside::Unknown => (None, false, deck_options.selection.is_everything()),
        };
        ValidDocument {
            registry: self.registry,
            is_whole: is_whole && self.unknown.is_empty(),
            validated,
            cluster,
            keeps_others,
            selection: &deck_options.selection,
        }
    }

    /// Returns whether a first pass is needed. In many documents, nesting is the only way in which entities refer to each other.
    fn needs_index(&self, items: &Items<'r, '_>) -> bool {
        let foreigns = self.registry.entities().flat_map(|entity| entity.foreigns());
        let fields = BTreeSet::from_iter(foreigns.map(|foreign| foreign.field).chain([memberships::GROUPS]));
        let is_used = |field: &str| {
            items.deck_options.has_default_for(field)
                || items
                    .collections
                    .iter()
                    .any(|(_, list)| list.may_have_member(field))
        };
        !items.partials.is_empty() || fields.into_iter().any(is_used)
    }

    /// Makes a first pass over all items to index their names and ids, and to report errors in the document's
    /// structure.
    fn index(
        &self,
        items: &mut Items<'r, '_>,
        context: &mut WriteContext<'_>,
        errors: &mut FieldErrors,
        warnings: &mut Vec<Diagnostic>,
    ) -> Index {
        let (mut index, mut partials) = (Index::default(), items.partials.clone());
        let mut unpacker = Unpacker {
            registry: self.registry,
            dialect: items.dialect,
            deck_options: items.deck_options,
            partials: &mut partials,
            made_ids: &mut items.made_ids,
            unknown: self.unknown,
            warnings: &mut *warnings,
        };
        for (entity, list) in &items.collections {
            for (at, element) in list.iter().enumerate() {
                index.add(&unpacker.at_top(entity, at, element, context));
            }
        }
        partials.finish(errors, warnings);
        if let Outside::Cluster {
            records,
            keeps_others,
        } = self.outside
            && let keeps_others = (keeps_others || items.deck_options.excerpt.is_some())
            && (keeps_others || !items.deck_options.selection.is_everything())
        {
            let selection = &items.deck_options.selection;
            let of_others = records.of_ignored_parents(self.registry, selection);
            let stays = |entity, id, record: &Record| {
                keeps_others || !selection.contains(record) || of_others.contains(&(entity, id))
            };
            index.add_existing(self.registry, records, stays);
        }
        index
    }

    fn validated(
        &self,
        mut items: Items<'r, '_>,
        index: &Index,
        transform: bool,
        context: &mut WriteContext<'_>,
        (load_errors, warnings): (&mut LoadErrors, &mut Vec<Diagnostic>),
    ) -> Vec<Validated<'r>> {
        items.made_ids.rewind();
        let mut unpacker = Unpacker {
            registry: self.registry,
            dialect: items.dialect,
            deck_options: items.deck_options,
            partials: &mut items.partials,
            made_ids: &mut items.made_ids,
            unknown: self.unknown,
            warnings,
        };
        let validator = Validator {
            registry: self.registry,
            index,
            cluster: match self.outside {
                Outside::Cluster { records, .. } => Some(records),
                Outside::Nothing | Outside::Unknown => None,
            },
            transform,
            context,
            load_errors: &mut *load_errors,
            validated: Vec::new(),
            invalid: 0,
        };
        let validated = validator.document(items.collections, &mut unpacker);
        let selection = &items.deck_options.selection;
        if load_errors.is_empty() {
            constraints::duplicates(&validated, load_errors);
        }
        let may_dangle =
            matches!(self.outside, Outside::Unknown) && (self.is_partial || !selection.is_everything());
        if load_errors.is_empty() && !may_dangle {
            constraints::dangling(&validated, load_errors);
        }
        validated
    }
}

/// The input from which a document's items are unpacked. They are unpacked once for the index and again for validation, so
/// that they need not be kept in memory at more than a KiB each.
struct Items<'r, 'd> {
    collections: Collections<'r>,
    dialect: Dialect,
    deck_options: &'d DeckOptions,
    partials: Partials,
    made_ids: MadeIds,
}

/// Rejects a text that contains environment placeholders, which decK would have replaced. Taken literally, `${{ env
/// "DECK_KEY" }}` would become a key that everybody knows.
fn refuse_placeholders(text: &str) -> Result<(), ReadError> {
    let text = troop_text::with_line_feeds(text);
    let Some(position) = environment::first_placeholder(&text) else {
        return Ok(());
    };
    let reason = "only `troop config` replaces ${{ … }}; apply the file with it, or write a vault reference";
    Err(ReadError::Syntax {
        position,
        reason: reason.to_owned(),
    })
}

/// Converts a parsed document into an object. Kong: an empty list is accepted as an empty object.
pub(crate) fn as_record(value: Value) -> Result<Record, ReadError> {
    let mut value = value;
    troop_schema::tidy(&mut value);
    match value {
        Value::Object(record) => Ok(record),
        Value::Array(list) if list.is_empty() => Ok(Record::new()),
        _ => Err(ReadError::NotAnObject),
    }
}

fn finished(
    validated: Vec<Validated<'_>>,
    header: Header,
    deck_options: DeckOptions,
    warnings: Vec<Diagnostic>,
) -> Document {
    let mut records = Records::new();
    let mut origins = RecordOrigins::with_capacity(validated.len());
    let mut outside = Vec::new();
    for one in validated {
        outside.extend(
            one.dangling
                .into_iter()
                .map(|dangling| (dangling.reference, dangling.key)),
        );
        records.put_packed(one.entity.name(), one.id, one.record);
        let origin = RecordOrigin {
            auto_filled: one.auto_filled,
            generated: one.generated,
            is_converted: one.is_converted,
            is_stored: one.is_stored,
            nested_at: one.path.nested_at(),
        };
        origins.insert((one.entity.name(), one.id), origin);
    }
    Document {
        records,
        origins,
        transform: header.transform,
        selection: deck_options.selection,
        excerpt: deck_options.excerpt,
        keeps_others: false,
        adopts: false,
        former_consumers: Default::default(),
        outside,
        warnings,
    }
}
