//! Who can reach each route. It is the response to `/troop/access`, and the output of `troop access`.

use crate::routing::NamedRecord;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AccessPage {
    pub data: Vec<RouteAccess>,
    /// The value of `offset` that requests the next page, or `None` on the last page.
    pub offset: Option<Uuid>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteAccess {
    pub route: NamedRecord,
    pub hosts: Vec<String>,
    pub paths: Vec<String>,
    pub methods: Vec<String>,
    /// Who can reach the route. With several backends, this describes the backend that admits the most clients.
    pub audience: Audience,
    /// What decides the audience. The list is empty if nothing restricts the route.
    pub decided_by: Vec<Restriction>,
}

/// Who can reach a route. A greater value admits more clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    Nobody,
    /// Only clients with a credential.
    Authenticated,
    /// Clients need no credential, but they must pass another check, such as a list of allowed addresses.
    Restricted,
    Everybody,
    /// A script or a custom plugin runs on the route, and may admit or refuse anybody.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The name of the plugin, or `None` for a restriction of the route, its service or its listeners.
    pub plugin: Option<String>,
    /// The id of the plugin instance, if the role may see it.
    pub id: Option<Uuid>,
    /// The restriction in words, such as `acl of the service (allow: staff)`.
    pub text: String,
}

impl Audience {
    pub fn text(self) -> &'static str {
        match self {
            Audience::Nobody => "nobody",
            Audience::Authenticated => "clients with a credential",
            Audience::Restricted => "some clients without a credential",
            Audience::Everybody => "everybody",
            Audience::Unknown => "unknown",
        }
    }
}

impl RouteAccess {
    /// Returns the methods, hosts and paths of the route as one text.
    pub fn requests(&self) -> String {
        let lists = [&self.methods, &self.hosts, &self.paths].into_iter();
        Vec::from_iter(lists.filter(|list| !list.is_empty()).map(|list| list.join(","))).join(" ")
    }
}
