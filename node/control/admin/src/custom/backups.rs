//! Backup endpoints. `GET /troop/snapshot` returns the cluster state as a file, for `troop snapshot save`.
//! `/troop/backups` shows the last backup or creates a new backup.

use crate::{
    access::Needs,
    context::ApiContext,
    custom::row::{Content, EndpointDef, handler},
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    response,
};
use http::{StatusCode, header};
use serde_json::json;
use std::sync::Arc;
use troop_api_types::backups::{Backup, BackupState};
use troop_backup::{Backups, Target, schedule::LastBackup};

pub(super) const ENDPOINTS: &[EndpointDef] = &[
    EndpointDef::get("/troop/snapshot", Needs::Admin, handler!(snapshot))
        .summary("The state of the cluster as a snapshot file, with secrets")
        .responds(200, Content::Text("application/octet-stream")),
    EndpointDef::get("/troop/backups", Needs::Admin, handler!(status))
        .summary("The last backup, and why the last attempt failed"),
    EndpointDef::post("/troop/backups", Needs::Admin, handler!(make))
        .summary("Makes a backup in backup_target now, and verifies it")
        .responds(201, Content::Object),
];

fn failed(reason: String) -> ApiError {
    ApiError::other(StatusCode::SERVICE_UNAVAILABLE, reason)
}

fn backups(api: &ApiContext) -> Result<Arc<Backups>, ApiError> {
    let backups = api.cluster.backups();
    backups.ok_or_else(|| failed("this node cannot make snapshots yet".to_owned()))
}

async fn snapshot(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    api.ready_to_read(request).await?;
    let (name, pieces) = backups(api)?.snapshot().await.map_err(failed)?;
    let disposition = format!("attachment; filename=\"{name}\"");
    let mut response = response::file(pieces);
    if let Ok(disposition) = troop_stdx::header_value(disposition.as_bytes()) {
        response
            .headers_mut()
            .insert(header::CONTENT_DISPOSITION, disposition);
    }
    Ok(response)
}

async fn status(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let backups = backups(api)?;
    let last = backups.last().map_err(failed)?;
    Ok(response::ok(&json!(BackupState {
        target: backups.target().map(Target::to_string),
        failure: backups.failure(last.as_ref()),
        last: last.map(document),
    })))
}

async fn make(api: &ApiContext, _: &ApiRequest) -> ApiResult {
    let backups = backups(api)?;
    if backups.target().is_none() {
        return Err(ApiError::bad("backup_target is not set on this node"));
    }
    let made = backups.make().await.map_err(failed)?;
    Ok(response::json(StatusCode::CREATED, &json!(document(made))))
}

fn document(backup: LastBackup) -> Backup {
    Backup {
        name: backup.name,
        target: backup.target,
        node: backup.node,
        revision: backup.revision,
        bytes: backup.bytes,
        taken_at: backup.taken_at_ms / 1_000,
    }
}
