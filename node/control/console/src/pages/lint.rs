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
    let found = api.local("/troop/lint").await.unwrap_or_default();
    let more = found["total"].as_u64().unwrap_or(0).saturating_sub(SHOWN as u64);
    html! {
        @for warning in rows(&found, "warnings").iter().take(SHOWN) {
            div.notice.warn { (Icon::Alert) div {
                strong.name { (text(&warning["place"])) } " " (text(&warning["message"]))
                ". Hint: " (text(&warning["hint"])) ". " code { (text(&warning["code"])) }
            } }
        }
        @if more > 0 { p.hint { "And " (more) " more: see " code { "GET /troop/lint" } "." } }
    }
}
