//! The Cluster page and its actions: joining and removing nodes, leadership transfer, voter changes, backups, Admin
//! tokens and roles.

mod access;
mod members;

use crate::{
    admin_api::{self, Refused, escape},
    badges::time_at,
    form::Form,
    headings::{heading, manual_link},
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
    pages::verdict,
};
use http::Method;
use maud::{Html, html};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use troop_api_types::{
    access::{AdminTokenList, RoleList},
    backups::BackupState,
    cluster::ClusterStatus,
    members::JoinTokenList,
};

pub(crate) async fn reply(request: &PageRequest, segments: &[&str]) -> PageResult {
    let is_get = request.method == Method::GET;
    match *segments {
        [] if is_get => Ok(page(request, None, None).await?.into()),
        ["snapshot"] if is_get => Ok(Reply::Raw(Box::new(
            request.api.download("/troop/snapshot").await?,
        ))),
        [action] if !is_get => act(request, action).await,
        // The page that results from a form has the form's action URL, so a later GET of that URL redirects to the
        // Cluster page.
        [_] => Ok(Reply::SeeOther("/cluster".to_owned())),
        _ => Err(PageError::NotFound),
    }
}

async fn act(request: &PageRequest, action: &str) -> PageResult {
    let typed = |name| request.form.get(name);
    let node = typed("node").and_then(|node| node.parse::<u64>().ok());
    let send = async |method, path: &str, body: Value| request.api.send(method, path, &body).await;
    let done = match (action, node) {
        ("join-token", _) => {
            match send(Method::POST, "/troop/tokens", json!({ "role": typed("role") })).await {
                Ok(token) => {
                    return Ok(
                        page(request, Some(members::joining(&admin_api::typed(token)?)), None)
                            .await?
                            .into(),
                    );
                }
                refused => refused,
            }
        }
        ("admin-token", _) => {
            let body = json!({ "name": typed("name"), "role": typed("role") });
            match send(Method::POST, "/troop/admin-tokens", body).await {
                Ok(token) => {
                    return Ok(
                        page(request, Some(access::new_token(&admin_api::typed(token)?)), None)
                            .await?
                            .into(),
                    );
                }
                refused => refused,
            }
        }
        ("role", _) => {
            let path = format!("/troop/admin-roles/{}", escape(typed("name").unwrap_or_default()));
            let saved = send(Method::PUT, &path, access::rights(&request.form)).await;
            if let Ok(saved) = &saved
                && let Some(conflicts) = access::conflicts(&admin_api::typed(saved.clone())?)
            {
                return Ok(page(request, Some(conflicts), None).await?.into());
            }
            saved
        }
        ("remove-role", _) => {
            let path = format!("/troop/admin-roles/{}", escape(typed("name").unwrap_or_default()));
            send(Method::DELETE, &path, Value::Null).await
        }
        ("lead", Some(node)) => send(Method::POST, "/troop/leader", json!({ "id": node })).await,
        ("voters", _) => {
            send(
                Method::POST,
                "/troop/voters",
                members::voter_change(&request.form),
            )
            .await
        }
        ("remove", Some(node)) => send(Method::DELETE, &format!("/troop/nodes/{node}"), Value::Null).await,
        ("backup", _) => send(Method::POST, "/troop/backups", json!({})).await,
        ("revoke", _) => {
            let id = escape(typed("token").unwrap_or_default());
            let list = if typed("kind") == Some("admin") {
                "admin-tokens"
            } else {
                "tokens"
            };
            send(Method::DELETE, &format!("/troop/{list}/{id}"), Value::Null).await
        }
        _ => return Err(PageError::NotFound),
    };
    match done {
        Ok(_) => Ok(Reply::SeeOther("/cluster".to_owned())),
        Err(refused) => {
            let message = html! { p.error role="alert" { (refused.explained("Nothing was changed")) } };
            Ok(page(request, Some(message), Some(action)).await?.into())
        }
    }
}

/// Renders the Cluster page. `refused` names the action that has just failed, whose form is filled in again with the
/// user's input.
async fn page(request: &PageRequest, message: Option<Html>, refused: Option<&str>) -> Result<Page, Refused> {
    let nothing = Form::default();
    let typed = |action: &str| {
        if refused == Some(action) {
            &request.form
        } else {
            &nothing
        }
    };
    let status: ClusterStatus = request.api.get_as(verdict::STATUS).await?;
    let join_tokens: Option<JoinTokenList> = optional(request, "/troop/tokens").await;
    let admin_tokens: Option<AdminTokenList> = optional(request, "/troop/admin-tokens").await;
    let RoleList { roles } = optional(request, "/troop/admin-roles").await.unwrap_or_default();
    let backups: Option<BackupState> = optional(request, "/troop/backups").await;
    let content = html! {
        (heading("Cluster", &html! { "Its nodes, and who may change it." (manual_link("operate/members")) }, &html! {}))
        @if let Some(message) = message { (message) }
        section #members data-live data-every="5" { (members::table(&status, request.api.is_admin())) }
        div.columns {
            @if let Some(list) = &join_tokens { section.card { (members::join(&list.tokens)) } }
            @if let Some(backups) = &backups { section.card { (backup(backups)) } }
            @if let Some(list) = &admin_tokens { section.card { (access::tokens(&list.tokens, &roles, typed("admin-token"))) } }
            @if admin_tokens.is_some() { section.card { (access::roles(&roles, typed("role"))) } }
        }
    };
    Ok(Page::new("Cluster", content))
}

/// Fetches the data for an optional section of the page. Returns `None` on any error, such as a missing permission, so
/// that the rest of the page is still shown.
async fn optional<T: DeserializeOwned>(request: &PageRequest, path: &str) -> Option<T> {
    request.api.find_as(path).await.ok().flatten()
}

fn backup(backups: &BackupState) -> Html {
    html! {
        h2 { "Backups" }
        @if let Some(failure) = &backups.failure { p.error { (failure) } }
        div.row {
            @if backups.target.is_some() { form method="post" action="/cluster/backup" { button { "Back up now" } } }
            a.button.quiet href="/cluster/snapshot" { "Download a backup" }
        }
        p.hint { "The file has the whole configuration with its secrets. " code { "troop snapshot restore FILE" } " makes a new cluster from it." }
        @match (&backups.target, &backups.last) {
            (None, _) => p.hint { "Set " code { "backup_target" } " to a directory or an S3 bucket, and the cluster makes backups by itself." },
            (Some(target), None) => p { "There is none at " (target) " yet." },
            (Some(_), Some(last)) => p { "The last one, " strong { (last.name) } ", has revision " (last.revision) ", of " (time_at(last.taken_at)) "." },
        }
    }
}
