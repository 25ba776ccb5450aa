//! Applies a declarative document to the cluster: all of it at one revision, or nothing. The document is
//! compared with the state, on a thread of its own because it may have a hundred thousand records. If a
//! record changes meanwhile, it is compared again. The fingerprint of the last document is stored, and valid
//! until a record changes ([`loaded_fingerprint`]).

use crate::{
    access::{Approval, Role, VisibleView, is_sent_back_unchanged},
    author::Author,
    context::ApiContext,
    endpoint::ApiRequest,
    error::ApiError,
    options::Database,
    request_ids::{RequestIds, now_ms},
    staging::Staging,
    write::no_change,
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tokio::task::spawn_blocking;
use troop_catalog::{BulkWrite, Catalog, CatalogError, CurrentCatalog};
use troop_declarative::{Change, ChangeSet, Document, Format, LoadError, Loader, Records, diff};
use troop_schema::{Registry, WriteContext};
use troop_store::{Key, Op, ReadView, Revision, Store, ViewError, read};
use uuid::Uuid;

/// How often a document is compared again when others change the configuration at the same time.
const ATTEMPTS_MAX: u32 = 16;

/// Namespace of the fingerprints of documents: any constant will do, but it must never change.
const FINGERPRINTS: Uuid = Uuid::from_u128(0x7a1d_2f4e_91c3_4b0a_8e55_60c2_d4b7_13f9);

/// Kong: the hash of a node without a configuration. Its ingress controller sends the whole document again when it
/// sees this.
const NO_CONFIGURATION: &str = "00000000000000000000000000000000";

#[derive(Debug)]
pub(crate) enum Source {
    Text(String),
    Values(Value),
}

impl Source {
    /// 32 hexadecimal digits that identify the document.
    pub(crate) fn fingerprint(&self) -> String {
        let id = match self {
            Source::Text(text) => Uuid::new_v5(&FINGERPRINTS, text.as_bytes()),
            Source::Values(value) => Uuid::new_v5(&FINGERPRINTS, value.to_string().as_bytes()),
        };
        id.simple().to_string()
    }

    fn load(&self, registry: &Registry, context: &mut WriteContext<'_>) -> Result<Document, LoadError> {
        let loader = Loader::new(registry);
        match self {
            Source::Text(text) => loader.load_text(text, Format::Either, context),
            Source::Values(value) => loader.load_value(value.clone(), context),
        }
    }
}

/// Applies documents without the Admin API: the file in the settings of a node.
pub struct DocumentWriter {
    pub store: Arc<dyn Store>,
    pub catalog: CurrentCatalog,
    /// How long to wait for the leader to confirm that this node's state is current.
    pub read_timeout: Duration,
    /// Who the events of the change name.
    pub actor: &'static str,
    /// Applies a document only while no document was applied and there is no record.
    pub only_first: bool,
}

#[derive(Debug)]
pub enum DocumentResult {
    Invalid(LoadError),
    Changed(Revision),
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
    pub fn known(&self, text: &str) -> Result<Option<DocumentResult>, ApiError> {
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
    pub fn has_configuration(&self) -> Result<bool, ApiError> {
        let configured = read(&*self.store, |view| self.catalog.load().configured_at(view))?;
        Ok(configured.is_some())
    }

    /// # Errors
    /// Nothing was changed, unless the error is [`ApiError::WriteUnknown`].
    pub async fn apply(&self, text: String) -> Result<DocumentResult, ApiError> {
        let writing = Writing {
            store: &self.store,
            catalog: &self.catalog.load(),
            request_ids: &Arc::new(RequestIds::random()),
            read_timeout: self.read_timeout,
            author: Author {
                actor: self.actor.to_owned(),
                comment: None,
            },
            role: &Role::admin(),
            only_first: self.only_first,
        };
        Ok(match writing.write(Source::Text(text)).await? {
            Err(NotFirst { same_text }) => DocumentResult::NotFirst { same_text },
            Ok(Loaded::Refused(error)) => DocumentResult::Invalid(error),
            Ok(Loaded::Applied { changed: false, .. }) => DocumentResult::Unchanged,
            Ok(Loaded::Applied { revision, .. }) => DocumentResult::Changed(revision),
        })
    }
}

pub(crate) enum Loaded {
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

impl ApiContext {
    pub(crate) async fn load_document(
        &self,
        request: &ApiRequest,
        source: Source,
    ) -> Result<Loaded, ApiError> {
        let writing = Writing {
            store: &self.whole_store,
            catalog: &self.catalog,
            request_ids: &self.request_ids,
            read_timeout: self.options.read_timeout,
            author: request.author(),
            role: &self.role,
            only_first: false,
        };
        let written = writing.write(source).await?;
        Ok(written.unwrap_or_else(|_| unreachable!("invariant: the document may replace others")))
    }

    /// What the document would change, and the revision that it was compared with.
    pub(crate) async fn compare_document(
        &self,
        source: Source,
    ) -> Result<Result<(ChangeSet, Revision), LoadError>, ApiError> {
        self.store.linearize(self.options.read_timeout).await?;
        let (store, catalog, role) = (
            Arc::clone(&self.whole_store),
            Arc::clone(&self.catalog),
            Arc::clone(&self.role),
        );
        let comparing = spawn_blocking(move || {
            let mut random = rand::random::<[u8; 16]>;
            let mut context = WriteContext::new(now_ms(), &mut random);
            read(&*store, |view| catalog.check_code(view))?;
            let document = match source.load(catalog.registry(), &mut context) {
                Ok(document) => document,
                Err(error) => return Ok(Err(error)),
            };
            read(&*store, |view| {
                let (_, changes) = changes(&catalog, view, &role, document, &mut context)?;
                let copies = changes.changes().iter().cloned();
                let ops = ops(&catalog, view, copies, now_ms())?;
                Approval::of_write(&role, &catalog, view, &ops)?;
                Ok(Ok((changes, view.revision())))
            })
        });
        joined(comparing.await)
    }

    pub(crate) async fn records(&self, request: &ApiRequest) -> Result<(Revision, Records), ApiError> {
        self.ready_to_read(request).await?;
        let (store, catalog) = (Arc::clone(&self.store), Arc::clone(&self.catalog));
        let reading = spawn_blocking(move || {
            read(&*store, |view| {
                Ok((view.revision(), records(&catalog, view, now_ms())?))
            })
        });
        joined(reading.await)
    }
}

/// One document being applied.
struct Writing<'a> {
    store: &'a Arc<dyn Store>,
    catalog: &'a Arc<Catalog>,
    request_ids: &'a Arc<RequestIds>,
    read_timeout: Duration,
    author: Author,
    /// The document replaces the entities that this role includes.
    role: &'a Arc<Role>,
    only_first: bool,
}

impl Writing<'_> {
    async fn write(&self, source: Source) -> Result<Result<Loaded, NotFirst>, ApiError> {
        let source = Arc::new(source);
        for _ in 0..ATTEMPTS_MAX {
            self.store.linearize(self.read_timeout).await.map_err(no_change)?;
            match self.compare(&source).await? {
                Comparison::Refused(error) => return Ok(Ok(Loaded::Refused(error))),
                Comparison::NotFirst(not_first) => return Ok(Err(not_first)),
                Comparison::Changes {
                    document,
                    ops,
                    changed,
                    since,
                } => {
                    if ops.is_empty() {
                        return Ok(Ok(Loaded::done(document, since, changed)));
                    }
                    let (store, request_ids) = (Arc::clone(self.store), Arc::clone(self.request_ids));
                    let registry = Arc::clone(self.catalog.registry());
                    let staging =
                        Staging::new(store, request_ids, self.author.clone(), registry).of_role(self.role);
                    if let Some(revision) = staging.commit_ops(ops, since).await? {
                        return Ok(Ok(Loaded::done(document, revision, changed)));
                    }
                }
            }
        }
        Err(ApiError::Contended {
            attempts: ATTEMPTS_MAX,
        })
    }

    async fn compare(&self, source: &Arc<Source>) -> Result<Comparison, ApiError> {
        let (store, catalog) = (Arc::clone(self.store), Arc::clone(self.catalog));
        let (source, only_first, role) = (Arc::clone(source), self.only_first, Arc::clone(self.role));
        let comparing = spawn_blocking(move || {
            let mut random = rand::random::<[u8; 16]>;
            let mut context = WriteContext::new(now_ms(), &mut random);
            read(&*store, |view| catalog.check_code(view))?;
            match source.load(catalog.registry(), &mut context) {
                Ok(document) => read(&*store, |view| {
                    let fingerprint = source.fingerprint();
                    if only_first && let Some(not_first) = not_first(&catalog, view, &fingerprint)? {
                        return Ok(Comparison::NotFirst(not_first));
                    }
                    compare(&catalog, view, &role, document, &fingerprint, &mut context)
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
) -> Result<Option<NotFirst>, ApiError> {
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
pub(crate) fn joined<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    match joined {
        Ok(done) => done,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn compare(
    catalog: &Catalog,
    view: &dyn ReadView,
    role: &Role,
    document: Document,
    fingerprint: &str,
    context: &mut WriteContext<'_>,
) -> Result<Comparison, ApiError> {
    let (document, changes) = changes(catalog, view, role, document, context)?;
    let changed = !changes.is_empty();
    let mut ops = ops(catalog, view, changes.into_changes(), now_ms())?;
    Approval::of_write(role, catalog, view, &ops)?;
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

/// The document with the ids of the records that it is about, and what it changes.
fn changes(
    catalog: &Catalog,
    view: &dyn ReadView,
    role: &Role,
    document: Document,
    context: &mut WriteContext<'_>,
) -> Result<(Document, ChangeSet), ApiError> {
    let (registry, now_ms) = (catalog.registry(), now_ms());
    let current = match role.limits().filter(|rights| !rights.all) {
        None => records(catalog, view, now_ms)?,
        Some(rights) => {
            let visible = VisibleView::with_secrets(view, registry, rights);
            records(catalog, &visible, now_ms)?
        }
    };
    let document = document.matching_ids(registry, &current, context);
    let mut changes = diff(registry, &current, document.records());
    if role.limits().is_some_and(|rights| !rights.secrets) {
        changes = changes.retain(|change| !is_sent_back_unchanged(catalog, change));
    }
    Ok((document, changes))
}

fn ops(
    catalog: &Catalog,
    view: &dyn ReadView,
    changes: impl IntoIterator<Item = Change>,
    now_ms: u64,
) -> Result<Vec<Op>, CatalogError> {
    let mut bulk_write = BulkWrite::new(now_ms);
    for change in changes {
        let after = change.step.into_after();
        bulk_write.add(catalog, view, change.entity, change.id, after)?;
    }
    bulk_write.finish(catalog, view)
}

fn records(catalog: &Catalog, view: &dyn ReadView, now_ms: u64) -> Result<Records, ApiError> {
    let mut records = Records::new();
    for entity in catalog.registry().entities() {
        let name = entity.name();
        catalog.each(view, name, now_ms, &mut |id, record| {
            let no_id = |_| CatalogError::NotFound(id);
            records.insert(entity, record).map_err(no_id)
        })?;
    }
    Ok(records)
}

fn fingerprint_key() -> Key {
    Key::system("document", b"fingerprint")
}

fn stored_fingerprint(view: &dyn ReadView) -> Result<Option<String>, ViewError> {
    let row = view.get(&fingerprint_key())?;
    Ok(row.map(|row| String::from_utf8_lossy(&row.value).into_owned()))
}

/// The fingerprint of the last document, if no record changed after it.
pub(crate) fn loaded_fingerprint(store: &dyn Store) -> Result<Option<String>, ViewError> {
    let marked = read(store, |view| view.get(&fingerprint_key()))?;
    let Some(row) = marked else { return Ok(None) };
    let is_valid = store.unchanged_since(row.modified)?;
    Ok(is_valid.then(|| String::from_utf8_lossy(&row.value).into_owned()))
}

/// What Kong calls the configuration's hash. Kong: only a node without a database has one.
///
/// With `database` off it is that of the last document even after broadcasts, because nothing but documents changes
/// records then.
pub(crate) fn configuration_hash(store: &dyn Store, database: Database) -> Result<Option<String>, ViewError> {
    match database {
        Database::ByLastWrite => loaded_fingerprint(store),
        Database::Postgres => Ok(None),
        Database::Off => {
            let stored = read(store, stored_fingerprint)?;
            Ok(Some(stored.unwrap_or_else(|| NO_CONFIGURATION.to_owned())))
        }
    }
}
