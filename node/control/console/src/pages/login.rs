//! The login page, which asks for an Admin token or leads to the identity provider.

use crate::{
    admin_api::escape,
    form::Form,
    page_request::{Page, PageRequest},
};
use maud::{Html, html};

/// The name prefix of the hidden inputs that carry another form through the login, if that form was submitted without a
/// session.
const PRESERVED_PREFIX: &str = "kept:";

/// Returns the URL of the login page, which redirects to `next` after the login.
pub(crate) fn address(next: &str) -> String {
    format!("/login?next={}", escape(next))
}

/// Returns the URL to redirect to after the login.
pub(crate) fn next(request: &PageRequest) -> String {
    within_console(request.query.get("next"))
}

/// Returns `next` only if it is a path within the console, to prevent an open redirect.
pub(crate) fn within_console(next: Option<&str>) -> String {
    let next = next.filter(|next| {
        next.starts_with('/')
            && !next.starts_with("//")
            && !next.contains('\\')
            && !next.contains(char::is_control)
    });
    next.unwrap_or("/").to_owned()
}

/// Extracts the values of the form whose submission was interrupted by the login.
pub(crate) fn preserved_form(form: &Form) -> Form {
    let pairs = form.pairs();
    pairs
        .filter_map(|(name, value)| Some((name.strip_prefix(PRESERVED_PREFIX)?, value)))
        .collect()
}

fn hidden(form: &Form, prefix: &str) -> Html {
    html! { @for (name, value) in form.pairs() { input type="hidden" name=(format!("{prefix}{name}")) value=(value); } }
}

/// Renders the page after a login that offers to resubmit the interrupted form.
pub(crate) fn repeat(next: &str, preserved_form: &Form) -> Page {
    let content = html! {
        h1 { "You are logged in" }
        form.card.narrow method="post" action=(next) {
            p { "What you typed before was not sent to the cluster yet." }
            (hidden(preserved_form, ""))
            div.row { button autofocus { "Send it" } a href="/" { "Cancel" } }
        }
    };
    Page::new("Logged in", content)
}

/// Renders the login page. `preserved_form` holds the values of an interrupted form, which can be resubmitted after the login.
pub(crate) fn page(next: &str, problem: Option<&str>, preserved_form: &Form, has_provider: bool) -> Page {
    let content = html! {
        h1 { "Log in" }
        @if let Some(problem) = problem { p.error role="alert" { (problem) } }
        @if has_provider && preserved_form.pairs().next().is_some() {
            // The typed values would not survive the way to the provider and back, so they stay in this tab.
            form.card.narrow method="post" action=(next) {
                (hidden(preserved_form, ""))
                div.row { a.button #sign-in href="/login/provider" target="_blank" { "Sign in, in a new tab" } button.quiet { "Then send it again" } }
            }
        } @else if has_provider {
            p { a.button #sign-in href=(format!("/login/provider?next={}", escape(next))) { "Sign in with your company's account" } }
        }
        form.card.narrow method="post" action=(address(next)) {
            (hidden(preserved_form, PRESERVED_PREFIX))
            label for="token" { "Admin token" }
            input #token type="password" name="token" required autofocus[!has_provider] autocomplete="current-password";
            p.hint { "On the machine of a node, " code { "troop admin-token create NAME --role admin" } " makes one. The file " code { "admin-token" }
                " in its data directory has one too, which works on that node." }
            button { "Log in" }
        }
    };
    Page::new("Log in", content)
}
