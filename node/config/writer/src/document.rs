//! Applies a declarative configuration to the cluster atomically, at one revision. The document is diffed against the
//! stored state on a blocking thread, because it may have a hundred thousand entities. If an entity changes in the
//! meantime, the diff is repeated. The fingerprint of the last applied document is stored, and stays valid until an
//! entity changes ([`loaded_fingerprint`]).

use crate::{
    access_check::AccessCheck,
    author::Author,
    config_store::ConfigStore,
    error::{ChangeError, check_whole, no_change},
    guards::{GuardRequest, PendingChange, StoredGuard},
    managed::has_controller,
    plan::{Plan, changes_entity},
    reads::Reads,
    roles::{ADMIN, Role, VisibleView, is_sent_back_unchanged},
    write_order::sort_index_rows,
    writer::Writer,
};
use std::{sync::Arc, time::Duration};
use troop_api_types::changes::{Selection, deletes_nearly_all};
use troop_catalog::{BulkWrite, Catalog, CatalogError, CurrentCatalog};
use troop_declarative::{
    Change, ChangeStep, Dialect, Document, Format, LoadError, Loader, PackedDocument, Records, each_change,
};
use troop_runtime::blocking;
use troop_schema::{Entity, Registry, WriteContext, managed::is_managed};
use troop_stdx::{LargeChange, clock::now_ms};
use troop_store::{Key, Op, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

/// The maximum number of attempts to apply a document when concurrent writes conflict with it.
const ATTEMPTS_MAX: u32 = 16;

/// The size from which a document is treated as a large change. Applying a document takes up to 80 times its size in
/// memory.
const LARGE_BYTES: usize = 128 << 10;

/// The UUID namespace for document fingerprints. The value is arbitrary, but must never change.
const FINGERPRINTS: Uuid = Uuid::from_u128(0x7a1d_2f4e_91c3_4b0a_8e55_60c2_d4b7_13f9);

#[derive(Debug)]
pub enum Source {
    Text(String),
    /// The declarative configuration named in a node's settings, which may be in decK's format.
    Settings(String),
    /// JSON that has already been parsed once, so the loader skips the text cleanup that it applies to raw input.
    Values(String),
}

impl Source {
    /// Returns a hash of the document's text as 32 hexadecimal digits.
    pub fn fingerprint(&self) -> String {
        Uuid::new_v5(&FINGERPRINTS, self.text().as_bytes())
            .simple()
            .to_string()
    }

    fn text(&self) -> &str {
        let (Source::Text(text) | Source::Settings(text) | Source::Values(text)) = self;
        text
    }

    fn load(&self, registry: &Registry, context: &mut WriteContext<'_>) -> Result<Document, LoadError> {
        let loader = Loader::new(registry);
        match self {
            Source::Text(text) => loader.load_packed(PackedDocument::from_text(text)?, context),
            Source::Settings(text) => {
                loader
                    .dialect(Dialect::Detected)
                    .load_text(text, Format::Either, context)
            }
            Source::Values(json) => loader.load_packed(PackedDocument::from_json(json)?, context),
        }
    }
}

/// Applies the declarative configuration file named in a node's settings. It writes with full permissions and always
/// uses the current schemas.
pub struct DocumentWriter {
    pub store: Arc<ConfigStore>,
    pub catalog: CurrentCatalog,
    /// How long to wait for the leader to confirm that this node's state is current.
    pub read_timeout: Duration,
    /// The author name that the history records for the change.
    pub actor: &'static str,
    /// If set, a document is applied only to an empty cluster, which has no entities and has never had a document
    /// applied.
    pub only_first: bool,
    /// If set, documents are applied as staged rollouts, and this is the duration of each stage.
    pub rollout: Option<Duration>,
}

#[derive(Debug)]
pub enum DocumentResult {
    Invalid(LoadError),
    Changed(Revision),
    /// A rollout of the document has started, and is identified by this revision.
    RollsOut(Revision),
    Unchanged,
    /// The document was not applied because `only_first` is set and a configuration exists. `same_text` is true if that
    /// configuration was loaded from this same document, although it may have been changed since.
    NotFirst {
        same_text: bool,
    },
}

impl DocumentWriter {
    /// Returns a hash of `text` as 32 hexadecimal digits.
    pub fn fingerprint(text: &str) -> String {
        Source::Text(text.to_owned()).fingerprint()
    }

    /// Returns the result that applying `text` would have, if this node's local state is enough to determine it. No
    /// quorum is needed.
    ///
    /// # Errors
    /// Fails if the storage cannot be read.
    pub fn known(&self, text: &str) -> Result<Option<DocumentResult>, ChangeError> {
        let fingerprint = Self::fingerprint(text);
        if self.only_first {
            let not_first = read(&*self.store, |view| {
                not_first(&self.catalog.load(), view, &fingerprint)
            })?;
            return Ok(not_first.map(|same_text| DocumentResult::NotFirst { same_text }));
        }
        let is_loaded = loaded_fingerprint(&*self.store)? == Some(fingerprint);
        Ok(is_loaded.then_some(DocumentResult::Unchanged))
    }

    /// Returns whether this node has a configuration, even an outdated one.
    ///
    /// # Errors
    /// Fails if the storage cannot be read.
    pub fn has_configuration(&self) -> Result<bool, ChangeError> {
        let configured = read(&*self.store, |view| self.catalog.load().configured_at(view))?;
        Ok(configured.is_some())
    }

    /// Applies the declarative configuration `text` to the cluster.
    ///
    /// # Errors
    /// After an error nothing was changed, unless the error is [`ChangeError::Unknown`].
    pub async fn apply(&self, text: String) -> Result<DocumentResult, ChangeError> {
        self.apply_checked(text, None).await
    }

    /// Like [`DocumentWriter::apply`]. With `check`, nobody has consented to the document.
    ///
    /// # Errors
    /// Fails with [`ChangeError::Conflict`] if the document does not pass `check`, or deletes nearly everything.
    pub async fn apply_checked(
        &self,
        text: String,
        check: Option<Arc<dyn AccessCheck>>,
    ) -> Result<DocumentResult, ChangeError> {
        let writer = Writer::with_all_rights(&self.store, self.catalog.load());
        let author = Author {
            guard: self.rollout.map(|stage| GuardRequest {
                role: ADMIN.to_owned(),
                ..GuardRequest::of_rollout(stage, None)
            }),
            ..Author::new(self.actor, self.rollout.map(|_| rollout_comment(&text)))
        };
        let mut attempts = DocumentAttempts::new(writer, Source::Settings(text), author, self.read_timeout);
        attempts.only_first = self.only_first;
        attempts.check = check;
        loop {
            let planned = match attempts.next().await? {
                Comparison::Refused(error) => return Ok(DocumentResult::Invalid(error)),
                Comparison::NotFirst { same_text } => return Ok(DocumentResult::NotFirst { same_text }),
                Comparison::Planned(planned) if planned.plan.is_empty() => {
                    return Ok(DocumentResult::Unchanged);
                }
                Comparison::Planned(planned) => planned,
            };
            match planned.plan.commit().await? {
                None => {}
                Some(_) if !planned.is_change => return Ok(DocumentResult::Unchanged),
                Some(revision) if self.rollout.is_some() => return Ok(DocumentResult::RollsOut(revision)),
                Some(revision) => return Ok(DocumentResult::Changed(revision)),
            }
        }
    }

    /// Returns the most recent rollout that any node started from its configuration file, provided that the file's
    /// content was `text`.
    ///
    /// # Errors
    /// Fails if the storage cannot be read.
    pub fn last_rollout_of(&self, text: &str) -> Result<Option<StoredGuard>, ChangeError> {
        let all = read(&*self.store, |view| {
            Ok::<_, ViewError>([StoredGuard::pending(view)?, StoredGuard::ended(view)?].concat())
        })?;
        let of_files = all.into_iter().filter(|guard| guard.row.actor == self.actor);
        let newest = of_files.max_by_key(|guard| guard.revision);
        Ok(newest.filter(|guard| guard.row.comment == Some(rollout_comment(text))))
    }
}

/// Returns the history comment for the rollout of a configuration file. Other nodes with the same file recognize the
/// rollout by this comment.
fn rollout_comment(text: &str) -> String {
    format!("file {}", DocumentWriter::fingerprint(text))
}

pub enum Comparison {
    Refused(LoadError),
    /// The document was not planned because `only_first` is set and a configuration exists. `same_text` is true if that
    /// configuration was loaded from this same document, although it may have been changed since.
    NotFirst {
        same_text: bool,
    },
    Planned(PlannedDocument),
}

pub struct PlannedDocument {
    pub document: Document,
    /// The writes that apply the document. The plan is empty if the stored entities and the stored fingerprint already
    /// match the document.
    pub plan: Plan,
    /// Whether applying the document changes at least one entity.
    pub is_change: bool,
    /// The entity changes that the document makes. The list is filled only for a dry run.
    pub changes: Vec<Change>,
    /// The revision that the document was compared with.
    pub since: Revision,
    /// The pending rollouts that this document replaces. They would overwrite the document if they were committed
    /// later.
    replaced: Vec<StoredGuard>,
    /// The writes and deletions of entities, if they were asked for.
    entity_ops: Vec<Op>,
    /// The number of deleted entities, apart from tokens and sessions.
    deleted: usize,
}

impl PlannedDocument {
    /// Fails if the document needs consent. Its plan conflicts with every later write, so the result holds for the commit.
    async fn refuse_without_consent(&self, check: &dyn AccessCheck) -> Result<(), ChangeError> {
        let (deleted, entities) = (self.deleted, self.document.records().len());
        if deletes_nearly_all(deleted, entities) {
            return Err(ChangeError::Conflict(format!(
                "the change deletes {deleted} entities, and the file has only {entities}"
            )));
        }
        check.check(&self.entity_ops).await
    }
}

/// Plans a declarative configuration, and plans it again each time its commit conflicts with a concurrent write. The
/// document replaces all entities that the writer's role covers.
pub struct DocumentAttempts {
    writer: Writer,
    source: Arc<Source>,
    author: Author,
    read_timeout: Duration,
    only_first: bool,
    check: Option<Arc<dyn AccessCheck>>,
    made: u32,
    _large: Option<LargeChange>,
}

impl DocumentAttempts {
    pub fn new(writer: Writer, source: Source, author: Author, read_timeout: Duration) -> Self {
        DocumentAttempts {
            _large: (source.text().len() >= LARGE_BYTES).then(LargeChange::begin),
            writer,
            source: Arc::new(source),
            author,
            read_timeout,
            only_first: false,
            check: None,
            made: 0,
        }
    }

    /// Diffs the document against the current state and plans the writes. Pending rollouts that the document replaces
    /// are aborted first, but only after the document has passed a dry run.
    pub async fn next(&mut self) -> Result<Comparison, ChangeError> {
        while self.made < ATTEMPTS_MAX {
            self.made += 1;
            let writer = self.writer.clone();
            writer
                .store
                .linearize(self.read_timeout)
                .await
                .map_err(no_change)?;
            let (source, author, only_first) =
                (Arc::clone(&self.source), self.author.clone(), self.only_first);
            let keeps_ops = self.check.is_some();
            let comparing =
                blocking::spawn(move || load_and_compare(&writer, &source, author, only_first, keeps_ops));
            let comparison = joined(comparing.await)?;
            if let (Comparison::Planned(planned), Some(check)) = (&comparison, &self.check) {
                planned.refuse_without_consent(&**check).await?;
            }
            let planned = match comparison {
                Comparison::Planned(planned) if !planned.replaced.is_empty() && !self.author.is_dry_run => {
                    planned
                }
                comparison => return Ok(comparison),
            };
            planned.plan.commit().await?;
            // One of these rollouts may have been committed just before its abort, so the loop diffs the document
            // again.
            for guard in &planned.replaced {
                let action = "applied a document that replaces it";
                self.writer.withdraw(guard, &self.author.actor, action).await?;
            }
        }
        Err(ChangeError::Contended {
            attempts: ATTEMPTS_MAX,
        })
    }
}

fn load_and_compare(
    writer: &Writer,
    source: &Source,
    author: Author,
    only_first: bool,
    keeps_ops: bool,
) -> Result<Comparison, ChangeError> {
    let (store, catalog) = (&*writer.store, &*writer.catalog);
    let mut random = rand::random::<[u8; 16]>;
    let mut context = WriteContext::new(now_ms(), &mut random);
    read(store, |view| catalog.check_code(view))?;
    let document = match source.load(catalog.registry(), &mut context) {
        Ok(document) => document,
        Err(error) => return Ok(Comparison::Refused(error)),
    };
    read(store, |view| {
        let fingerprint = source.fingerprint();
        if only_first && let Some(same_text) = not_first(catalog, view, &fingerprint)? {
            return Ok(Comparison::NotFirst { same_text });
        }
        compare(
            writer,
            view,
            (document, &fingerprint),
            author,
            keeps_ops,
            &mut context,
        )
        .map(Comparison::Planned)
    })
}

/// Returns the pending rollouts that would overwrite this document if they were committed later.
fn replaced_rollouts(
    writer: &Writer,
    view: &dyn ReadView,
    fingerprint: &str,
    author: &Author,
) -> Result<Vec<StoredGuard>, ViewError> {
    let mut replaced = Vec::new();
    for guard in StoredGuard::rollouts(view)? {
        let change = PendingChange::read(view, &guard)?;
        let stores_same_fingerprint = |op: &Op| matches!(op, Op::Put { key, value } if *key == fingerprint_key() && *value == fingerprint);
        // If this same document is already being rolled out, a repeated request does not restart that rollout.
        let is_repeated =
            author.rolls_out() && !guard.waits() && change.ops().iter().any(stores_same_fingerprint);
        if !is_repeated && writer.replaces(view, &change)? {
            replaced.push(guard);
        }
    }
    Ok(replaced)
}

/// Returns `None` if the cluster has no configuration yet. Otherwise returns whether the last applied document had this
/// fingerprint.
fn not_first(catalog: &Catalog, view: &dyn ReadView, fingerprint: &str) -> Result<Option<bool>, ChangeError> {
    let stored = stored_fingerprint(view)?;
    let is_first = stored.is_none() && catalog.configured_at(view)?.is_none();
    Ok((!is_first).then(|| stored.as_deref() == Some(fingerprint)))
}

/// Unwraps the result of a spawned task, and resumes the task's panic if it panicked.
pub fn joined<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    match joined {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn compare(
    writer: &Writer,
    view: &dyn ReadView,
    (document, fingerprint): (Document, &str),
    mut author: Author,
    keeps_ops: bool,
    context: &mut WriteContext<'_>,
) -> Result<PlannedDocument, ChangeError> {
    let Writer { catalog, role, .. } = writer;
    let (document, current) = matched(catalog, view, role, document, context)?;
    let reads = Reads::of_file(role, Selection::default());
    let mut bulk_write = BulkWrite::new(now_ms());
    if reads.has_guards() {
        bulk_write = bulk_write.guarded();
    }
    let (mut is_change, mut changes) = (false, Vec::new());
    let mut deleted = 0;
    for change in each_change(catalog.registry(), &current, document.records()) {
        if is_real_change(catalog, role, &change) {
            is_change = true;
            let entity = catalog.registry().entity(change.entity);
            let is_configuration = entity.is_some_and(Entity::is_configuration);
            deleted += usize::from(is_configuration && matches!(change.step, ChangeStep::Delete { .. }));
            changes.extend(author.is_dry_run.then(|| change.clone()));
            add(&mut bulk_write, catalog, view, change)?;
        }
    }
    check_whole(&mut bulk_write, catalog, view)?;
    let mut ops = bulk_write.take_ops();
    sort_index_rows(&mut ops);
    let entity_ops = ops
        .iter()
        .filter(|op| keeps_ops && changes_entity(op))
        .cloned()
        .collect();
    // Store the fingerprint only if the document replaces the whole configuration, because the fingerprint stands for
    // all entities.
    if reads == Reads::Everything && (is_change || stored_fingerprint(view)?.as_deref() != Some(fingerprint))
    {
        ops.push(Op::Put {
            key: fingerprint_key(),
            value: fingerprint.to_owned().into(),
        });
    }
    let replaced = replaced_rollouts(writer, view, fingerprint, &author)?;
    author.is_dry_run |= !replaced.is_empty();
    let mut plan = writer.plan(author, view.revision(), reads);
    plan.replace_rollouts(replaced.iter().map(|guard| guard.revision).collect());
    plan.rely_on(bulk_write.take_conditions());
    plan.add_valid(view, ops)?;
    Ok(PlannedDocument {
        document,
        plan,
        is_change,
        changes,
        since: view.revision(),
        replaced,
        entity_ops,
        deleted,
    })
}

/// Matches the document's entities to the stored entities to give them their ids. Also returns all stored entities that
/// the document replaces.
fn matched(
    catalog: &Catalog,
    view: &dyn ReadView,
    role: &Role,
    document: Document,
    context: &mut WriteContext<'_>,
) -> Result<(Document, Records), ChangeError> {
    let (registry, now_ms) = (catalog.registry(), now_ms());
    let current = match role.limits().filter(|rights| !rights.all) {
        None => records(catalog, view, now_ms)?,
        Some(rights) => {
            let visible = VisibleView::with_secrets(view, registry, rights);
            records(catalog, &visible, now_ms)?
        }
    };
    let former_consumers = {
        let identities = std::cell::LazyCell::new(|| document.consumer_identities());
        troop_catalog::former_consumers::matching(view, |id, customer| {
            identities.contains(&id) || identities.contains(&customer)
        })?
    };
    let document = document.after_consumers(former_consumers);
    let mut document = document.matching_ids(registry, &current, context);
    document.forget_origins(registry);
    Ok((document, current))
}

/// Returns whether `change` is a real change. A role that cannot see secrets sends them back masked, and a masked value
/// changes nothing.
fn is_real_change(catalog: &Catalog, role: &Role, change: &Change) -> bool {
    role.limits().is_none_or(|rights| rights.secrets) || !is_sent_back_unchanged(catalog, change)
}

fn add(
    bulk_write: &mut BulkWrite,
    catalog: &Catalog,
    view: &dyn ReadView,
    Change { entity, id, step }: Change,
) -> Result<(), CatalogError> {
    match step {
        ChangeStep::Delete { before } => bulk_write.delete_listed(catalog, view, entity, id, &before),
        step => bulk_write.add(catalog, view, entity, id, step.into_after()),
    }
}

/// Returns all entities in `view`, except those that the Kubernetes controller manages.
pub fn records(catalog: &Catalog, view: &dyn ReadView, now_ms: u64) -> Result<Records, ChangeError> {
    let (mut records, has_controller) = (Records::new(), has_controller(view)?);
    for entity in catalog.registry().entities() {
        let name = entity.name();
        catalog.each_with_expiry(view, name, now_ms, &mut |id, record| {
            if has_controller && is_managed(name, &record) {
                return Ok(());
            }
            let no_id = |_| CatalogError::NotFound(id);
            records.insert(entity, record).map_err(no_id)
        })?;
    }
    Ok(records)
}

fn fingerprint_key() -> Key {
    Key::system("document", b"fingerprint")
}

/// Returns the fingerprint of the last applied document, even if entities have changed since.
pub fn stored_fingerprint(view: &dyn ReadView) -> Result<Option<String>, ViewError> {
    let row = view.get(&fingerprint_key())?;
    Ok(row.map(|row| String::from_utf8_lossy(&row.value).into_owned()))
}

/// Returns the fingerprint of the last applied document, or `None` if any entity has changed since.
pub fn loaded_fingerprint(store: &dyn Store) -> Result<Option<String>, ViewError> {
    let marked = read(store, |view| view.get(&fingerprint_key()))?;
    let Some(row) = marked else { return Ok(None) };
    let is_valid = store.unchanged_since(row.modified)?;
    Ok(is_valid.then(|| String::from_utf8_lossy(&row.value).into_owned()))
}
