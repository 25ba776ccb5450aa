//! Applies a declarative document to the cluster: all of it at one revision, or nothing. The document is
//! compared with the state, on a thread of its own because it may have a hundred thousand records. If a
//! record changes meanwhile, it is compared again. The fingerprint of the last document is stored, and valid
//! until a record changes ([`loaded_fingerprint`]).

use crate::{
    author::Author,
    error::{ChangeError, check_whole, no_change},
    growth::Growth,
    guards::{GuardRequest, PendingChange, StoredGuard},
    managed::has_controller,
    request_ids::RequestIds,
    roles::{ADMIN, Approval, Role, VisibleView, is_sent_back_unchanged},
    write_order::sort_index_rows,
    writer::Writer,
};
use std::{sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use troop_catalog::{BulkWrite, Catalog, CatalogError, CurrentCatalog};
use troop_declarative::{
    Change, ChangeSet, ChangeStep, Dialect, Document, Format, LoadError, Loader, PackedDocument, Records,
    diff, each_change,
};
use troop_schema::{Registry, WriteContext, managed::is_managed};
use troop_stdx::{LargeChange, clock::now_ms};
use troop_store::{Key, Op, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

/// How often a document is compared again when others change the configuration at the same time.
const ATTEMPTS_MAX: u32 = 16;

/// Applying a document takes up to 80 times its size.
const LARGE_BYTES: usize = 128 << 10;

/// Namespace of the fingerprints of documents: any constant will do, but it must never change.
const FINGERPRINTS: Uuid = Uuid::from_u128(0x7a1d_2f4e_91c3_4b0a_8e55_60c2_d4b7_13f9);

#[derive(Debug)]
pub enum Source {
    Text(String),
    /// The text in the settings of a node, which may be in decK's dialect.
    Settings(String),
    /// JSON that was parsed before, so it is not cleaned.
    Values(String),
}

impl Source {
    /// 32 hexadecimal digits that identify the document.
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

/// Applies documents with all rights, and with the schemas of the moment: the file in the settings of a node.
pub struct DocumentWriter {
    pub store: Arc<dyn Store>,
    pub catalog: CurrentCatalog,
    /// How long to wait for the leader to confirm that this node's state is current.
    pub read_timeout: Duration,
    /// Who the events of the change name.
    pub actor: &'static str,
    /// Applies a document only while no document was applied and there is no record.
    pub only_first: bool,
    /// The time of each stage, if documents are rolled out.
    pub rollout: Option<Duration>,
}

#[derive(Debug)]
pub enum DocumentResult {
    Invalid(LoadError),
    Changed(Revision),
    /// The roll-out with this revision has begun.
    RollsOut(Revision),
    Unchanged,
    /// There is a configuration already. `same_text`: it came from this document, and may have changed since.
    NotFirst {
        same_text: bool,
    },
}

impl DocumentWriter {
    /// 32 hexadecimal digits that identify the text.
    pub fn fingerprint(text: &str) -> String {
        Source::Text(text.to_owned()).fingerprint()
    }

    /// What applying this text would result in, if this node's own state tells: it works without a quorum.
    ///
    /// # Errors
    /// The storage fails.
    pub fn known(&self, text: &str) -> Result<Option<DocumentResult>, ChangeError> {
        let fingerprint = Self::fingerprint(text);
        if self.only_first {
            let not_first = read(&*self.store, |view| {
                not_first(&self.catalog.load(), view, &fingerprint)
            })?;
            return Ok(not_first.map(|NotFirst { same_text }| DocumentResult::NotFirst { same_text }));
        }
        let is_loaded = loaded_fingerprint(&*self.store)? == Some(fingerprint);
        Ok(is_loaded.then_some(DocumentResult::Unchanged))
    }

    /// Whether this node has a configuration, perhaps an old one.
    ///
    /// # Errors
    /// The storage fails.
    pub fn has_configuration(&self) -> Result<bool, ChangeError> {
        let configured = read(&*self.store, |view| self.catalog.load().configured_at(view))?;
        Ok(configured.is_some())
    }

    /// # Errors
    /// Nothing was changed, unless the error is [`ChangeError::Unknown`].
    pub async fn apply(&self, text: String) -> Result<DocumentResult, ChangeError> {
        let writer = Writer {
            store: Arc::clone(&self.store),
            catalog: self.catalog.load(),
            role: Role::admin(),
            request_ids: Arc::new(RequestIds::random()),
            read_timeout: self.read_timeout,
            snapshot: None,
        };
        let author = Author {
            actor: self.actor.to_owned(),
            comment: self.rollout.map(|_| rollout_comment(&text)),
            guard: self.rollout.map(|stage| GuardRequest {
                role: ADMIN.to_owned(),
                ..GuardRequest::of_rollout(stage, None)
            }),
        };
        let written = writer.write_document(Source::Settings(text), &author, self.only_first);
        Ok(match written.await? {
            Err(NotFirst { same_text }) => DocumentResult::NotFirst { same_text },
            Ok(Loaded::Refused(error)) => DocumentResult::Invalid(error),
            Ok(Loaded::Applied { changed: false, .. }) => DocumentResult::Unchanged,
            Ok(Loaded::Applied { revision, .. }) if self.rollout.is_some() => {
                DocumentResult::RollsOut(revision)
            }
            Ok(Loaded::Applied { revision, .. }) => DocumentResult::Changed(revision),
        })
    }

    /// The newest roll-out of any node's file, if that file had this text.
    ///
    /// # Errors
    /// The storage fails.
    pub fn last_rollout_of(&self, text: &str) -> Result<Option<StoredGuard>, ChangeError> {
        let all = read(&*self.store, |view| {
            Ok::<_, ViewError>([StoredGuard::pending(view)?, StoredGuard::ended(view)?].concat())
        })?;
        let of_files = all.into_iter().filter(|guard| guard.row.actor == self.actor);
        let newest = of_files.max_by_key(|guard| guard.revision);
        Ok(newest.filter(|guard| guard.row.comment == Some(rollout_comment(text))))
    }
}

/// Nodes that have the same file recognize its roll-out by this comment.
fn rollout_comment(text: &str) -> String {
    format!("file {}", DocumentWriter::fingerprint(text))
}

pub enum Loaded {
    Refused(LoadError),
    Applied {
        document: Document,
        revision: Revision,
        changed: bool,
    },
}

/// There is a configuration already.
struct NotFirst {
    same_text: bool,
}

enum Comparison {
    Refused(LoadError),
    NotFirst(NotFirst),
    Changes {
        document: Document,
        ops: Vec<Op>,
        changed: bool,
        since: Revision,
    },
}

impl Writer {
    /// The document replaces the entities that the role includes.
    pub async fn apply_document(&self, source: Source, author: &Author) -> Result<Loaded, ChangeError> {
        let written = self.write_document(source, author, false).await?;
        Ok(written.unwrap_or_else(|_| unreachable!("invariant: the document may replace others")))
    }

    /// What the document would change in this node's state, and the revision that it was compared with.
    pub async fn compare_document(
        &self,
        source: Source,
    ) -> Result<Result<(ChangeSet, Revision), LoadError>, ChangeError> {
        let writer = self.clone();
        let comparing = spawn_blocking(move || {
            let (store, catalog, role) = (&*writer.store, &*writer.catalog, &*writer.role);
            let mut random = rand::random::<[u8; 16]>;
            let mut context = WriteContext::new(now_ms(), &mut random);
            read(store, |view| catalog.check_code(view))?;
            let document = match source.load(catalog.registry(), &mut context) {
                Ok(document) => document,
                Err(error) => return Ok(Err(error)),
            };
            let (changes, ops, revision) = read(store, |view| {
                let (document, current) = matched(catalog, view, role, document, &mut context)?;
                let changes = diff(catalog.registry(), &current, document.records());
                let changes = changes.retain(|change| counts(catalog, role, change));
                let copies = changes.changes().iter().cloned();
                let ops = ops(catalog, view, copies, now_ms())?;
                Approval::of_write(writer.requester(), view, &ops)?;
                Ok::<_, ChangeError>((changes, ops, view.revision()))
            })?;
            Growth::of(store, &ops)?.check(store)?;
            Ok(Ok((changes, revision)))
        });
        joined(comparing.await)
    }

    async fn write_document(
        &self,
        source: Source,
        author: &Author,
        only_first: bool,
    ) -> Result<Result<Loaded, NotFirst>, ChangeError> {
        let _large = (source.text().len() >= LARGE_BYTES).then(LargeChange::begin);
        let source = Arc::new(source);
        for _ in 0..ATTEMPTS_MAX {
            self.store.linearize(self.read_timeout).await.map_err(no_change)?;
            match self.compare(&source, only_first).await? {
                Comparison::Refused(error) => return Ok(Ok(Loaded::Refused(error))),
                Comparison::NotFirst(not_first) => return Ok(Err(not_first)),
                Comparison::Changes {
                    document,
                    ops,
                    changed,
                    since,
                } => {
                    if self.withdraw_replaced(&source, author).await? {
                        continue;
                    }
                    if ops.is_empty() {
                        return Ok(Ok(Loaded::done(document, since, changed)));
                    }
                    let staging = self.staging(author.clone()).beside_controller();
                    if let Some(revision) = staging.commit_ops(ops, since).await? {
                        return Ok(Ok(Loaded::done(document, revision, changed)));
                    }
                }
            }
        }
        Err(ChangeError::Contended {
            attempts: ATTEMPTS_MAX,
        })
    }

    /// Aborts the roll-outs that would later overrule the document. Returns whether there were any: one of them may have
    /// been committed just before, so the document must be compared again.
    async fn withdraw_replaced(&self, source: &Source, author: &Author) -> Result<bool, ChangeError> {
        let replaced = read(&*self.store, |view| {
            let mut replaced = Vec::new();
            for guard in StoredGuard::rollouts(view)? {
                let change = PendingChange::read(view, &guard)?;
                let is_own_mark = |op: &Op| matches!(op, Op::Put { key, value } if *key == fingerprint_key() && *value == source.fingerprint());
                // A repeated request does not start its roll-out again.
                let is_repeated =
                    author.rolls_out() && !guard.waits() && change.ops().iter().any(is_own_mark);
                if !is_repeated && self.replaces(view, &change)? {
                    replaced.push(guard);
                }
            }
            Ok::<_, ViewError>(replaced)
        })?;
        for guard in &replaced {
            self.withdraw(guard, &author.actor, "applied a document that replaces it")
                .await?;
        }
        Ok(!replaced.is_empty())
    }

    async fn compare(&self, source: &Arc<Source>, only_first: bool) -> Result<Comparison, ChangeError> {
        let (writer, source) = (self.clone(), Arc::clone(source));
        let comparing = spawn_blocking(move || {
            let (store, catalog) = (&*writer.store, &*writer.catalog);
            let mut random = rand::random::<[u8; 16]>;
            let mut context = WriteContext::new(now_ms(), &mut random);
            read(store, |view| catalog.check_code(view))?;
            match source.load(catalog.registry(), &mut context) {
                Ok(document) => read(store, |view| {
                    let fingerprint = source.fingerprint();
                    if only_first && let Some(not_first) = not_first(catalog, view, &fingerprint)? {
                        return Ok(Comparison::NotFirst(not_first));
                    }
                    compare(&writer, view, document, &fingerprint, &mut context)
                }),
                Err(error) => Ok(Comparison::Refused(error)),
            }
        });
        joined(comparing.await)
    }
}

/// `None` if there is no configuration yet.
fn not_first(
    catalog: &Catalog,
    view: &dyn ReadView,
    fingerprint: &str,
) -> Result<Option<NotFirst>, ChangeError> {
    let stored = stored_fingerprint(view)?;
    let is_first = stored.is_none() && catalog.configured_at(view)?.is_none();
    let same_text = stored.as_deref() == Some(fingerprint);
    Ok((!is_first).then_some(NotFirst { same_text }))
}

impl Loaded {
    fn done(document: Document, revision: Revision, changed: bool) -> Self {
        Loaded::Applied {
            document,
            revision,
            changed,
        }
    }
}

/// Propagates a panic of the task.
pub fn joined<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    match joined {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn compare(
    writer: &Writer,
    view: &dyn ReadView,
    document: Document,
    fingerprint: &str,
    context: &mut WriteContext<'_>,
) -> Result<Comparison, ChangeError> {
    let Writer { catalog, role, .. } = writer;
    let (document, current) = matched(catalog, view, role, document, context)?;
    let mut changed = false;
    let changes = each_change(catalog.registry(), &current, document.records())
        .filter(|change| counts(catalog, role, change))
        .inspect(|_| changed = true);
    let mut ops = ops(catalog, view, changes, now_ms())?;
    Approval::of_write(writer.requester(), view, &ops)?;
    sort_index_rows(&mut ops);
    // The fingerprint is that of a whole configuration.
    let is_whole = role.limits().is_none_or(|rights| rights.all);
    if is_whole && (changed || stored_fingerprint(view)?.as_deref() != Some(fingerprint)) {
        ops.push(Op::Put {
            key: fingerprint_key(),
            value: fingerprint.to_owned().into(),
        });
    }
    Ok(Comparison::Changes {
        document,
        ops,
        changed,
        since: view.revision(),
    })
}

/// The document with the ids of the records that it is about, and all records that it replaces.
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
    let mut document = document.matching_ids(registry, &current, context);
    document.forget_origins(registry);
    Ok((document, current))
}

/// A role without secrets sends masks in their place, which change nothing.
fn counts(catalog: &Catalog, role: &Role, change: &Change) -> bool {
    role.limits().is_none_or(|rights| rights.secrets) || !is_sent_back_unchanged(catalog, change)
}

fn ops(
    catalog: &Catalog,
    view: &dyn ReadView,
    changes: impl IntoIterator<Item = Change>,
    now_ms: u64,
) -> Result<Vec<Op>, ChangeError> {
    let mut bulk_write = BulkWrite::new(now_ms);
    for Change { entity, id, step } in changes {
        match step {
            ChangeStep::Delete { before } => bulk_write.delete_listed(catalog, view, entity, id, &before)?,
            step => bulk_write.add(catalog, view, entity, id, step.into_after())?,
        }
    }
    check_whole(&mut bulk_write, catalog, view)?;
    Ok(bulk_write.take_ops())
}

/// All records of a view, but those that the Kubernetes controller manages.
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

/// The fingerprint of the last document, whatever changed after it.
pub fn stored_fingerprint(view: &dyn ReadView) -> Result<Option<String>, ViewError> {
    let row = view.get(&fingerprint_key())?;
    Ok(row.map(|row| String::from_utf8_lossy(&row.value).into_owned()))
}

/// The fingerprint of the last document, if no record changed after it.
pub fn loaded_fingerprint(store: &dyn Store) -> Result<Option<String>, ViewError> {
    let marked = read(store, |view| view.get(&fingerprint_key()))?;
    let Some(row) = marked else { return Ok(None) };
    let is_valid = store.unchanged_since(row.modified)?;
    Ok(is_valid.then(|| String::from_utf8_lossy(&row.value).into_owned()))
}
