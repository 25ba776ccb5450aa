//! `/troop/admin-roles`: the roles that define what holders of Admin tokens can see and change. `admin` and `read-only`
//! always exist. A role cannot be deleted while a token has it, and two roles cannot own the same host, path or
//! upstream.

use crate::{
    access::{Needs, tokens},
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    entities::{deleted, read_response},
    error::{ApiError, ApiResult},
    response,
    response_headers::ResponseInfo,
    write::WriteResult,
};
use http::StatusCode;
use serde_json::json;
use std::sync::Arc;
use troop_api_types::access::{self, RoleList, SavedRole};
use troop_catalog::PreparedWrite;
use troop_runtime::blocking;
use troop_schema::{Record, WriteContext};
use troop_store::{Guard, Op, ReadView, Revision, ViewError, read};
use troop_writer::{
    joined,
    roles::{
        BUILT_IN_ROLES, EntityRights, Members, Rights, Role, StoredRole, conflicts, is_role_name,
        order_role_change, refuse_overlap, roles,
    },
};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
EndpointDef::get("/troop/admin-roles", Needs::Admin, handler!(list)).summary("The roles of Admin tokens"),
EndpointDef::put("/troop/admin-roles/{name}", Needs::Admin, handler!(put)).summary("Create or replace a role: `write`, `secrets`, the entities it is for (`tags`, `services`, `all`), what it owns (`hosts`, `paths`, `upstreams`), and the users of an identity provider who get it (`groups`, `emails`)").takes_dry_run().takes_idempotency_key(),
EndpointDef::delete("/troop/admin-roles/{name}", Needs::Admin, handler!(delete)).summary("Delete a role that no token has").responds(204, Content::Nothing).takes_dry_run().takes_idempotency_key(),
];

const ROLES_MAX: usize = 1_000;
/// The maximum number of token names listed in an error message.
const NAMED_MAX: usize = 5;

const OPEN_LISTENERS: &str = "a service can lead to an Admin API on loopback, where no token is needed. Set admin_auth = on on all \
                              nodes, or this role can do everything";

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (revision, rows) = api
        .reading(request, |view, _| {
            let mut rows = Vec::new();
            for name in BUILT_IN_ROLES {
                rows.push(built_in(view, name, Members::of(view, name)?)?);
            }
            for (name, rights) in roles(view)? {
                rows.push(document(&name, rights.as_ref(), Members::of(view, &name)?));
            }
            Ok(rows)
        })
        .await?;
    Ok(read_response(&json!(RoleList { roles: rows }), revision))
}

fn built_in(view: &dyn ReadView, name: &str, members: Members) -> Result<access::Role, ViewError> {
    let role = Role::find(view, name)?;
    Ok(match role.as_deref().map(|role| &role.rights) {
        Some(Rights::Entities(rights)) => document(name, Some(rights), members),
        _ => access::Role {
            rights: access::Rights::Admin {
                write: true,
                secrets: true,
                all: true,
            },
            ..document(name, None, members)
        },
    })
}

fn document(name: &str, rights: Option<&EntityRights>, members: Members) -> access::Role {
    let rights = match rights.cloned() {
        Some(rights) => access::Rights::Entities(access::EntityRights {
            write: rights.write,
            secrets: rights.secrets,
            all: rights.all,
            tags: rights.tags,
            services: rights.services,
            plugins: rights.plugins,
            hosts: rights.hosts,
            paths: rights.paths,
            upstreams: rights.upstreams,
        }),
        None => access::Rights::Unreadable {
            error: "this role needs a newer version of troop; it gives no rights here".to_owned(),
        },
    };
    access::Role {
        name: name.to_owned(),
        groups: members.groups,
        emails: members.emails,
        rights,
    }
}

fn custom_role_name(request: &ApiRequest) -> Result<&str, ApiError> {
    let name = request.param(0);
    if BUILT_IN_ROLES.contains(&name) {
        return Err(ApiError::bad(format!(
            "the role '{name}' cannot be changed, except for its groups and emails"
        )));
    }
    if !is_role_name(name) {
        return Err(ApiError::bad(
            "invalid name: expected letters, digits, '-', '_' and '.'",
        ));
    }
    Ok(name)
}

/// Sets who gets a built-in role, which is all that can be changed about it.
async fn put_members(api: &ApiContext, request: &ApiRequest, members: Members) -> ApiResult {
    let name = request.param(0);
    let saved = json!(SavedRole {
        role: read(&*api.whole_store, |view| built_in(view, name, members.clone()))?,
        warning: None,
        conflicts: None,
    });
    let prepare = |_: &dyn ReadView, _: &mut WriteContext<'_>| {
        Ok(Some(PreparedWrite {
            ops: vec![members.put(name)],
            ..PreparedWrite::of_record(Record::new())
        }))
    };
    let written = |done: WriteResult| Ok(ResponseInfo::at(done.revision).on(response::ok(&saved)));
    api.write(request, prepare, written).await
}

async fn put(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let mut body = request.payload.fields().clone();
    let members = Members::take(&mut body).map_err(ApiError::bad)?;
    if body.is_empty() && !request.payload.fields().is_empty() && BUILT_IN_ROLES.contains(&request.param(0)) {
        return put_members(api, request, members).await;
    }
    let name = custom_role_name(request)?;
    let rights = EntityRights::parse(&body).map_err(ApiError::bad)?;
    let mut saved = SavedRole {
        role: document(name, Some(&rights), members.clone()),
        warning: (rights.write && !api.options.tokens_everywhere).then(|| OPEN_LISTENERS.to_owned()),
        conflicts: None,
    };
    let owns = rights.owns_something();
    let value = StoredRole::new(rights.clone()).to_bytes();
    let prepare = |view: &dyn ReadView, _: &mut WriteContext<'_>| {
        let key = StoredRole::key(name);
        if view.get(&key)?.is_none() && roles(view)?.len() >= ROLES_MAX {
            let text = format!("there are {ROLES_MAX} roles, which is the limit; delete some first");
            return Err(ApiError::other(StatusCode::CONFLICT, text));
        }
        refuse_overlap(view, name, &rights)?;
        let mut write = PreparedWrite {
            ops: vec![
                Op::Put {
                    key,
                    value: value.clone().into(),
                },
                members.put(name),
            ],
            ..PreparedWrite::of_record(Record::new())
        };
        order_role_change(&mut write, view, name, owns)?;
        Ok(Some(write))
    };
    let mut revision = Revision::ZERO;
    let written = |done: WriteResult| {
        revision = done.revision;
        Ok(response::empty(StatusCode::OK))
    };
    api.write(request, prepare, written).await?;
    if owns {
        // Conflicts are collected after the write, so that the list includes any conflicting entity that another role
        // added in the meantime.
        let (store, catalog, name) = (
            Arc::clone(&api.whole_store),
            Arc::clone(&api.catalog),
            name.to_owned(),
        );
        let found = blocking::spawn(move || read(&*store, |view| conflicts(&catalog, view, &name, &rights)));
        saved.conflicts = Some(joined(found.await)?);
    }
    Ok(ResponseInfo::at(revision).on(response::ok(&json!(saved))))
}

async fn delete(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let name = custom_role_name(request)?;
    let prepare = |view: &dyn ReadView, _: &mut WriteContext<'_>| {
        let key = StoredRole::key(name);
        let Some(row) = view.get(&key)? else {
            let text = format!("there is no role '{name}'; GET /troop/admin-roles lists them");
            return Err(ApiError::other(StatusCode::NOT_FOUND, text));
        };
        let users = tokens(view)?
            .into_iter()
            .filter(|(_, stored)| stored.role == name);
        let users: Vec<String> = users.map(|(_, stored)| stored.name).take(NAMED_MAX).collect();
        if !users.is_empty() {
            let text = format!("tokens have the role '{name}': revoke {} first", users.join(", "));
            return Err(ApiError::other(StatusCode::CONFLICT, text));
        }
        // Creating a token rewrites the row of its role, so this guard detects a token that was created concurrently.
        let unused = Guard::RevisionIs {
            key: key.clone(),
            revision: row.modified,
        };
        let mut write = PreparedWrite {
            guards: vec![unused],
            ops: vec![Op::Delete { key }, Members::default().put(name)],
            ..PreparedWrite::of_record(Record::new())
        };
        order_role_change(&mut write, view, name, false)?;
        Ok(Some(write))
    };
    api.write(request, prepare, deleted).await
}
