//! Answers questions about usage. A member reads its own book, so it needs no quorum. An edge asks a member.

use crate::{
    calendar::Day,
    ledger::Ledger,
    peers::Standing,
    reports::{self, UsageQuery},
    runs,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, io, ops::Range, sync::Arc, time::Duration};
use troop_api_types::{
    traffic::{MissingNode, TrafficQuery, TrafficReport},
    usage::{LastUseReport, UsageReport},
};
use troop_stdx::clock::now_s;
use troop_topics::{Handlers, Json, Payload, Reach, Topic};
use uuid::Uuid;

/// The reply is the answer or the text of an error, as JSON.
const QUESTIONS: Topic<Json<Question>> = Topic::new("ledger_question")
    .reaching(Reach::OneMember)
    .with_extra_time(Duration::from_secs(5));

/// The most nodes that a report names as missing. A fleet of edges can have thousands of crashes in a year.
const MISSING_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
enum Question {
    Usage(UsageQuery),
    Services(Range<Day>),
    LastUses(Vec<Uuid>),
    Traffic(TrafficQuery),
}

impl Ledger {
    pub async fn usage(self: &Arc<Self>, query: UsageQuery) -> Result<UsageReport, String> {
        self.ask(Question::Usage(query)).await
    }

    /// Returns the ids of the services that have usage on some of these days.
    pub async fn used_services(self: &Arc<Self>, days: Range<Day>) -> Result<BTreeSet<Uuid>, String> {
        self.ask(Question::Services(days)).await
    }

    pub async fn last_uses(self: &Arc<Self>, credentials: Vec<Uuid>) -> Result<LastUseReport, String> {
        self.ask(Question::LastUses(credentials)).await
    }

    /// Returns the traffic by service, for a window of more than an hour.
    pub async fn traffic(self: &Arc<Self>, query: TrafficQuery) -> Result<TrafficReport, String> {
        self.ask(Question::Traffic(query)).await
    }

    pub(crate) fn answer_questions(self: &Arc<Self>, handlers: &mut Handlers) {
        let ledger = Arc::downgrade(self);
        handlers.on_slow(QUESTIONS, move |question| {
            Some(ledger.upgrade()?.answer(question.read()?))
        });
    }

    async fn ask<T: Serialize + DeserializeOwned + 'static>(
        self: &Arc<Self>,
        question: Question,
    ) -> Result<T, String> {
        let answer = if self.is_edge() {
            let reply = self.host.channel().ask(0, QUESTIONS, Json::of(&question)).await;
            reply.map_err(|_| "this node is an edge, and no member has answered for it")?
        } else {
            self.read(move |ledger| ledger.answer(question)).await?
        };
        Json::<Result<T, String>>::decode(answer)
            .and_then(|json| json.read())
            .ok_or("the answer cannot be read")?
    }

    fn answer(&self, question: Question) -> Bytes {
        fn json<T: Serialize + DeserializeOwned + 'static>(answer: io::Result<T>) -> Bytes {
            Json::of(&answer.map_err(|error| format!("the ledger cannot be read: {error}"))).encode()
        }
        let (book, now_s) = (&self.book, now_s());
        match question {
            Question::Usage(query) => {
                let missing = self.missing(query.days.start.start_s()..query.days.end.start_s());
                json(missing.and_then(|missing| {
                    Ok(UsageReport {
                        missing,
                        ..reports::usage(book, &query)?
                    })
                }))
            }
            Question::Services(days) => json(reports::services(book, &days)),
            Question::LastUses(ids) => {
                let missing = self.unheard(u64::MAX);
                json(reports::last_uses(book, &ids).map(|report| LastUseReport { missing, ..report }))
            }
            Question::Traffic(query) => {
                let missing = self.unheard(u64::MAX);
                json(reports::traffic(book, &query, now_s).map(|report| TrafficReport { missing, ..report }))
            }
        }
    }

    fn missing(&self, times_s: Range<u64>) -> io::Result<Vec<MissingNode>> {
        let mut running = self.peers.running_processes();
        running.push(self.book.process);
        let mut missing = self.unheard(times_s.end);
        missing.extend(runs::with_losses(&self.book, &times_s, &running)?);
        missing.truncate(MISSING_MAX);
        Ok(missing)
    }

    /// Returns the nodes of the cluster from which this node may not have all that they counted before `until_s`.
    fn unheard(&self, until_s: u64) -> Vec<MissingNode> {
        let network = self.host.channel().network;
        let names = network
            .names()
            .unwrap_or_else(|| [(0, "the list of nodes".to_owned())].into());
        let missing = names
            .into_iter()
            .filter(|(id, _)| *id != network.me())
            .filter_map(|(id, name)| {
                let peer = self.peers.get(id);
                let heard_s = peer
                    .complete_at
                    .map(|at| now_s().saturating_sub(at.elapsed().as_secs()));
                let reason = match peer.standing {
                    Standing::HasLedger if !peer.counts_usage => "has usage_retention set to 0",
                    _ if peer.is_heard() && !peer.has_failed => return None,
                    _ if heard_s > Some(until_s.saturating_add(60)) => return None,
                    Standing::Refuses => "is starting, or runs a release that counts no usage",
                    Standing::HasLedger if peer.has_more && !peer.has_failed => "is still sending its counts",
                    Standing::HasLedger | Standing::Unknown => "does not respond",
                };
                Some(MissingNode {
                    id,
                    name,
                    reason: reason.to_owned(),
                })
            });
        missing.take(MISSING_MAX).collect()
    }
}
