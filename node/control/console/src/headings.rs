//! The header of a page: the link to its parent page, its title, its description and its buttons.

use crate::{icons::Icon, manual};
use maud::{Html, html};

/// Maps entity types to the guide in the manual that explains them. Other types link to their section of the reference.
const GUIDES: [(&str, &str); 12] = [
    ("caller_blocks", "operate/incidents#blocks"),
    ("services", "concepts/entities"),
    ("listeners", "guides/listeners"),
    ("routes", "guides/routing"),
    ("plugins", "concepts/plugins"),
    ("consumers", "guides/authentication"),
    ("consumer_groups", "guides/rate-limiting#consumer-groups"),
    ("upstreams", "guides/load-balancing"),
    ("certificates", "guides/tls"),
    ("snis", "guides/tls"),
    ("ca_certificates", "guides/tls#tls-to-services"),
    ("vaults", "guides/secrets"),
];

pub(crate) fn heading(title: &str, about: &Html, actions: &Html) -> Html {
    html! { header.head { div { h1 { (title) } p.about { (about) } } div.row { (actions) } } }
}

/// Renders the link back to the parent page.
pub(crate) fn above(address: &str, name: &str) -> Html {
    html! { p.above { a href=(address) { (Icon::Back) (name) } } }
}

/// Renders a link to a page or section of the manual. Renders nothing if it does not exist, as for a custom plugin.
pub(crate) fn manual_link(place: &str) -> Html {
    html! { @if manual::has(place) { " " a.manual href=(format!("/manual/{place}")) { (Icon::Manual) "Manual" } } }
}

pub(crate) fn manual_of_kind(schema: &str) -> Html {
    match GUIDES
        .iter()
        .find(|(entity_type, guide)| *entity_type == schema && manual::has(guide))
    {
        Some((_, guide)) => manual_link(guide),
        None => manual_of_fields(schema, None),
    }
}

/// Renders a link to the field reference of an entity type or of a plugin.
pub(crate) fn manual_of_fields(schema: &str, plugin: Option<&str>) -> Html {
    match plugin.filter(|_| schema == "plugins") {
        Some(plugin) => manual_link(&format!("reference/plugins/{plugin}")),
        None => manual_link(&format!("reference/entities#{schema}")),
    }
}
