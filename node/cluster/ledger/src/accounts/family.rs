//! A customer has one account for each plan under which they were counted, because release 0.5.0 names accounts by their
//! plan. These accounts form a family, and each of them reports the sum of all. The family's home is the account without a
//! plan, whose row has a link to each of the others.

use super::account::Column;
use crate::{
    calendar::Day,
    row::{Row, Share, Writer},
};
use std::collections::BTreeMap;

/// Maps the name of each account of a family to its unit. An account stores its count divided by 2^unit.
pub(crate) type Members = BTreeMap<u64, u8>;

/// What a limit knows about the family of one of its accounts. All accounts of a family expire together.
#[derive(Clone, Debug)]
pub struct Family {
    /// The name of the home account.
    pub home: u64,
    /// The unit of the limit's own account.
    pub unit: u8,
    /// The accounts in which release 0.5.0 or a former cluster may have counted the same caller, without linking them.
    pub earlier: Vec<(u64, u8)>,
}

impl Family {
    /// Returns the rows of all members of the family of the account `own`. `read` returns the row of an account, if it exists.
    pub(crate) fn rows<E>(
        &self,
        own: u64,
        mut read: impl FnMut(u64) -> Result<Option<Row>, E>,
    ) -> Result<BTreeMap<u64, (u8, Option<Row>)>, E> {
        let mut found = BTreeMap::new();
        // The certain members come first, so that their units take precedence over the guessed ones.
        let mut linked = vec![(self.home, 0), (own, self.unit)];
        let mut earlier = self.earlier.iter().copied();
        while let Some((is_certain, (name, unit))) =
            (linked.pop().map(|member| (true, member))).or_else(|| Some((false, earlier.next()?)))
        {
            if found.contains_key(&name) {
                continue;
            }
            let row = read(name)?;
            if is_certain || row.is_some() {
                let links = row.as_ref().map(links).unwrap_or_default();
                let unit = links.get(&name).copied().filter(|_| name != own).unwrap_or(unit);
                found.insert(name, (unit, row));
                linked.extend(links);
            }
        }
        Ok(found)
    }
}

/// Returns the accounts to which a row links.
pub(crate) fn links(row: &Row) -> Members {
    let link = |share: &Share| {
        let unit = share.columns.get(Column::Link as u8).checked_sub(1)?;
        Some((share.writer.process, unit.min(32) as u8))
    };
    row.shares().iter().filter_map(link).collect()
}

/// Returns the share that links a home's row to an account.
pub(super) fn link(home: &Row, name: u64, unit: u8, now_ms: u64) -> Share {
    let writer = Writer {
        day: Day::NEVER,
        process: name,
    };
    Share {
        writer,
        version: home
            .share(writer)
            .map_or(now_ms, |before| now_ms.max(before.version + 1)),
        columns: [(Column::Link as u8, u64::from(unit) + 1)].into_iter().collect(),
    }
}

/// Returns the requests or tokens that an account has counted since its last reset. The row stores them divided by 2^`unit`.
pub(crate) fn used(row: &Row, unit: u8) -> u64 {
    let units = row
        .total(Column::Used as u8)
        .saturating_sub(row.total(Column::Credit as u8));
    units.saturating_mul(1 << unit)
}
