//! `/troop/plugins`: uploaded Lua plugins, whose code the cluster distributes to all nodes. The code is compiled on
//! this node before it is stored, and on every node before that node serves the revision. It is stored only if all
//! instances of the plugin are valid under the new schema. Anyone who may upload code can run it on every node, so a
//! node can be set to reject uploads.

use crate::{
    access::Needs,
    commit::Committed,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    entities::read_response,
    error::{ApiError, ApiResult},
    node::traits::CompiledPlugin,
    parsing::payload::Payload,
    response,
    write_warnings::Warnings,
};
use http::StatusCode;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};
use troop_api_types::plugins::{Plugin, PluginList, UploadedPlugin};
use troop_catalog::{Catalog, PluginCode, PluginCodeError, Validated};
use troop_runtime::blocking;
use troop_schema::{Record, WriteContext};
use troop_stdx::clock::now_ms;
use troop_store::{Op, ReadView, Revision};
use troop_writer::{ChangeError, Reads, joined, no_change};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/plugins", Needs::AllEntities, handler!(list))
        .summary("Plugins in Lua whose code the cluster distributes"),
    EndpointDef::get("/troop/plugins/{name}", Needs::AllEntities, handler!(show))
        .summary("One of them, with the text of its files"),
    EndpointDef::put("/troop/plugins/{name}", Needs::Admin, handler!(put))
        .summary("Upload a plugin, or a new version of it: `files` has the text of each file by its path")
        .takes_dry_run()
        .takes_guard(),
    EndpointDef::delete("/troop/plugins/{name}", Needs::Admin, handler!(delete))
        .summary("Remove a plugin that is not configured")
        .responds(204, Content::Nothing)
        .takes_dry_run()
        .takes_guard(),
];

/// The maximum total size of a plugin's files. The files are stored as one record, which must fit into a 1 MiB Raft log
/// entry after JSON escaping.
const TEXT_MAX_BYTES: usize = 512 << 10;
/// The maximum number of files in a plugin. Even large plugins have only ten or so files.
const FILES_MAX: usize = 100;
const NAME_MAX_BYTES: usize = 64;

type Files = BTreeMap<String, String>;

async fn list(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let (revision, all) = api
        .reading(request, |view, _| {
            let all = PluginCode::all(view)?;
            let read = all
                .iter()
                .map(|stored| Ok((PluginCode::read(&stored.bytes)?, stored.revision)));
            read.collect::<Result<Vec<_>, ApiError>>()
        })
        .await?;
    let mut rows: Vec<Plugin<Vec<String>>> = all
        .iter()
        .map(|(code, revision)| document(api, code, *revision, code.files.keys().cloned().collect()))
        .collect();
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    let list = PluginList {
        plugins: rows,
        missing: api.node_info.missing_for_plugins(),
    };
    Ok(read_response(&json!(list), revision))
}

async fn show(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let name = request.param(0);
    let find = |view: &dyn ReadView, _| Ok(PluginCode::find(view, name)?);
    let (revision, found) = api.reading(request, find).await?;
    let (code, changed_at) = found.ok_or_else(|| missing(name))?;
    let plugin = document(api, &code, changed_at, &code.files);
    Ok(read_response(&json!(plugin), revision))
}

fn missing(name: &str) -> ApiError {
    let text = format!("the cluster has no code of a plugin '{name}'; GET /troop/plugins lists those it has");
    ApiError::other(StatusCode::NOT_FOUND, text)
}

fn document<F>(api: &ApiContext, code: &PluginCode, revision: Revision, files: F) -> Plugin<F> {
    Plugin {
        name: code.name.clone(),
        version: code.version.clone(),
        priority: code.priority,
        files,
        revision: revision.get(),
        created_at: code.created_at,
        updated_at: code.updated_at,
        error: api.node_info.plugin_errors().remove(&code.name),
    }
}

async fn put(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    check_allowed(api, request)?;
    let name = name(request)?;
    let files = files(&request.payload)?;
    let (node_info, code) = (Arc::clone(&api.node_info), (name.to_owned(), files.clone()));
    let compiled = joined(blocking::spawn(move || node_info.compile_plugin(&code.0, &code.1)).await);
    let compiled =
        compiled.map_err(|reason| ApiError::bad(format!("plugin '{name}' cannot be loaded: {reason}")))?;
    let change = write(api, request, {
        let (name, compiled) = (name.to_owned(), compiled.clone());
        move |catalog, view| prepare(catalog, view, &name, &files, &compiled)
    });
    let (is_new, committed) = change.await?;
    let document = json!(UploadedPlugin {
        name: name.to_owned(),
        version: compiled.version,
        priority: compiled.priority,
        revision: committed.info.revision.get(),
        missing: compiled.missing,
    });
    let status = if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok(committed.on(response::json(status, &document)))
}

async fn delete(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    check_allowed(api, request)?;
    let name = request.param(0).to_owned();
    let remove = move |catalog: &Catalog, view: &dyn ReadView| {
        let ops = catalog.delete_code(view, &name).map_err(refused)?;
        let mut ops = ops.ok_or_else(|| missing(&name))?;
        let mut random = rand::random::<[u8; 16]>;
        let mut context = WriteContext::new(now_ms(), &mut random);
        ops.extend(
            catalog
                .refit_entities(view, &name, None, &mut context)
                .map_err(refused)?,
        );
        Ok(Change::of(ops))
    };
    let (_, committed) = write(api, request, remove).await?;
    Ok(committed.on(response::empty(StatusCode::NO_CONTENT)))
}

fn check_allowed(api: &ApiContext, request: &ApiRequest) -> Result<(), ApiError> {
    // Plugin code is never rolled back, so the only kind of guarded change allowed for it is a rollout.
    if let Some(guard) = &request.options.guard
        && guard.rollout.is_none()
    {
        return Err(ApiError::without_option(
            guard.argument(),
            &request.method,
            "/troop/plugins/{name}",
        ));
    }
    if api.options.plugin_upload {
        return Ok(());
    }
    Err(ApiError::other(
        StatusCode::FORBIDDEN,
        "this node accepts no code of plugins: send it to a node whose Admin API listens on loopback only, or set \
         lua_plugin_upload = on",
    ))
}

/// Returns the validated plugin name from the request path. Its characters are restricted because the name appears in
/// Lua module names, paths and log lines.
fn name(request: &ApiRequest) -> Result<&str, ApiError> {
    let name = request.param(0);
    if name.len() <= NAME_MAX_BYTES && is_plain(name) {
        return Ok(name);
    }
    Err(ApiError::bad(format!(
        "invalid name: expected letters, digits, - and _, at most {NAME_MAX_BYTES}"
    )))
}

fn is_plain(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    !text.is_empty() && text.bytes().all(plain)
}

/// Reads the plugin's files from the request body, which is either `{"files": {"handler.lua": "…"}}` or a form with one
/// field per file.
fn files(payload: &Payload) -> Result<Files, ApiError> {
    let mut files = Files::new();
    match payload {
        Payload::Json(body) => {
            let given = body.get("files").and_then(Value::as_object);
            let given =
                given.ok_or_else(|| ApiError::bad("files: expected an object with the text of each file"))?;
            for (path, text) in given {
                let text = text
                    .as_str()
                    .ok_or_else(|| ApiError::bad(format!("files: {path} is not a text")))?;
                files.insert(path.clone(), text.to_owned());
            }
        }
        Payload::Form(form) => flatten("", form, &mut files),
        Payload::Text(_) | Payload::Document(_) => {}
    }
    check(&files)?;
    Ok(files)
}

/// Restores file names from form fields. The form parser has turned names with dots, such as `handler.lua`, into nested
/// objects.
fn flatten(path: &str, members: &Map<String, Value>, files: &mut Files) {
    for (name, value) in members {
        let path = if path.is_empty() {
            name.clone()
        } else {
            format!("{path}.{name}")
        };
        match value {
            Value::Object(inner) => flatten(&path, inner, files),
            Value::String(text) => drop(files.insert(path, text.clone())),
            _ => {}
        }
    }
}

fn check(files: &Files) -> Result<(), ApiError> {
    let is_module = |path: &str| {
        let name = path.strip_suffix(".lua");
        name.is_some_and(|name| name.split('/').all(is_plain))
    };
    if let Some(path) = files.keys().find(|path| !is_module(path)) {
        return Err(ApiError::bad(format!(
            "invalid file '{path}': expected a path such as handler.lua or parts/cache.lua"
        )));
    }
    for needed in ["handler.lua", "schema.lua"] {
        if !files.contains_key(needed) {
            return Err(ApiError::bad(format!("the file {needed} is missing")));
        }
    }
    let bytes: usize = files.values().map(String::len).sum();
    if files.len() > FILES_MAX || bytes > TEXT_MAX_BYTES {
        let text = format!(
            "{} files with {bytes} bytes: a plugin may have {FILES_MAX} files with {TEXT_MAX_BYTES} bytes together",
            files.len()
        );
        return Err(ApiError::other(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    Ok(())
}

/// The store operations for uploading or removing a plugin.
struct Change {
    /// The operations to commit. The list is empty if the uploaded code equals the stored code.
    ops: Vec<Op>,
    validated: Validated,
    is_new: bool,
}

impl Change {
    fn of(ops: Vec<Op>) -> Self {
        Change {
            ops,
            validated: Validated::default(),
            is_new: false,
        }
    }
}

fn prepare(
    catalog: &Catalog,
    view: &dyn ReadView,
    name: &str,
    files: &Files,
    compiled: &CompiledPlugin,
) -> Result<Change, ApiError> {
    let stored = PluginCode::find(view, name)?.map(|(code, _)| code);
    if stored.as_ref().is_some_and(|stored| stored.files == *files) {
        return Ok(Change::of(Vec::new()));
    }
    let registry = catalog.registry().with_plugins(vec![compiled.schema.clone()]);
    let registry = registry.map_err(|error| ApiError::bad(error.to_string()))?;
    let now_ms = now_ms();
    let code = PluginCode {
        name: name.to_owned(),
        version: compiled.version.clone(),
        priority: compiled.priority,
        files: files.clone(),
        created_at: stored.as_ref().map_or(now_ms / 1_000, |stored| stored.created_at),
        updated_at: now_ms / 1_000,
    };
    let mut random = rand::random::<[u8; 16]>;
    let mut context = WriteContext::new(now_ms, &mut random);
    let next = Catalog::new(Arc::new(registry));
    let mut ops = next.put_code(view, &code, &mut context).map_err(refused)?;
    ops.extend(
        catalog
            .refit_entities(view, name, Some(&next), &mut context)
            .map_err(refused)?,
    );
    Ok(Change {
        validated: next.vouch_for(view, &ops)?,
        ops,
        is_new: stored.is_none(),
    })
}

fn refused(error: PluginCodeError) -> ApiError {
    match error {
        PluginCodeError::Catalog(error) => error.into(),
        PluginCodeError::Unfit { .. }
        | PluginCodeError::InUse { .. }
        | PluginCodeError::HasRecords { .. } => ApiError::other(StatusCode::CONFLICT, error.to_string()),
    }
}

/// Prepares and commits a plugin upload or removal, and retries if plugin instances or plugin-defined entities changed
/// in between. `prepare` runs on a blocking thread, because it calls the schema's Lua functions. The returned flag says
/// whether the plugin is new.
async fn write(
    api: &ApiContext,
    request: &ApiRequest,
    prepare: impl Fn(&Catalog, &dyn ReadView) -> Result<Change, ApiError> + Send + Sync + 'static,
) -> Result<(bool, Committed), ApiError> {
    let (prepare, attempts) = (Arc::new(prepare), api.options.write_attempts_max);
    for _ in 0..attempts {
        let within = api.options.write_timeout;
        api.store.linearize(within).await.map_err(no_change)?;
        let (writer, author, prepare) = (api.writer(), request.author(), Arc::clone(&prepare));
        let planning = api.read_whole(move |catalog, view| {
            catalog.check_code(view)?;
            let change = prepare(catalog, view)?;
            let mut plan = writer.plan(author, view.revision(), Reads::Plugins);
            plan.add_prepared(view, change.ops, &change.validated)?;
            Ok::<_, ApiError>((plan, change.is_new, view.revision()))
        });
        let (plan, is_new, since) = planning.await?;
        if plan.is_empty() {
            return Ok((is_new, Committed::nothing(since)));
        }
        if let Some(committed) = api
            .commit(request, plan, (&Record::new(), Warnings::default()))
            .await?
        {
            return Ok((is_new, committed));
        }
    }
    Err(ChangeError::Contended { attempts }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_with_a_field_for_each_file_is_a_plugin() {
        let form = json!({ "handler": { "lua": "h" }, "schema": { "lua": "s" }, "parts/a": { "lua": "a" } });
        let Value::Object(form) = form else { unreachable!() };
        let files = files(&Payload::Form(form)).unwrap();
        let expected = [("handler.lua", "h"), ("parts/a.lua", "a"), ("schema.lua", "s")];
        let expected = expected.map(|(path, text)| (path.to_owned(), text.to_owned()));
        assert_eq!(files, Files::from(expected));
    }

    #[test]
    fn paths_outside_of_the_plugin_and_large_plugins_are_refused() {
        let check_with = |path: &str, text: String| {
            let mut files: Files = ["handler.lua", "schema.lua"]
                .map(|path| (path.to_owned(), String::new()))
                .into();
            files.insert(path.to_owned(), text);
            check(&files).map_err(|error| error.to_string())
        };
        assert_eq!(check_with("parts/a.lua", "x".repeat(TEXT_MAX_BYTES)), Ok(()));
        for path in ["../a.lua", "/a.lua", "a.so", "a/.lua", "a b.lua", ".lua"] {
            let error = check_with(path, String::new()).unwrap_err();
            assert!(error.contains("invalid file"), "{path}: {error}");
        }
        let error = check_with("a.lua", "x".repeat(TEXT_MAX_BYTES + 1)).unwrap_err();
        assert!(error.contains("may have 100 files"), "{error}");
    }
}
