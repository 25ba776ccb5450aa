//! Which page an address shows.

mod attention;
mod cluster;
mod entities;
mod history;
mod import;
mod load_file;
pub(crate) mod login;
mod names;
mod overview;
mod routing;
mod search;
mod start;
mod targets;
mod verdict;

use crate::page_request::{PageError, PageRequest, PageResult, Reply};
use http::Method;

pub(crate) async fn reply(request: &PageRequest) -> PageResult {
    let segments: Vec<&str> = request.segments.iter().map(String::as_str).collect();
    let is_post = request.method == Method::POST;
    match segments.as_slice() {
        [] if !is_post => overview::page(request).await,
        // The script of the pages listens to it.
        ["changes"] if !is_post => {
            let events = request.api.tried("/events").await;
            Ok(Reply::Raw(Box::new(events)))
        }
        ["search"] if !is_post => search::page(request).await,
        ["names", schema] if !is_post => names::page(request, schema).await,
        ["start", "file"] => load_file::page(request).await,
        ["start", "import"] => import::page(request).await,
        ["start", rest @ ..] => start::reply(request, rest).await,
        ["entities", rest @ ..] => entities::reply(request, rest).await,
        ["history", rest @ ..] => history::reply(request, rest).await,
        ["routing"] => routing::page(request).await,
        ["targets", rest @ ..] => targets::reply(request, rest).await,
        ["cluster", rest @ ..] => cluster::reply(request, rest).await,
        _ => Err(PageError::NotFound),
    }
}
