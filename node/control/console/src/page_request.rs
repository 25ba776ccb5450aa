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
}

/// A whole page. The layout adds the rest.
pub(crate) struct Page {
    pub(crate) title: String,
    /// What stands above the content and above the banners of finished roll-outs.
    pub(crate) lead: Markup,
    pub(crate) content: Markup,
    /// The revision that the person at the browser has just made.
    pub(crate) changed: Option<u64>,
    /// The words in the search field, on the page with their results.
    pub(crate) searched: Option<String>,
    /// Whether it shows what this node has stored, because there is no quorum.
    pub(crate) lacks_quorum: bool,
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
    /// The page is only for changes that the role of this person does not cover.
    Forbidden,
    /// The Admin API refused a request that the page needs.
    Refused(Refused),
}

impl From<Refused> for PageError {
    fn from(refused: Refused) -> Self {
        PageError::Refused(refused)
    }
}

impl PageRequest {
    /// For pages that are of no use to others.
    pub(crate) fn needs_write(&self) -> Result<(), PageError> {
        self.api.may_write().then_some(()).ok_or(PageError::Forbidden)
    }

    /// The address without its query.
    pub(crate) fn path(&self) -> &str {
        self.address.split('?').next().unwrap_or_default()
    }
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, content: Markup) -> Self {
        Page {
            title: title.into(),
            lead: Markup::default(),
            content,
            changed: None,
            searched: None,
            lacks_quorum: false,
        }
    }
}

impl Reply {
    /// After a change of a record of this schema. A block is no configuration, so no rollback could undo its change.
    pub(crate) fn after_change(schema: &str, address: String) -> Self {
        match schema {
            "caller_blocks" => Reply::SeeOther(address),
            _ => Reply::Changed(address),
        }
    }
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Reply::Page(page)
    }
}
