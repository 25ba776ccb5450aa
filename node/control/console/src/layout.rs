//! The frame of every page, and the headers that restrict browsers: no script, style or address of another host,
//! and no page that shows this one inside itself.

use crate::{
    admin_api::AdminApi,
    assets,
    page_request::{Page, Section},
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use maud::{DOCTYPE, Markup, html};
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
    // Without a referrer, browsers do not name the page that sends a form either.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

const NAVIGATION: [(Section, &str, &str); 6] = [
    (Section::Overview, "/", "Overview"),
    (Section::Entities, "/entities", "Entities"),
    (Section::Routing, "/routing", "Routing"),
    (Section::Targets, "/targets", "Targets"),
    (Section::History, "/history", "History"),
    (Section::Cluster, "/cluster", "Cluster"),
];

/// `login` is the Admin API for the person who is logged in.
pub(crate) fn page(status: StatusCode, page: &Page, login: Option<&AdminApi>) -> Response {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (page.title) " – troop" }
                link rel="stylesheet" href=(assets::STYLE);
                link rel="icon" href=(assets::ICON) type="image/svg+xml";
                script src=(assets::SCRIPT) defer {}
            }
            body {
                a.skip href="#content" { "Skip to the content" }
                header.top {
                    a.brand href="/" { "troop" }
                    @if page.section != Section::Login {
                        (navigation(page.section))
                        form.search role="search" action="/search" data-search[page.searched.is_some()] {
                            input #q type="search" name="q" value=[page.searched.as_deref()] autofocus[page.searched.is_some()] aria-label="Search entities"
                                placeholder="Search names, hosts, paths, tags, ids" autocomplete="off";
                        }
                    }
                    @if let Some(api) = login {
                        @if let Some(caller) = api.caller() { small title="Your name and role" { (caller.name) ", " (caller.role.name) } }
                        form method="post" action="/logout" { button.quiet { "Log out" } }
                    }
                }
                main #content tabindex="-1" {
                    @if let Some(revision) = page.changed { (saved(revision, login.is_none_or(AdminApi::may_undo))) }
                    @if page.lacks_quorum {
                        p.warn role="status" { "The cluster has no quorum now. You see what this node has stored, and nothing can be changed." }
                    }
                    (page.content)
                }
                p #connection .offline hidden role="status" { "This node does not answer. The page shows its last state." }
            }
        }
    };
    response(status, document)
}

fn saved(revision: u64, may_undo: bool) -> Markup {
    html! {
        p #saved .good.row role="status" {
            span { "Saved as " a href=(format!("/history/{revision}")) { "revision " (revision) } "." }
            @if may_undo { a.button.quiet href=(format!("/history/{revision}/undo")) { "Undo" } }
        }
    }
}

fn navigation(current: Section) -> Markup {
    html! {
        nav aria-label="Sections" {
            @for (section, address, name) in NAVIGATION {
                a href=(address) aria-current=[(section == current).then_some("page")] { (name) }
            }
        }
    }
}

/// `section` is where the person was.
pub(crate) fn error(
    status: StatusCode,
    message: &str,
    section: Section,
    login: Option<&AdminApi>,
) -> Response {
    let title = match status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::FORBIDDEN => "Not allowed",
        status if status.is_client_error() => "This cannot be done",
        _ => "This does not work now",
    };
    let back = NAVIGATION.iter().find(|(own, ..)| *own == section);
    let (_, address, name) = back.unwrap_or(&NAVIGATION[0]);
    let content = html! {
        h1 { (title) }
        p.error role="alert" { (message) }
        p { a href=(address) { "Back to " (name) } }
    };
    page(status, &Page::new(section, title, content), login)
}

/// `address` is one of the console.
pub(crate) fn see_other(address: &str) -> Response {
    let mut response = response(StatusCode::SEE_OTHER, html! {});
    let address = HeaderValue::from_str(address).unwrap_or(HeaderValue::from_static("/"));
    response.headers_mut().insert(header::LOCATION, address);
    response
}

fn response(status: StatusCode, document: Markup) -> Response {
    let mut response = Response::new(Body::Whole(Bytes::from(document.into_string())));
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}
