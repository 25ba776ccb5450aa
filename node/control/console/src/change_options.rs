//! The options that every form for a configuration change offers: a comment for the history, a staged roll-out or an
//! automatic rollback on errors, and a deadline for confirming the change.

use crate::{
    admin_api::{escape, with_query},
    form::Form,
    headings::manual_link,
};
use http::{HeaderMap, HeaderValue};
use maud::{Html, html};

/// The prefix of the input names for the change options. It cannot collide with an entity field, because field names
/// contain no colon.
pub(crate) const PREFIX: &str = "change:";
const COMMENT: &str = "change:comment";

struct Period {
    /// The name of the Admin API query parameter.
    name: &'static str,
    label: &'static str,
    before: &'static str,
    choices: [(&'static str, &'static str); 4],
}

const WATCH_TIMES: [(&str, &str); 4] = [
    ("30s", "30 seconds"),
    ("2m", "2 minutes"),
    ("10m", "10 minutes"),
    ("30m", "30 minutes"),
];

const PERIODS: [Period; 3] = [
    Period {
        name: "rollout",
        label: "Roll it out, and watch it",
        before: "stages of",
        choices: WATCH_TIMES,
    },
    Period {
        name: "guard",
        label: "Or undo it if errors rise",
        before: "watch for",
        choices: WATCH_TIMES,
    },
    Period {
        name: "confirm_within",
        label: "Undo it unless I confirm it",
        before: "within",
        choices: [
            ("1m", "1 minute"),
            ("5m", "5 minutes"),
            ("15m", "15 minutes"),
            ("1h", "1 hour"),
        ],
    },
];

pub(crate) fn inputs(typed: &Form) -> Html {
    html! {
        fieldset.part.options {
            legend { "This change" (manual_link("guides/safe-changes")) }
            div {
                label for="comment" { "Comment" }
                input #comment name=(COMMENT) value=[typed.get(COMMENT)] placeholder="Why, for the history" autocomplete="off";
            }
            @for period in &PERIODS { div {
                @let name = format!("{PREFIX}{}", period.name);
                label for=(period.name) { (period.label) }
                select id=(period.name) name=(name) {
                    option value="" { "no" }
                    @for (value, text) in period.choices {
                        option value=(value) selected[typed.get(&name) == Some(value)] { (period.before) " " (text) }
                    }
                }
            } }
        }
    }
}

/// Appends the roll-out, guard and confirmation periods that the user selected in the form to the Admin API path of a
/// write.
pub(crate) fn path(path: &str, typed: &Form) -> String {
    PERIODS.iter().fold(path.to_owned(), |path, period| {
        match typed.get(&format!("{PREFIX}{}", period.name)) {
            Some(value) => with_query(&path, &format!("{}={}", period.name, escape(value))),
            None => path,
        }
    })
}

pub(crate) fn comment(typed: &Form) -> Option<String> {
    typed
        .get(COMMENT)
        .map(|comment| comment.replace(char::is_control, " "))
}

/// Returns the request headers for a write, which carry the user's comment from the form.
pub(crate) fn headers(typed: &Form) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(comment) = comment(typed).and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok()) {
        headers.insert("x-troop-comment", comment);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_chosen_reaches_the_write() {
        let typed =
            Form::parse(b"change:comment=gr%C3%B6%C3%9Fer%09x&change:guard=2m&change:confirm_within=");
        assert_eq!(path("/services/a", &typed), "/services/a?guard=2m");
        assert_eq!(
            headers(&typed)["x-troop-comment"].as_bytes(),
            "größer x".as_bytes()
        );
        assert!(inputs(&typed).into_string().contains("value=\"2m\" selected"));
        assert_eq!(path("/config", &Form::default()), "/config");
    }
}
