//! Line icons on a 24 by 24 grid. They are inlined as SVG, so that they inherit the text color.

use maud::{Output, ToHtml, html};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Icon {
    Overview,
    Traffic,
    Usage,
    Service,
    Route,
    Plugin,
    Consumer,
    Group,
    Upstream,
    Certificate,
    Entities,
    Request,
    Target,
    History,
    Cluster,
    Manual,
    Search,
    Menu,
    Back,
    Add,
    Edit,
    Delete,
    Good,
    Alert,
    Guard,
}

impl Icon {
    pub(crate) fn of_kind(schema: &str) -> Icon {
        match schema {
            "services" => Icon::Service,
            "routes" => Icon::Route,
            "listeners" => Icon::Request,
            "plugins" => Icon::Plugin,
            "consumers" => Icon::Consumer,
            "consumer_groups" | "acls" => Icon::Group,
            "caller_blocks" => Icon::Guard,
            "upstreams" => Icon::Upstream,
            "targets" => Icon::Target,
            "certificates" | "ca_certificates" | "snis" | "vaults" => Icon::Certificate,
            _ => Icon::Entities,
        }
    }

    fn path(self) -> &'static str {
        match self {
            Icon::Overview => "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
            Icon::Traffic => "M3 13h4l3-8 4 14 3-6h4",
            Icon::Usage => "M4 20h16M7 16v-4M12 16V5M17 16V9",
            Icon::Service => "M4 4h16v6.5H4zM4 13.5h16V20H4zM8 7.25h.1M8 16.75h.1",
            Icon::Route => "M3 12h5c4 0 3-6 7-6h5M8 12c4 0 3 6 7 6h5M17 3l3 3-3 3M17 15l3 3-3 3",
            Icon::Plugin => "M9 3v4M15 3v4M6 7h12v4a6 6 0 0 1-12 0zM12 17v4",
            Icon::Consumer => "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M5 20c1-6 13-6 14 0",
            Icon::Group => {
                "M9 6a3 3 0 1 0 0 6 3 3 0 0 0 0-6M3 19c1-5 11-5 12 0M16 6a3 3 0 0 1 0 6M18 15.5c2 .5 3 2 3 3.5"
            }
            Icon::Upstream => "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4",
            Icon::Certificate => "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3M12 15v1",
            Icon::Entities => "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
            Icon::Request => "M21 3L3 10l7 4 4 7zM21 3L10 14",
            Icon::Target => "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8M12 12h.1",
            Icon::History => "M4 13a8 8 0 1 0 2-6.5L4 9M4 4v5h5M12 8v5l3 2",
            Icon::Cluster => {
                "M12 3a3 3 0 1 0 0 6 3 3 0 0 0 0-6M5 15a3 3 0 1 0 0 6 3 3 0 0 0 0-6M19 15a3 3 0 1 0 0 6 3 3 0 0 0 0-6M10 9l-3 6M14 9l3 6M8 18h8"
            }
            Icon::Manual => "M12 7C10 5 6 5 3 5v13c3 0 7 0 9 2 2-2 6-2 9-2V5c-3 0-7 0-9 2v13",
            Icon::Search => "M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14M16 16l5 5",
            Icon::Menu => "M4 6h16M4 12h16M4 18h16",
            Icon::Back => "M14 6l-6 6 6 6",
            Icon::Add => "M12 5v14M5 12h14",
            Icon::Edit => "M4 20l1-5L16 4l4 4L9 19zM13 7l4 4",
            Icon::Delete => "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
            Icon::Good => "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M8 12l3 3 5-6",
            Icon::Alert => "M12 4L2 20h20zM12 10v4M12 17h.1",
            Icon::Guard => "M12 3L4 6v6c0 5 4 8 8 9 4-1 8-4 8-9V6zM9 12l2 2 4-4",
        }
    }
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(self.path()) {} } });
    }
}
