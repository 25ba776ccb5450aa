//! `if_status`: the statuses of the responses that a change is for.

use crate::response_transformer::list;
use std::ops::RangeInclusive;
use troop_plugin_api::Misconfigured;
use troop_plugins_shared::{config::wrong, edits::texts};
use troop_schema::{Field, Record};

const MALFORMED: &str = "must be a status such as 404, or a range such as 500-599";

/// Empty for all.
pub(super) struct Statuses(Vec<RangeInclusive<u16>>);

pub(super) fn field() -> Field {
    let status = Field::string().custom(|text| match range(text.as_str().unwrap_or_default()) {
        Some(_) => Ok(()),
        None => Err(MALFORMED.to_owned().into()),
    });
    list(status).describe("Statuses such as `404` or `500-599` for which this applies; empty for all.")
}

impl Statuses {
    pub fn configure(config: &Record, action: &'static str) -> Result<Self, Misconfigured> {
        let listed = texts(config, action, "if_status")?;
        let ranges: Option<_> = listed.iter().map(|text| range(text)).collect();
        ranges.map(Statuses).ok_or_else(|| wrong("if_status", MALFORMED))
    }

    pub fn has(&self, status: u16) -> bool {
        self.0.is_empty() || self.0.iter().any(|range| range.contains(&status))
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (100 <= first && first <= last && last <= 999).then_some(first..=last)
}
