//! The order of a table that the user can sort by clicking a column's header. The order is a part of the page's address.

use crate::page_request::PageRequest;
use maud::{Html, html};

/// So many rows are shown at once.
const ROWS_SHOWN: usize = 100;

pub(crate) struct Sorting<'r> {
    /// The address of the page, which ends with `?` or `&`.
    address: String,
    pub(crate) sort: &'r str,
    is_descending: bool,
    skip: usize,
}

impl<'r> Sorting<'r> {
    /// `filter` is the rest of the page's query. Without a choice of the user, rows are sorted by `default`, the greatest first.
    pub(crate) fn of(request: &'r PageRequest, filter: &str, default: &'r str) -> Self {
        Sorting {
            address: format!("{}?{filter}&", request.path()),
            sort: request.query.get("sort").unwrap_or(default),
            is_descending: request.query.get("order") != Some("asc"),
            skip: request
                .query
                .get("skip")
                .and_then(|skip| skip.parse().ok())
                .unwrap_or_default(),
        }
    }

    /// Sorts the rows, and returns those of the current page. Rows that compare equal keep their order.
    pub(crate) fn page<'a, T>(
        &self,
        rows: &'a mut [T],
        compare: impl Fn(&T, &T) -> std::cmp::Ordering,
    ) -> &'a [T] {
        rows.sort_by(|one, other| {
            if self.is_descending {
                compare(other, one)
            } else {
                compare(one, other)
            }
        });
        let rest = rows.get(self.skip..).unwrap_or_default();
        &rest[..rest.len().min(ROWS_SHOWN)]
    }

    /// Renders the header of a column. A column of numbers is first sorted with the greatest on top.
    pub(crate) fn head(&self, title: &str, sort: &str, is_number: bool) -> Html {
        let current = (self.sort == sort).then_some(self.is_descending);
        head(title, &format!("{}sort={sort}", self.address), current, is_number)
    }

    /// Renders the link to the next page, if `total` rows need one.
    pub(crate) fn further(&self, total: usize) -> Html {
        let (next, order) = (
            self.skip.saturating_add(ROWS_SHOWN),
            if self.is_descending { "desc" } else { "asc" },
        );
        let address = format!(
            "{}sort={}&order={order}&skip={next}",
            self.address,
            crate::admin_api::escape(self.sort)
        );
        html! { @if next < total { p { a.button.quiet href=(address) { "Next page" } } } }
    }
}

/// Renders a header that links to `address` with the next order. `is_descending` is `None` unless the rows are sorted by this column.
pub(crate) fn head(title: &str, address: &str, is_descending: Option<bool>, is_number: bool) -> Html {
    let state = is_descending.map(|is_descending| if is_descending { "descending" } else { "ascending" });
    let order = if is_descending.map_or(is_number, |now| !now) {
        "desc"
    } else {
        "asc"
    };
    html! { th.number[is_number] scope="col" aria-sort=[state] { a href=(format!("{address}&order={order}")) { (title) } } }
}
