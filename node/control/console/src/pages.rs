//! Routes each request path to its page handler.

mod attention;
mod blocks;
mod cluster;
mod entities;
mod flow;
mod guarded;
mod history;
mod import;
mod lint;
mod load_file;
pub(crate) mod login;
mod names;
mod overview;
mod route_access;
mod routing;
mod search;
mod start;
mod targets;
mod traffic;
mod usage;
mod verdict;

use crate::{
    headings::above,
    manual,
    page_request::{Page, PageError, PageRequest, PageResult, Reply},
};
use http::Method;
use maud::html;

pub(crate) async fn reply(request: &PageRequest) -> PageResult {
    let segments: Vec<&str> = request.segments.iter().map(String::as_str).collect();
    let is_post = request.method == Method::POST;
    match segments.as_slice() {
        [] if !is_post => overview::page(request).await,
        // This event stream tells the console's JavaScript about configuration changes.
        ["changes"] if !is_post => {
            let events = request.api.get_tentative("/events").await;
            Ok(Reply::Raw(Box::new(events)))
        }
        ["search"] if !is_post => search::page(request).await,
        ["names", schema] if !is_post => names::page(request, schema).await,
        ["start", "file"] => load_file::page(request).await,
        ["start", "import"] => import::page(request).await,
        ["start", rest @ ..] => start::reply(request, rest).await,
        ["entities", rest @ ..] => entities::reply(request, rest).await,
        ["history", rest @ ..] => history::reply(request, rest).await,
        ["access"] if !is_post => route_access::page(request).await,
        ["routing"] => routing::page(request).await,
        ["targets", rest @ ..] => targets::reply(request, rest).await,
        ["cluster", rest @ ..] => cluster::reply(request, rest).await,
        ["usage"] if !is_post => usage::page(request).await,
        ["usage", "csv"] if !is_post => usage::csv(request).await,
        ["traffic"] if !is_post => traffic::page(request, None).await,
        ["traffic", "live"] if !is_post => traffic::live_page(request).await,
        ["traffic", group] if !is_post => traffic::page(request, Some(group)).await,
        ["blocks", rest @ ..] if is_post => blocks::reply(request, rest).await,
        ["guards", rest @ ..] => guarded::reply(request, rest).await,
        ["manual", path @ ..] if !is_post => manual_page(path),
        _ => Err(PageError::NotFound),
    }
}

fn manual_page(segments: &[&str]) -> PageResult {
    let path = if segments.is_empty() {
        manual::CONTENTS.to_owned()
    } else {
        segments.join("/")
    };
    if let Some(address) = manual::replacement_of(&path) {
        return Ok(Reply::SeeOther(address));
    }
    let (title, text) = manual::page(&path).ok_or(PageError::NotFound)?;
    let content = html! {
        @if !segments.is_empty() { (above("/manual", "Manual")) }
        article.card.prose { (text) }
    };
    Ok(Page::new(title, content).into())
}
