//! Which usage a report selects, and what gets a row of its own. An edge sends the query to a member, so its forms stay
//! those that release 0.6.0 sends and reads.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, ops::Range};
use troop_ledger::calendar::Day;
use uuid::Uuid;

/// The ids of a consumer, a service, a route and a model, in the order in which rows are stored.
pub(crate) type Ids = [Uuid; 4];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UsageQuery {
    pub days: Range<Day>,
    pub is_by_month: bool,
    pub by: By,
    pub consumer: Option<Uuid>,
    /// `None` selects all services.
    pub services: Option<BTreeSet<Uuid>>,
    pub offset: Option<Offset>,
    pub size: usize,
}

impl UsageQuery {
    /// Returns the query for the first thousand rows of these days, with one row for each consumer and day.
    pub fn of_days(days: Range<Day>) -> Self {
        UsageQuery {
            days,
            is_by_month: false,
            by: By::Consumer,
            consumer: None,
            services: None,
            offset: None,
            size: 1_000,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum By {
    Consumer,
    Service,
    Both,
    /// Says for consumers, services, routes and models whether each gets a row of its own.
    Each([bool; 4]),
}

impl By {
    /// Parses a list such as `consumer,route`. The rows of a route also name its service.
    pub fn parse(text: &str) -> Option<By> {
        let mut splits = [false; 4];
        for word in text.split(',') {
            let parts = match word {
                "consumer" => 0..1,
                "service" => 1..2,
                "both" => 0..2,
                "route" => 1..3,
                "model" => 3..4,
                _ => return None,
            };
            splits[parts].fill(true);
        }
        let mut named = [By::Consumer, By::Service, By::Both].into_iter();
        let known = named.find(|by| by.splits() == splits);
        Some(known.unwrap_or(By::Each(splits)))
    }

    pub(crate) fn splits(self) -> [bool; 4] {
        match self {
            By::Consumer => [true, false, false, false],
            By::Service => [false, true, false, false],
            By::Both => [true, true, false, false],
            By::Each(splits) => splits,
        }
    }

    /// Returns the ids of the report's row to which a stored row belongs.
    pub(crate) fn row_of(self, ids: Ids) -> Ids {
        let splits = self.splits();
        std::array::from_fn(|at| if splits[at] { ids[at] } else { Uuid::nil() })
    }

    /// Returns the ids with which the stored rows of a report's row all begin, followed by nil ids.
    pub(crate) fn prefix_of(self, ids: Ids) -> Ids {
        let (row, splits) = (self.row_of(ids), self.splits());
        // A report that does not split by consumer reads the rows of one consumer only, or the sums of all.
        std::array::from_fn(|at| match splits[1..=at].contains(&false) {
            true => Uuid::nil(),
            false => row[at],
        })
    }
}

/// The period and the row with which a page begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Offset(
    Day,
    Uuid,
    Uuid,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<[Uuid; 2]>,
);

impl Offset {
    pub(crate) fn new(day: Day, [consumer, service, route, model]: Ids) -> Offset {
        let rest = Some([route, model]).filter(|ids| *ids != [Uuid::nil(); 2]);
        Offset(day, consumer, service, rest)
    }

    pub fn parse(text: &str) -> Option<Offset> {
        let (day, ids) = text.split_once('.')?;
        let ids: Option<Vec<Uuid>> = ids.split('.').map(|id| id.parse().ok()).collect();
        let ids = match ids?[..] {
            [consumer, service] => [consumer, service, Uuid::nil(), Uuid::nil()],
            [consumer, service, route, model] => [consumer, service, route, model],
            _ => return None,
        };
        Some(Offset::new(Day(day.parse().ok()?), ids))
    }

    pub(crate) fn parts(self) -> (Day, Ids) {
        let [route, model] = self.3.unwrap_or_default();
        (self.0, [self.1, self.2, route, model])
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.0)?;
        let mut ids = [self.1, self.2].into_iter().chain(self.3.into_iter().flatten());
        ids.try_for_each(|id| write!(f, ".{}", id.simple()))
    }
}
