//! Shows the most severe lint warnings about the configuration on the overview page.

use crate::{
    admin_api::AdminApi,
    icons::Icon,
    json::{rows, text},
};
use maud::{Html, html};
use std::time::Duration;

/// The maximum number of lint warnings on the overview. More would push the traffic graphs off the screen.
const SHOWN: usize = 5;
/// How long the overview waits for the lint results. A slower check continues in the background, and a later refresh of
/// the page shows its result.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Renders the lint warnings. The result is empty only if the check succeeded and found none.
pub(super) async fn notices(api: &AdminApi) -> Html {
    let found = tokio::time::timeout(WAIT_MAX, api.local("/troop/lint")).await;
    shown(&found.ok().flatten().unwrap_or_default())
}

fn shown(found: &serde_json::Value) -> Html {
    let more = found["total"].as_u64().unwrap_or(0).saturating_sub(SHOWN as u64);
    html! {
        @if found.is_null() { p.hint { "The configuration was not checked for warnings: see " code { "GET /troop/lint" } "." } }
        @for warning in rows(found, "warnings").iter().take(SHOWN) {
            div.notice.warn { (Icon::Alert) div {
                strong.name { (text(&warning["place"])) } " " (text(&warning["message"]))
                ". Hint: " (text(&warning["hint"])) ". " code { (text(&warning["code"])) }
            } }
        }
        @if more > 0 { p.hint { "And " (more) " more: see " code { "GET /troop/lint" } "." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_check_without_a_result_is_named() {
        assert!(shown(&json!(null)).into_string().contains("was not checked"));
    }

    #[test]
    fn the_first_warnings_are_shown_and_the_others_counted() {
        assert_eq!(shown(&json!({"warnings": [], "total": 0})).into_string(), "");
        let all = vec![json!({"code": "c", "place": "<a>", "message": "m", "hint": "h"}); 7];
        let page = shown(&json!({"warnings": all, "total": 7})).into_string();
        let notice = "&lt;a&gt;</strong> m. Hint: h. <code>c</code>";
        assert_eq!(page.matches(notice).count(), SHOWN, "{page}");
        assert!(page.contains("And 2 more"), "{page}");
    }
}
