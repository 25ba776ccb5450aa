//! Fetches reports of the cluster's traffic for a selectable time window.

use crate::{
    admin_api::{AdminApi, Refused, escape},
    page_request::PageRequest,
};
use maud::{Html, html};
use troop_api_types::traffic::{TrafficReport, TrafficRow, TrafficStats};

/// The maximum number of rows that the Admin API returns. Rows with errors come first, so only low-traffic rows are cut
/// off.
const ROWS_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Window {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) seconds: u64,
    pub(crate) step: u64,
}

const fn window(name: &'static str, title: &'static str, seconds: u64, step: u64) -> Window {
    Window {
        name,
        title,
        seconds,
        step,
    }
}

/// The selectable time windows, each with the finest resolution that nodes keep for it.
const WINDOWS: [Window; 3] = [
    window("5m", "5 minutes", 300, 10),
    window("15m", "15 minutes", 900, 60),
    window("1h", "1 hour", 3_600, 60),
];

/// The further windows for the traffic of services, which the ledger keeps.
const LONG_WINDOWS: [Window; 3] = [
    window("1d", "24 hours", 86_400, 600),
    window("7d", "7 days", 604_800, 3_600),
    window("30d", "30 days", 2_592_000, 14_400),
];

impl Window {
    /// Like [`Window::of`], for a report by service.
    pub(crate) fn of_services(request: &PageRequest) -> Window {
        let mut long = LONG_WINDOWS.into_iter();
        long.find(|window| Some(window.name) == request.query.get("window"))
            .unwrap_or_else(|| Window::of(request))
    }

    pub(crate) fn is_long(self) -> bool {
        LONG_WINDOWS.contains(&self)
    }

    /// Returns after how many seconds a page reads the report again.
    pub(crate) fn refresh_s(self) -> u64 {
        if self.is_long() { 60 } else { 5 }
    }

    pub(crate) fn of(request: &PageRequest) -> Window {
        let mut all = WINDOWS.into_iter();
        all.find(|window| Some(window.name) == request.query.get("window"))
            .unwrap_or(WINDOWS[0])
    }

    pub(crate) fn switch(self, request: &PageRequest) -> Html {
        self.switch_with(request, false)
    }

    pub(crate) fn switch_with(self, request: &PageRequest, has_long_windows: bool) -> Html {
        let windows = WINDOWS
            .into_iter()
            .chain(LONG_WINDOWS.into_iter().filter(|_| has_long_windows));
        let route = request
            .query
            .get("route")
            .map(|route| format!("&route={}", escape(route)))
            .unwrap_or_default();
        html! { nav.switch aria-label="Time of the traffic" { @for window in windows {
            a href=(format!("{}?window={}{route}", request.path(), window.name)) aria-current=[(window == self).then_some("true")] { (window.title) }
        } } }
    }
}

pub(crate) struct Report {
    pub(crate) counted: TrafficReport,
    pub(crate) window: Window,
}

impl Report {
    /// Fetches a traffic report including its time series. `query` has further parameters that filter requests and
    /// limit the rows. Returns `None` if the user's role may not read the report.
    pub(crate) async fn with_series(
        api: &AdminApi,
        group: &str,
        window: Window,
        query: &str,
    ) -> Result<Option<Self>, Refused> {
        Report::read(api, group, window, &format!("step={}&{query}", window.step)).await
    }

    /// Fetches a traffic report without a time series, for the statistics next to entities. Returns `None` on any
    /// error, so that the entities are still shown.
    pub(crate) async fn of_rows(api: &AdminApi, group: &str, window: Window, query: &str) -> Option<Self> {
        let report = Report::read(api, group, window, &format!("size={ROWS_MAX}&{query}")).await;
        report.ok().flatten()
    }

    async fn read(api: &AdminApi, group: &str, window: Window, query: &str) -> Result<Option<Self>, Refused> {
        let path = format!("/troop/traffic/{group}?window={}&{query}", window.seconds);
        let counted = api.find_as(path.trim_end_matches('&')).await?;
        Ok(counted.map(|counted| Report { counted, window }))
    }

    /// Returns whether the report includes response times. Reports by consumer or client do not.
    pub(crate) fn has_times(&self) -> bool {
        self.counted.undercount_max.is_none()
    }

    /// Returns the Unix time at which the counts begin. It is later than the start of the window if all nodes started
    /// since then, because nodes lose their counts on restart.
    pub(crate) fn start(&self) -> u64 {
        let started = self.counted.nodes.iter().map(|node| node.since).min();
        self.counted.from.max(started.unwrap_or_default())
    }

    pub(crate) fn per_second(&self, requests: u64) -> f64 {
        requests as f64 / self.counted.until.saturating_sub(self.start()).max(1) as f64
    }

    /// Returns the statistics of the route or service with this id, depending on how the report is grouped.
    pub(crate) fn of_entity(&self, id: &str) -> Option<&TrafficStats> {
        let id = id.parse().ok();
        let is_match = |row: &&TrafficRow| {
            row.route
                .as_ref()
                .or(row.service.as_ref())
                .is_some_and(|entity| Some(entity.id) == id)
        };
        self.counted.rows.iter().find(is_match).map(|row| &row.stats)
    }

    /// Returns the statistics of a target. A host name may resolve to several addresses, whose counts are summed.
    /// Latencies and error causes come from the address with the most errors.
    pub(crate) fn of_target(&self, target: &str) -> Option<TrafficStats> {
        let rows = self.counted.rows.iter();
        let matching = rows.filter(|row| row.target.as_deref() == Some(target));
        matching
            .map(|row| row.stats.clone())
            .reduce(|sum, next| TrafficStats {
                requests: sum.requests + next.requests,
                status_4xx: sum.status_4xx + next.status_4xx,
                status_5xx: sum.status_5xx + next.status_5xx,
                sessions: sum.sessions + next.sessions,
                failed_late: sum.failed_late + next.failed_late,
                ..sum
            })
    }
}
