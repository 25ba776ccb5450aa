//! The input and output types of the console's page handlers.

use crate::{
    admin_api::{AdminApi, Refused},
    form::Form,
    traffic::TrafficHistory,
};
use http::Method;
use maud::Html;
use std::sync::Arc;
use troop_admin::Response;

pub(crate) struct PageRequest {
    /// The request method, which is either `GET` or `POST`.
    pub(crate) method: Method,
    /// The request's path and query, as the browser sent them.
    pub(crate) address: String,
    /// The percent-decoded segments of the request path.
    pub(crate) segments: Vec<String>,
    pub(crate) query: Form,
    pub(crate) form: Form,
    pub(crate) api: AdminApi,
    pub(crate) traffic: Arc<TrafficHistory>,
}

/// The content of an HTML page, which the layout wraps with the navigation and the banners.
pub(crate) struct Page {
    pub(crate) title: String,
    /// Markup that is placed at the very top, above both the content and the banners of finished roll-outs.
    pub(crate) lead: Html,
    pub(crate) content: Html,
    /// The revision that the user has just created, for the "Saved" notice.
    pub(crate) changed: Option<u64>,
    /// On the search results page, the query to show in the search field.
    pub(crate) searched: Option<String>,
    /// Whether the page shows this node's local, possibly stale state because the cluster has no quorum.
    pub(crate) lacks_quorum: bool,
}

pub(crate) enum Reply {
    Page(Page),
    /// A redirect to this URL after a POST, so that reloading the page does not repeat the action.
    SeeOther(String),
    /// A redirect to this URL after a configuration change. The target page offers to undo the change.
    Changed(String),
    Raw(Box<Response>),
}

pub(crate) type PageResult = Result<Reply, PageError>;

pub(crate) enum PageError {
    NotFound,
    /// The page exists only to make a change that the user's role does not permit.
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
    /// Fails with `Forbidden` unless the user's role has write permission. Pages that only make changes call this
    /// first.
    pub(crate) fn needs_write(&self) -> Result<(), PageError> {
        self.api.may_write().then_some(()).ok_or(PageError::Forbidden)
    }

    /// Returns the request's path without the query.
    pub(crate) fn path(&self) -> &str {
        self.address.split('?').next().unwrap_or_default()
    }
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, content: Html) -> Self {
        Page {
            title: title.into(),
            lead: Html::default(),
            content,
            changed: None,
            searched: None,
            lacks_quorum: false,
        }
    }
}

impl Reply {
    /// Returns the redirect after a change to an entity of type `schema`. No undo is offered for blocks, because they
    /// are not part of the configuration and cannot be rolled back.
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
