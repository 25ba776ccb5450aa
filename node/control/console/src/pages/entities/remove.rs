//! Deleting a record. The page before it shows what goes along. What prevents it can be deleted with it, if it is
//! little enough to be looked at.

use super::dependents::{Dependents, link};
use crate::{
    admin_api::Refused,
    json::name_of,
    page_request::{Page, PageRequest, PageResult, Reply, Section},
    schema::{Kind, Kinds},
};
use http::Method;
use maud::html;
use serde_json::{Value, json};

const SHOWN: usize = 20;
/// Kong: the name of the error for a record that others use.
const IN_USE: &str = "foreign key violation";

pub(crate) async fn page(request: &PageRequest, kinds: &Kinds, kind: &Kind, id: &str) -> PageResult {
    let path = kind.record(id);
    let record = request.api.get(&path).await?;
    let mut failure = None;
    if request.method == Method::POST {
        match delete(request, &path).await {
            Ok(()) => return Ok(Reply::Changed(format!("/entities/{}", kind.path))),
            Err(refused) => failure = Some(refused),
        }
    }
    let refused = request
        .api
        .send(Method::DELETE, &format!("{path}?dry_run=1"), &Value::Null)
        .await
        .err();
    let along = Dependents::of(&request.api, kinds, kind, id, SHOWN + 1).await?;
    let is_little = along.iter().all(|list| list.records.len() <= SHOWN);
    // Only this reason is gone when the others are deleted too.
    let is_in_use = refused
        .as_ref()
        .is_some_and(|refused| refused.document["name"] == IN_USE && !along.is_empty());
    let content = html! {
        h1 { "Delete " (name_of(&record)) "?" }
        @if let Some(failure) = &failure { p.error role="alert" { (failure.explained("Nothing was deleted")) } }
        @else if let Some(refused) = refused.as_ref().filter(|_| !is_in_use) {
            p.error role="alert" { "It cannot be deleted: " (refused.message()) }
        }
        @if is_in_use || refused.is_none() && !along.is_empty() {
            p { @if is_in_use { "It cannot be deleted alone, because these use it:" } @else { "These are deleted with it:" } }
            @for list in &along {
                h3 { (list.title()) }
                ul { @for record in list.records.iter().take(SHOWN) { li { (link(list.listed, record)) } }
                    @if list.records.len() > SHOWN { li { "… and more" } } }
            }
        }
        form.row method="post" action=(request.address) {
            @if refused.is_none() { button.danger { "Delete" } }
            @else if is_in_use && is_little {
                // A record that uses it and is not shown here prevents the change.
                @for list in &along { @if let Some(listed) = list.listed { @for other in &list.records {
                    input type="hidden" name="with" value=(listed.record(other["id"].as_str().unwrap_or_default()));
                } } }
                button.danger { "Delete all of them" }
            }
            a href=(kind.address(id)) { "Cancel" }
        }
        @if refused.is_none() || is_in_use && is_little { p.hint {
            @if is_in_use { "What belongs to them, such as their plugins, is deleted too. " }
            "You can undo it afterwards."
        } }
    };
    Ok(Page::new(Section::Entities, "Delete", content).into())
}

/// The record, after those that use it. All of them or none, so that one undo brings all back.
async fn delete(request: &PageRequest, path: &str) -> Result<(), Refused> {
    let others: Vec<&str> = request.form.all("with").collect();
    if others.is_empty() {
        return request
            .api
            .send(Method::DELETE, path, &Value::Null)
            .await
            .map(drop);
    }
    let operations: Vec<Value> = others
        .into_iter()
        .chain([path])
        .map(|path| json!({ "method": "DELETE", "path": path }))
        .collect();
    let body = json!({ "operations": operations });
    request
        .api
        .send(Method::POST, "/troop/batch", &body)
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::IN_USE;
    use crate::example_api::{json_response, response_to, text};
    use bytes::Bytes;
    use http::{Method, Request};
    use serde_json::{Value, json};
    use troop_admin::Response;

    fn with_a_route(request: &Request<Bytes>, status: u16, refused: &Value) -> Response {
        match (request.method(), request.uri().path()) {
            (&Method::DELETE, _) => json_response(status, refused),
            (_, "/endpoints") => {
                let endpoints = [
                    "/services/{services}",
                    "/routes/{routes}",
                    "/services/{services}/routes/{routes}",
                ];
                json_response(200, &json!({ "data": endpoints }))
            }
            (_, "/services/shop") => json_response(200, &json!({ "id": "1", "name": "shop" })),
            _ => json_response(200, &json!({ "data": [{ "id": "2", "name": "cart" }] })),
        }
    }

    #[test]
    fn only_what_uses_a_record_is_offered_to_be_deleted_with_it() {
        let path = "/entities/services/shop/delete";
        let in_use = |request: &Request<Bytes>| {
            with_a_route(
                request,
                400,
                &json!({ "name": IN_USE, "message": "a route uses it" }),
            )
        };
        let page = text(&response_to(in_use, path, None));
        assert!(
            page.contains("because these use it") && page.contains("value=\"/routes/2\""),
            "{page}"
        );
        let forbidden = |request: &Request<Bytes>| {
            with_a_route(
                request,
                403,
                &json!({ "message": "this needs the right to write" }),
            )
        };
        let page = text(&response_to(forbidden, path, None));
        assert!(
            page.contains("It cannot be deleted: this needs the right to write") && !page.contains("cart"),
            "{page}"
        );
    }
}
