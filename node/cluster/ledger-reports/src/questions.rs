//! Answers questions about usage. A member reads its own book, so it needs no quorum. An edge asks a member.

use crate::pages::{self, UsageQuery};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, io, ops::Range, sync::Arc, time::Duration};
use troop_api_types::{
    traffic::{MissingNode, TrafficQuery, TrafficReport},
    usage::{LastUseReport, UsageReport},
};
use troop_ledger::{Gap, GapKind, Ledger, calendar::Day};
use troop_stdx::clock::now_s;
use troop_topics::{Handlers, Json, Payload, Reach, Topic};
use uuid::Uuid;

/// The reply is the answer or the text of an error, as JSON.
const QUESTIONS: Topic<Json<Question>> = Topic::new("ledger_question")
    .reaching(Reach::OneMember)
    .with_extra_time(Duration::from_secs(5));

/// The most gaps of one kind that a report lists. A fleet of edges can have thousands of crashes in a year, and each page of a
/// report has to fit into one message.
const GAPS_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
enum Question {
    Usage(UsageQuery),
    Services(Range<Day>),
    LastUses(Vec<Uuid>),
    Traffic(TrafficQuery),
    Acknowledge(Range<Day>),
}

pub struct Reports(pub Arc<Ledger>);

impl Reports {
    pub async fn usage(&self, query: UsageQuery) -> Result<UsageReport, String> {
        self.ask(Question::Usage(query)).await
    }

    /// Returns the ids of the services that have usage on some of these days.
    pub async fn used_services(&self, days: Range<Day>) -> Result<BTreeSet<Uuid>, String> {
        self.ask(Question::Services(days)).await
    }

    pub async fn last_uses(&self, credentials: Vec<Uuid>) -> Result<LastUseReport, String> {
        self.ask(Question::LastUses(credentials)).await
    }

    /// Returns the traffic by service, for a window of more than an hour.
    pub async fn traffic(&self, query: TrafficQuery) -> Result<TrafficReport, String> {
        self.ask(Question::Traffic(query)).await
    }

    /// Acknowledges the gaps of these days, and returns a report without rows.
    pub async fn acknowledge(&self, days: Range<Day>) -> Result<UsageReport, String> {
        self.ask(Question::Acknowledge(days)).await
    }

    /// Adds to a report of the last hour what members kept only in memory, and lost when they restarted or were removed.
    pub fn add_lost_traffic(&self, report: &mut TrafficReport) {
        let restarted = report
            .nodes
            .iter()
            .filter(|node| node.is_restarted && node.since > report.from);
        report.missing.extend(restarted.map(|node| MissingNode {
            id: node.id,
            name: node.name.clone(),
            reason: "has restarted".to_owned(),
            from: Some(report.from),
            until: Some(node.since),
        }));
        report
            .missing
            .extend(missing(self.0.removed_members(report.from)));
    }

    /// Adds the handler for the questions of edges.
    pub fn connect(&self, handlers: &mut Handlers) {
        let ledger = Arc::downgrade(&self.0);
        handlers.on_slow(QUESTIONS, move |question| {
            Some(Self::answer(&*ledger.upgrade()?, question.read()?))
        });
    }

    async fn ask<T: Serialize + DeserializeOwned + 'static>(&self, question: Question) -> Result<T, String> {
        let answer = if self.0.is_edge() {
            let reply = self.0.channel().ask(0, QUESTIONS, Json::of(&question)).await;
            reply.map_err(|_| "this node is an edge, and no member has answered for it")?
        } else {
            self.0.read(move |ledger| Self::answer(ledger, question)).await?
        };
        Json::<Result<T, String>>::decode(answer)
            .and_then(|json| json.read())
            .ok_or("the answer cannot be read")?
    }

    fn answer(ledger: &Ledger, question: Question) -> Bytes {
        fn json<T: Serialize + DeserializeOwned + 'static>(answer: io::Result<T>) -> Bytes {
            Json::of(&answer.map_err(|error| format!("the ledger cannot be read: {error}"))).encode()
        }
        let (book, now_s) = (ledger.book(), now_s());
        match question {
            Question::Usage(query) => {
                // The gaps are read first, because counts that arrive in between would close a gap that the rows still have.
                json(gaps_of(ledger, &query.days).and_then(|gaps| {
                    Ok(UsageReport {
                        missing: gaps.missing,
                        acknowledged: gaps.acknowledged,
                        stopped_edges: gaps.stopped_edges,
                        ..pages::usage(book, &query)?
                    })
                }))
            }
            Question::Acknowledge(days) => {
                let acknowledged = ledger.acknowledge(&(days.start.start_s()..days.end.start_s()));
                json(acknowledged.and_then(|()| gaps_of(ledger, &days)))
            }
            Question::Services(days) => json(pages::services(book, &days)),
            Question::LastUses(ids) => {
                let missing = missing(ledger.unheard(u64::MAX));
                json(pages::last_uses(book, &ids).map(|report| LastUseReport { missing, ..report }))
            }
            Question::Traffic(query) => {
                let gaps = ledger.gaps(now_s.saturating_sub(query.window_s)..u64::MAX);
                json(gaps.and_then(|mut gaps| {
                    gaps.retain(|gap| gap.kind == GapKind::Missing);
                    Ok(TrafficReport {
                        missing: missing(gaps),
                        ..pages::traffic(book, &query, now_s)?
                    })
                }))
            }
        }
    }
}

/// Returns a report that has only the gaps of some days.
fn gaps_of(ledger: &Ledger, days: &Range<Day>) -> io::Result<UsageReport> {
    let mut gaps = ledger.gaps(days.start.start_s()..days.end.start_s())?;
    // The note that an edge may run again says nothing new if all of its later counts are known to be missing.
    let is_open_ended = |gap: &&Gap| gap.kind == GapKind::Missing && gap.until_s.is_none();
    let lost = BTreeSet::from_iter(gaps.iter().filter(is_open_ended).map(|gap| gap.id));
    gaps.retain(|gap| gap.kind != GapKind::StoppedEdge || !lost.contains(&gap.id));
    let of_kind = |kind| missing(gaps.iter().filter(|gap| gap.kind == kind).cloned().collect());
    Ok(UsageReport {
        missing: of_kind(GapKind::Missing),
        acknowledged: of_kind(GapKind::Acknowledged),
        stopped_edges: of_kind(GapKind::StoppedEdge),
        ..UsageReport::default()
    })
}

/// Lists the first [`GAPS_MAX`] gaps. If there are more, a last entry counts them, and spans all their times.
pub(crate) fn missing(mut gaps: Vec<Gap>) -> Vec<MissingNode> {
    let rest = gaps.split_off(gaps.len().min(GAPS_MAX));
    let node = |gap: Gap| MissingNode {
        id: gap.id,
        name: gap.name,
        reason: gap.reason,
        from: gap.from_s,
        until: gap.until_s,
    };
    let others = (!rest.is_empty()).then(|| MissingNode {
        id: 0,
        name: "further nodes".to_owned(),
        reason: format!(
            "have {} of the {} gaps and are not listed",
            rest.len(),
            GAPS_MAX + rest.len()
        ),
        from: rest.iter().map(|gap| gap.from_s).min().flatten(),
        until: rest
            .iter()
            .try_fold(0, |until_s, gap| Some(gap.until_s?.max(until_s))),
    });
    gaps.into_iter().map(node).chain(others).collect()
}
