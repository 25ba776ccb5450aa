//! Helpers shared by the entity handlers: resolving the entity, parent and key in the path, reading the body, and
//! building responses.

use crate::{
    context::ApiContext,
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    kong_tools,
    options::Database,
    response::{self, Response},
    response_headers::ResponseInfo,
    write::{PrepareWrite, WriteResult, compare},
};
use http::{Method, StatusCode};
use serde_json::Value;
use std::borrow::Cow;
use troop_catalog::{Catalog, CatalogError, Found, Parent, Selector};
use troop_schema::{Entity, Record, WriteContext};
use troop_store::{ReadView, Revision};
use troop_writer::roles::refuse_mask;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Collection,
    Member,
    /// The collection of entities that refer to one parent, such as `/services/{s}/routes`.
    Children {
        parent: &'static str,
        field: &'static str,
    },
    Child {
        parent: &'static str,
        field: &'static str,
    },
    /// The entity that a foreign key refers to, such as `/routes/{r}/service`.
    Parent {
        field: &'static str,
        parent: &'static str,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntityEndpoint {
    pub entity: &'static str,
    pub subject: Subject,
}

impl EntityEndpoint {
    pub fn methods(self) -> Vec<Method> {
        match self.subject {
            Subject::Collection | Subject::Children { .. } => vec![Method::GET, Method::POST],
            Subject::Member | Subject::Child { .. } | Subject::Parent { .. } => {
                vec![Method::GET, Method::PUT, Method::PATCH, Method::DELETE]
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ParentPath {
    pub(crate) parent: &'static str,
    pub(crate) field: &'static str,
}

impl ParentPath {
    pub(crate) fn of(self, parent: &Found) -> Parent {
        Parent {
            field: self.field,
            id: parent.id,
        }
    }
}

/// The context of one request to an entity endpoint: the API state, the request, the entity type and the parent in the
/// path.
pub(crate) struct Scope<'a> {
    pub(crate) api: &'a ApiContext,
    pub(crate) request: &'a ApiRequest,
    pub(crate) entity: &'a Entity,
    pub(crate) parent_path: Option<ParentPath>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(
        api: &'a ApiContext,
        request: &'a ApiRequest,
        endpoint: EntityEndpoint,
    ) -> Result<Self, ApiError> {
        let entity = api.registry().entity(endpoint.entity).ok_or(ApiError::NotFound)?;
        let parent_path = match endpoint.subject {
            Subject::Children { parent, field } | Subject::Child { parent, field } => {
                Some(ParentPath { parent, field })
            }
            Subject::Collection | Subject::Member | Subject::Parent { .. } => None,
        };
        Ok(Scope {
            api,
            request,
            entity,
            parent_path,
        })
    }

    pub(crate) async fn write(
        &self,
        prepare: impl PrepareWrite,
        respond: fn(WriteResult) -> ApiResult,
    ) -> ApiResult {
        let prepare = |view: &dyn ReadView, context: &mut WriteContext<'_>| {
            self.check_visible(view, context.now_ms())?;
            // Reject masked secrets (asterisks) before hashing, because the mask could not be recognized once it is
            // hashed.
            if self.entity.hashes() {
                refuse_mask(self.api.registry(), self.entity, &self.body(), None)?;
            }
            let prepared = prepare(view, context);
            // A block is not part of the configuration, so it needs no database.
            if self.api.options.database != Database::Off || self.entity.name() == troop_schema::CALLER_BLOCKS
            {
                return prepared;
            }
            match prepared {
                // Kong: references are checked only by the database, so in DB-less mode these errors also become the
                // "not using a database" error.
                Ok(Some(_))
                | Err(ApiError::Entity(CatalogError::Referenced { .. } | CatalogError::NoParent { .. })) => {
                    Err(self.no_database())
                }
                Ok(None) | Err(ApiError::NotFound) if self.request.method == Method::PATCH => {
                    Err(self.no_record())
                }
                prepared => prepared,
            }
        };
        self.api.write(self.request, prepare, respond).await
    }

    /// Rejects a write to an entity, or under a parent, that the caller's role cannot see. Otherwise the write's error
    /// messages could reveal details of that entity.
    fn check_visible(&self, view: &dyn ReadView, now_ms: u64) -> Result<(), ApiError> {
        let Some(visible) = self.api.visible(view) else {
            return Ok(());
        };
        if let Some(parent_path) = self.parent_path {
            self.parent(parent_path, &visible, now_ms)?;
        }
        let names_a_member = self.request.method != Method::POST;
        let is_hidden = names_a_member
            && matches!(self.find(view, now_ms), Ok(Some(_)))
            && !matches!(self.find(&visible, now_ms), Ok(Some(_)));
        if is_hidden {
            let (role, entity) = (&self.api.role.name, self.entity.name());
            // The message omits the entity's name, which may be the secret of a credential. The client already knows
            // which entity it asked for.
            let text = format!(
                "the role '{role}' may not change this entity of {entity}: the role does not include it"
            );
            return Err(ApiError::other(StatusCode::FORBIDDEN, text));
        }
        Ok(())
    }

    fn no_database(&self) -> ApiError {
        let selector = (self.request.method != Method::POST).then(|| self.selector());
        ApiError::NoDatabase {
            by: match selector {
                Some(Ok(Selector::Unique { field, .. })) => Some(field),
                _ => None,
            },
            operation: match self.request.method {
                Method::POST => "create",
                Method::PUT => "create or update",
                Method::DELETE => "remove",
                _ => "update",
            },
            entity: self.entity.name(),
        }
    }

    /// Builds the 404 error for a `PATCH` in DB-less mode. Kong: this error includes the key that was not found.
    fn no_record(&self) -> ApiError {
        match self.selector() {
            Ok(Selector::Unique { field, value }) => {
                CatalogError::NotFoundBy(Record::from_iter([(field.to_owned(), value.into())])).into()
            }
            Ok(Selector::Id(id)) => CatalogError::NotFound(id).into(),
            _ => ApiError::NotFound,
        }
    }

    /// The parent named by the first variable of the path.
    pub(crate) fn parent(
        &self,
        parent_path: ParentPath,
        view: &dyn ReadView,
        now_ms: u64,
    ) -> Result<Found, ApiError> {
        let catalog = &self.api.catalog;
        let selector = catalog.selector(parent_path.parent, self.request.param(0))?;
        catalog
            .find(view, parent_path.parent, &selector, now_ms)?
            .ok_or(ApiError::NotFound)
    }

    /// Returns the catalog to use for this request's write. With `?transform=0`, it stores values exactly as they were
    /// sent. For requests from Kong's tools, it preserves the stored troop-specific fields that those tools do not
    /// know.
    pub(crate) fn catalog_for_write(&self) -> Cow<'a, Catalog> {
        let catalog = if self.request.options.as_sent {
            Cow::Owned(self.api.catalog.storing_as_sent())
        } else {
            Cow::Borrowed(&*self.api.catalog)
        };
        match kong_tools::known_fields(&self.request.headers) {
            Some(known) => Cow::Owned(catalog.for_tool(known)),
            None => catalog,
        }
    }

    pub(crate) fn body(&self) -> Record {
        self.request.payload.record(self.api.registry(), self.entity)
    }

    /// Returns the request body with its foreign key set to `parent`.
    ///
    /// Kong: the parent in the path overrides any parent in the body.
    pub(crate) fn body_below(&self, parent_path: ParentPath, parent: &Found) -> Record {
        let mut body = self.body();
        body.insert(
            parent_path.field.to_owned(),
            serde_json::json!({ "id": parent.id.to_string() }),
        );
        body
    }

    /// Returns the selector for the entity's name or id, which is the last variable in the path.
    pub(crate) fn selector(&self) -> Result<Selector, ApiError> {
        let at = self.request.params.len().saturating_sub(1);
        self.selector_at(at)
    }

    pub(crate) fn selector_at(&self, at: usize) -> Result<Selector, ApiError> {
        let (catalog, name, key) = (&self.api.catalog, self.entity.name(), self.request.param(at));
        Ok(match self.parent_path {
            Some(_) => catalog.selector_below(name, key)?,
            None => catalog.selector(name, key)?,
        })
    }

    /// Looks up the entity that the path names. In a nested path, the entity must belong to the parent.
    pub(crate) fn find(&self, view: &dyn ReadView, now_ms: u64) -> Result<Option<Found>, ApiError> {
        let (catalog, name) = (&self.api.catalog, self.entity.name());
        let Some(parent_path) = self.parent_path else {
            return Ok(catalog.find(view, name, &self.selector()?, now_ms)?);
        };
        let parent = self.parent(parent_path, view, now_ms)?;
        Ok(catalog.find_child(view, name, &self.selector_at(1)?, parent_path.of(&parent), now_ms)?)
    }

    /// Looks up the entity like [`Scope::find`], and also checks the request's `If-Match` precondition.
    pub(crate) fn find_unchanged(&self, view: &dyn ReadView, now_ms: u64) -> Result<Option<Found>, ApiError> {
        let found = self.find(view, now_ms)?;
        compare(self.request, found.as_ref().map(|found| found.revision))?;
        Ok(found)
    }
}

pub(crate) fn entity_response(status: StatusCode, record: Record, info: ResponseInfo) -> Response {
    info.on(response::json(status, &Value::Object(record)))
}

pub(crate) fn read_response(document: &Value, revision: Revision) -> Response {
    ResponseInfo::at(revision).on(response::ok(document))
}

pub(crate) fn created(done: WriteResult) -> ApiResult {
    written(StatusCode::CREATED, done)
}

pub(crate) fn changed(done: WriteResult) -> ApiResult {
    written(StatusCode::OK, done)
}

fn written(status: StatusCode, done: WriteResult) -> ApiResult {
    let info = done.info();
    let prepared = done.prepared.ok_or(ApiError::NotFound)?;
    Ok(entity_response(status, prepared.record, info))
}

pub(crate) fn deleted(done: WriteResult) -> ApiResult {
    let info = ResponseInfo {
        entity: None,
        ..done.info()
    };
    Ok(info.on(response::empty(StatusCode::NO_CONTENT)))
}
