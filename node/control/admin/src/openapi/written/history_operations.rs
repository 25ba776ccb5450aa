//! The operations of the history.

use super::operations::{OperationDoc, ResponseDoc};
use http::Method;

pub(super) const OPERATIONS: &[OperationDoc] = &[
    (
        "/troop/history",
        Method::GET,
        "Who changed what, newest first",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/history",
        Method::DELETE,
        "Removes older revisions permanently",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/history/{revision}",
        Method::GET,
        "All that one revision changed",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/history/{revision}/diff",
        Method::GET,
        "What differs between two revisions",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/history/rollback",
        Method::POST,
        "Restores the state of a revision, or undoes one",
        200,
        ResponseDoc::Object,
    ),
];
