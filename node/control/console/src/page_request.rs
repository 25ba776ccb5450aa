//! What a page gets, and what it returns.

use crate::{
    admin_api::{AdminApi, Refused},
    form::Form,
    traffic::TrafficHistory,
};
use http::Method;
use maud::Markup;
use std::sync::Arc;
use troop_admin::Response;

pub(crate) struct PageRequest {
    /// `GET` or `POST`.
    pub(crate) method: Method,
    /// With its query, as the browser sent it.
    pub(crate) address: String,
    /// Decoded segments of the path.
    pub(crate) segments: Vec<String>,
    pub(crate) query: Form,
    pub(crate) form: Form,
    pub(crate) api: AdminApi,
    pub(crate) traffic: Arc<TrafficHistory>,
    pub(crate) is_logged_in: bool,
}

/// A whole page. The layout adds the rest.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) section: Section,
    pub(crate) content: Markup,
    /// The revision that the person at the browser has just made.
    pub(crate) changed: Option<u64>,
    /// The words in the search field, on the page with their results.
    pub(crate) searched: Option<String>,
    /// Whether it shows what this node has stored, because there is no quorum.
    pub(crate) lacks_quorum: bool,
}

/// The entry of the navigation that is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Entities,
    Routing,
    Targets,
    History,
    Cluster,
    /// Without navigation: nobody is logged in.
    Login,
    None,
}

pub(crate) enum Reply {
    Page(Page),
    /// After a change: the browser loads this address. Reloading it repeats nothing.
    SeeOther(String),
    /// After a change of records: the same, and the page offers to undo it.
    Changed(String),
    Raw(Box<Response>),
}

pub(crate) type PageResult = Result<Reply, PageError>;

pub(crate) enum PageError {
    NotFound,
    /// The Admin API refused a request that the page needs.
    Refused(Refused),
}

impl Section {
    /// The one of an address, by its first segment.
    pub(crate) fn of(segment: Option<&str>) -> Self {
        match segment {
            None => Section::Overview,
            Some("entities") => Section::Entities,
            Some("routing") => Section::Routing,
            Some("targets") => Section::Targets,
            Some("history") => Section::History,
            Some("cluster") => Section::Cluster,
            Some(_) => Section::None,
        }
    }
}

impl From<Refused> for PageError {
    fn from(refused: Refused) -> Self {
        PageError::Refused(refused)
    }
}

impl Page {
    pub(crate) fn new(section: Section, title: impl Into<String>, content: Markup) -> Self {
        Page {
            title: title.into(),
            section,
            content,
            changed: None,
            searched: None,
            lacks_quorum: false,
        }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Reply::Page(page)
    }
}
