//! The gravest warnings about the configuration, on the overview.

use crate::{
    admin_api::AdminApi,
    icons::Icon,
    json::{rows, text},
};
use maud::{Markup, html};

/// More would push the traffic off the screen.
const SHOWN: usize = 5;

/// Empty if there are none.
pub(super) async fn notices(api: &AdminApi) -> Markup {
    shown(&api.local("/troop/lint").await.unwrap_or_default())
}

fn shown(found: &serde_json::Value) -> Markup {
    let more = found["total"].as_u64().unwrap_or(0).saturating_sub(SHOWN as u64);
    html! {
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
    fn the_first_warnings_are_shown_and_the_others_counted() {
        assert_eq!(shown(&json!({"warnings": [], "total": 0})).0, "");
        let all = vec![json!({"code": "c", "place": "<a>", "message": "m", "hint": "h"}); 7];
        let page = shown(&json!({"warnings": all, "total": 7})).0;
        let notice = "&lt;a&gt;</strong> m. Hint: h. <code>c</code>";
        assert_eq!(page.matches(notice).count(), SHOWN, "{page}");
        assert!(page.contains("And 2 more"), "{page}");
    }
}
