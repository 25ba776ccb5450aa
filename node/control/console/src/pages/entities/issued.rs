//! Lists the certificates that the `acme` plugin has issued. They are not entities, but users look for them on the
//! Certificates page.

use crate::{
    admin_api::AdminApi,
    json::{rows, text},
    schema::Kind,
};
use maud::{Html, html};
use serde_json::Value;

/// The maximum number of issued certificates to show, which equals the page size of entity lists.
const SHOWN: usize = 100;

/// Renders the table of ACME certificates on the Certificates page. Returns `None` if there are none, if the plugin is
/// not loaded, or if the user's role may not read them.
pub(super) async fn section(api: &AdminApi, kind: &Kind, words: Option<&str>) -> Option<Html> {
    if kind.schema != "certificates" {
        return None;
    }
    table(
        &api.local("/acme/certificates").await?,
        &words.unwrap_or_default().to_lowercase(),
    )
}

fn table(list: &Value, words: &str) -> Option<Html> {
    let issued: Vec<&Value> = rows(list, "data")
        .iter()
        .filter(|one| text(&one["host"]).contains(words))
        .collect();
    if issued.is_empty() {
        return None;
    }
    Some(html! {
        h2 { "Issued and renewed automatically" }
        div.scroll { table {
            thead { tr { @for title in ["Host", "Issuer", "Valid until"] { th scope="col" { (title) } } } }
            tbody { @for one in issued.iter().take(SHOWN) { tr {
                th scope="row" { (text(&one["host"])) }
                td { (text(&one["issuer_cn"])) }
                td { (text(&one["not_after"])) @if one["valid"] == false { " " span.badge.bad { "expired" } } }
            } } }
        } }
        @if issued.len() > SHOWN { p.hint { "There are more. Filter by host to see them." } }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn issued_certificates_are_listed_and_filtered() {
        let list = json!({"data": [{"host": "a.test", "valid": false}]});
        let shown = table(&list, "").unwrap().into_string();
        assert!(shown.contains("a.test") && shown.contains("expired"), "{shown}");
        assert!(table(&list, "b.test").is_none());
    }
}
