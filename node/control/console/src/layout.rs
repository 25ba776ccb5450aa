//! The HTML layout shared by all pages, and the security headers. These forbid scripts, styles and requests that
//! involve other hosts, and forbid embedding the page in a frame.

use crate::{admin_api::AdminApi, assets, frame::Frame, guards, icons::Icon, navigation, page_request::Page};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use maud::{DOCTYPE, Html, html};
use troop_admin::{Body, Response};

const HEADERS: [(HeaderName, &str); 6] = [
    (header::CONTENT_TYPE, "text/html; charset=utf-8"),
    (header::CACHE_CONTROL, "no-store"),
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // `no-referrer` is not used, because browsers would then also omit the origin when they submit a form.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

pub(crate) fn page(status: StatusCode, page: &Page, frame: &Frame<'_>) -> Response {
    let body = html! {
        a.skip href="#content" { "Skip to the content" }
        (navigation::sidebar(frame))
        header.top {
            button.menu popovertarget="menu" aria-label="Menu" { (Icon::Menu) }
            (navigation::brand())
            form.search role="search" action="/search" data-search[page.searched.is_some()] {
                (Icon::Search)
                input #q type="search" name="q" value=[page.searched.as_deref()] autofocus[page.searched.is_some()] aria-label="Search entities"
                    placeholder="Search names, hosts, paths, tags, ids" autocomplete="off";
                kbd aria-hidden="true" { "/" }
            }
            @if frame.is_logged_in { form.caller method="post" action="/logout" {
                @if let Some(caller) = frame.api.and_then(AdminApi::caller) {
                    small.name title="Your name and role" { (caller.name) ", " (caller.role.name) }
                }
                button.quiet.small { "Log out" }
            } }
        }
        main #content tabindex="-1" {
            div.lead {
                @if let Some(revision) = page.changed { (saved(revision, frame)) }
                @if page.lacks_quorum {
                    p.warn role="status" { "The cluster has no quorum now. You see what this node has stored, and nothing can be changed." }
                }
                (page.lead)
            }
            div.content { (page.content) }
            // The style sheet moves the banners to the top, but never puts the banner of a finished change above an
            // alert.
            @if let Some(api) = frame.api.filter(|_| status.is_success() && frame.path != "/guards") { (guards::banners(frame, api)) }
        }
        p #connection .offline hidden role="status" { "This node does not answer. The page shows its last state." }
    };
    response(status, document(&page.title, "console", &body))
}

/// Renders a page without navigation, for the login.
pub(crate) fn login(status: StatusCode, page: &Page) -> Response {
    let body = html! { main #content { (navigation::brand()) (page.content) } p #connection hidden {} };
    response(status, document(&page.title, "login", &body))
}

fn document(title: &str, class: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " – troop" }
                link rel="stylesheet" href=(assets::STYLE);
                link rel="icon" href=(assets::ICON) type="image/svg+xml";
                script src=(assets::SCRIPT) defer {}
            }
            body class=(class) { (body) }
        }
    }
}

/// Renders the "Saved as revision N" notice. It is omitted for a guarded change, whose banner has more detail and
/// updates itself.
fn saved(revision: u64, frame: &Frame<'_>) -> Html {
    let is_guarded = frame.guards.iter().any(|guard| guard.revision == revision);
    html! { @if !is_guarded {
        p #saved .good.row role="status" {
            span { "Saved as "
                @if frame.api.is_none_or(AdminApi::sees_all) { a href=(format!("/history/{revision}")) { "revision " (revision) } } @else { "revision " (revision) }
            "." }
            @if frame.api.is_none_or(AdminApi::is_admin) { a.button.quiet.small href=(format!("/history/{revision}/undo")) { "Undo" } }
        }
    } }
}

/// Renders the warnings about a successful change, with a link to continue to the page `next`.
pub(crate) fn warned(warnings: &[String], next: &str, frame: &Frame<'_>) -> Response {
    let title = "Saved, with a warning";
    let content = html! {
        h1 { (title) }
        @for warning in warnings { p.warn role="alert" { (warning) } }
        a.button href=(next) { "Continue" }
    };
    page(StatusCode::OK, &Page::new(title, content), frame)
}

pub(crate) fn error(status: StatusCode, message: &str, frame: &Frame<'_>) -> Response {
    let title = match status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        status if status.is_client_error() => "This cannot be done",
        _ => "This does not work now",
    };
    let back = navigation::parent_entry(frame);
    let content = html! {
        h1 { (title) }
        p.error role="alert" { (message) }
        p { a href=(back.address) { "Back to " (back.name) } }
    };
    page(status, &Page::new(title, content), frame)
}

/// Returns a 303 redirect. `address` must be a path within the console.
pub(crate) fn see_other(address: &str) -> Response {
    let mut response = response(StatusCode::SEE_OTHER, html! {});
    let address = troop_stdx::header_value(address).unwrap_or(HeaderValue::from_static("/"));
    response.headers_mut().insert(header::LOCATION, address);
    response
}

fn response(status: StatusCode, document: Html) -> Response {
    let mut response = Response::new(Body::Whole(Bytes::from(document.into_string())));
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}
