//! The recent requests that matched no route. Each of them links to the explanation of why it matched none.

use crate::form::Form;
use maud::{Html, html};
use troop_api_types::routing::{UnroutedRequest, UnroutedRequests};
use troop_web::query::written;

pub(super) fn section(unrouted: &UnroutedRequests) -> Html {
    html! { section #unrouted {
        h2 { "Requests that matched no route" }
        @if unrouted.data.is_empty() {
            p.empty {
                "The sample of the last ten minutes has no such request. The sample can miss rare requests, omits the ports of listener entities, "
                "and is empty if the setting " code { "request_sample" } " is off. Run " code { "troop tail" } " to see requests as they arrive."
            }
        } @else {
            div.scroll { table.cards {
                thead { tr { th scope="col" { "Request" } th.number scope="col" { "Estimated count" } } }
                tbody { @for request in &unrouted.data { tr {
                    th scope="row" { a.name href={ "/routing?show=unrouted&" (written(&fields(request))) "#found" } { (request.method) " " (request.url) } }
                    td.number data-label="Estimated count" { (request.requests) }
                } } }
            } }
            p.hint { "These requests are from a sample of the last ten minutes, which keeps no queries and no values of headers. Select a request to see why it matched no route." }
        }
    } }
}

/// Returns the values of the "Try a request" form for this unrouted request.
pub(super) fn form(request: &UnroutedRequest) -> Form {
    fields(request).into_iter().collect()
}

fn fields(request: &UnroutedRequest) -> [(&str, &str); 2] {
    [("method", &request.method), ("url", &request.url)]
}
