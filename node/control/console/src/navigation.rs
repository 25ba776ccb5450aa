//! The navigation sidebar. It omits pages that the user's role may not see. On a narrow screen it is hidden behind a
//! menu button.

use crate::{admin_api::AdminApi, assets, frame::Frame, icons::Icon};
use maud::{Html, html};

pub(crate) struct Entry {
    pub(crate) address: &'static str,
    pub(crate) name: &'static str,
    icon: Icon,
    shown: Shown,
}

enum Shown {
    Always,
    /// The entry is always shown, with the number of entities of this type.
    Counted(&'static str),
    /// The entry is shown only if at least one entity of this type exists, because few clusters use the type.
    IfAny(&'static str),
    ToRolesForAll,
}

const fn entry(address: &'static str, name: &'static str, icon: Icon, shown: Shown) -> Entry {
    Entry {
        address,
        name,
        icon,
        shown,
    }
}

const OVERVIEW: Entry = entry("/", "Overview", Icon::Overview, Shown::Always);
#[rustfmt::skip]
const GROUPS: [(&str, &[Entry]); 3] = [
    ("", &[OVERVIEW, entry("/traffic", "Traffic", Icon::Traffic, Shown::Always), entry("/usage", "Usage", Icon::Usage, Shown::Always)]),
    ("Configuration", &[
        entry("/entities/services", "Services", Icon::Service, Shown::Counted("services")),
        entry("/entities/routes", "Routes", Icon::Route, Shown::Counted("routes")),
        entry("/entities/listeners", "Listeners", Icon::Request, Shown::IfAny("listeners")),
        entry("/entities/plugins", "Plugins", Icon::Plugin, Shown::Counted("plugins")),
        entry("/entities/consumers", "Consumers", Icon::Consumer, Shown::Counted("consumers")),
        entry("/entities/consumer_groups", "Consumer groups", Icon::Group, Shown::IfAny("consumer_groups")),
        entry("/entities/upstreams", "Upstreams", Icon::Upstream, Shown::Counted("upstreams")),
        entry("/entities/certificates", "Certificates", Icon::Certificate, Shown::Counted("certificates")),
        entry("/entities", "All entities", Icon::Entities, Shown::Always),
    ]),
    ("Operation", &[
        entry("/routing", "Routing", Icon::Request, Shown::Always),
        entry("/access", "Access", Icon::Consumer, Shown::Always),
        entry("/entities/caller-blocks", "Blocks", Icon::Guard, Shown::IfAny("caller_blocks")),
        entry("/history", "History", Icon::History, Shown::ToRolesForAll),
        entry("/cluster", "Cluster", Icon::Cluster, Shown::ToRolesForAll),
    ]),
];

pub(crate) fn sidebar(frame: &Frame<'_>) -> Html {
    let current = current(frame).map(|entry| entry.address);
    html! {
        aside #menu .sidebar popover {
            (brand())
            nav #sections aria-label="Sections" data-live { @for (group, entries) in GROUPS {
                @if !group.is_empty() { p { (group) } }
                @for entry in entries.iter().filter(|entry| entry.is_shown(frame)) {
                    a href=(entry.address) aria-current=[(current == Some(entry.address)).then_some("page")] {
                        (entry.icon) span { (entry.name) }
                        @if let Some(count) = entry.count(frame) { " " small { (count) } }
                    }
                }
            } }
            footer {
                a href="/manual" { (Icon::Manual) span { "Manual" } }
                small #version title="The version of this node" { "v" (env!("CARGO_PKG_VERSION")) }
            }
        }
    }
}

pub(crate) fn brand() -> Html {
    html! { a.brand href="/" { img src=(assets::ICON) alt="" width="28" height="28"; "troop" } }
}

/// Returns the sidebar entry to which the current page belongs, or else the overview.
pub(crate) fn parent_entry(frame: &Frame<'_>) -> &'static Entry {
    current(frame).unwrap_or(&OVERVIEW)
}

fn current(frame: &Frame<'_>) -> Option<&'static Entry> {
    let entries = GROUPS.into_iter().flat_map(|(_, entries)| entries);
    entries.filter(|entry| entry.is_shown(frame)).find(|entry| {
        let rest = frame.path.strip_prefix(entry.address);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

impl Entry {
    fn is_shown(&self, frame: &Frame<'_>) -> bool {
        match self.shown {
            Shown::Always | Shown::Counted(_) => true,
            Shown::IfAny(_) => self.count(frame).is_some_and(|count| count > 0),
            Shown::ToRolesForAll => frame.api.is_none_or(AdminApi::sees_all),
        }
    }

    fn count(&self, frame: &Frame<'_>) -> Option<u64> {
        match self.shown {
            Shown::Counted(schema) | Shown::IfAny(schema) => frame.counts.counts.get(schema).copied(),
            Shown::Always | Shown::ToRolesForAll => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entry_that_a_page_is_below_is_marked() {
        for (path, name) in [
            ("/", Some("Overview")),
            ("/entities/routes/cart/edit", Some("Routes")),
            ("/entities/vaults", Some("All entities")),
            ("/history/7", Some("History")),
            ("/search", None),
        ] {
            let frame = Frame {
                path,
                ..Frame::default()
            };
            assert_eq!(current(&frame).map(|entry| entry.name), name, "{path}");
        }
    }
}
