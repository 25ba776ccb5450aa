//! Nodes count requests in their ledgers while they stop, crash, are cut off and are replaced, and while days pass. Whenever
//! the faults are healed, all members must report the same usage and the same quota. These must equal what was served, less
//! at most the last seconds before each crash, whichever plans the consumers had. The reports must name a gap for each crash
//! and for nothing else. Cases with an even seed have no crashes, so they must be exact.

use super::random_faults::{break_links, pick, present};
use crate::{
    host::{clock, disk::Crash, machine::Machine, trace},
    operator::{Operator, PATIENCE},
    world::Process,
};
use anyhow::{Context as _, Error, Result, ensure};
use rand::{random_range, random_ratio};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_cluster::{absent_edges::EdgeList, token::Role};
use troop_ledger::{
    Ledger,
    accounts::{Account, Family},
    calendar::{DAY_S, Day},
    quotas::{Callers, QuotaKey},
    usage::{Column, Counted, Subject},
};
use troop_ledger_reports::{Reports, pages::UsageQuery};
use troop_stdx::clock::now_ms;
use uuid::Uuid;

const ROUNDS: u64 = 3;
const EVENTS_PER_ROUND: usize = 6;
const CONSUMERS: u64 = 3;
const PLANS: u64 = 3;

/// So many days pass after a round, which is enough for its shares to be folded.
const DAYS_PER_ROUND: u64 = 5;

/// A crash may lose the requests of this time. The manual states more, because workers and disks take time too.
const LOSS_MAX: Duration = Duration::from_millis(1_500);

/// The name of the quota's period among those of the days.
const QUOTA: &str = "quota";

/// Requests by period and consumer.
type Totals = BTreeMap<(String, u64), u64>;

struct Request {
    machine: Machine,
    at: Duration,
    day: Day,
    consumer: u64,
    may_be_lost: bool,
}

struct Story<'a> {
    operator: &'a mut Operator,
    served: Vec<Request>,
    /// The node and the time in seconds of each crash of a process that was serving.
    crashes: Vec<(u64, u64)>,
}

pub fn run(operator: &mut Operator, seed: u64) -> Result<String> {
    operator.settings.has_ledger = true;
    operator
        .settings
        .encryption_keys
        .extend(random_ratio(1, 2).then_some(1));
    operator.found(3)?;
    operator.add(Role::Edge)?;
    let (mut story, mut counted) = (
        Story {
            operator,
            served: Vec::new(),
            crashes: Vec::new(),
        },
        0,
    );
    for round in 1..=ROUNDS {
        for _ in 0..EVENTS_PER_ROUND {
            story.serve()?;
            let all = present(story.operator);
            let victims = if random_ratio(1, 4) {
                all.clone()
            } else {
                vec![pick(&all)]
            };
            match random_range(0..6) {
                0 | 1 => break_links(story.operator),
                2 | 3 if seed % 2 == 1 => victims.into_iter().try_for_each(|machine| story.crash(machine))?,
                _ => victims.into_iter().try_for_each(|machine| story.stop(machine))?,
            }
            all.into_iter()
                .filter(|_| random_ratio(2, 3))
                .for_each(|machine| story.operator.world.start(machine));
            story
                .operator
                .wait(Duration::from_millis(random_range(0..1_500)))?;
        }
        story.heal()?;
        story.replace(pick(&present(story.operator)))?;
        counted = story.check()?;
        if round < ROUNDS {
            trace::note("days pass");
            clock::skip(Duration::from_secs(DAYS_PER_ROUND * DAY_S));
            // Each node looks for old shares every ten seconds, so only some have folded theirs after this time.
            story.operator.wait(Duration::from_secs(7))?;
        }
    }
    Ok(format!(
        "{counted} of {} requests were counted",
        story.served.len()
    ))
}

impl Story<'_> {
    /// Runs work with a machine's ledger. There is no result if no node runs there.
    fn with_ledger<T: 'static>(
        &mut self,
        machine: Machine,
        work: impl AsyncFnOnce(Arc<Ledger>) -> T + 'static,
    ) -> Result<Option<T>> {
        let node = self.operator.world.node(machine);
        let Some(ledger) = node.and_then(|node| Some(Arc::clone(&node.replica.ledger()?.ledger))) else {
            return Ok(None);
        };
        let answered = self
            .operator
            .world
            .spawn(machine, async move { work(ledger).await });
        self.operator.answer(answered)
    }

    fn serve(&mut self) -> Result<()> {
        for machine in present(self.operator).repeat(2) {
            let consumer = random_range(1..=CONSUMERS);
            let counted = self.with_ledger(machine, async move |ledger| {
                quota(&ledger, consumer).await?.add(1);
                let (mut counted, now_ms) = (Counted::default(), now_ms());
                let subject = Subject {
                    consumer: Uuid::from_u128(consumer.into()),
                    service: Uuid::max(),
                    route: Uuid::max(),
                };
                counted.usage.entry(subject).or_default().add(Column::Requests, 1);
                ledger.intake()?.add(&mut counted, now_ms);
                Some((Day::of(now_ms / 1_000), clock::elapsed()))
            })?;
            if let Some(counted) = counted {
                let (day, at) = counted.context("a node cannot count")?;
                self.served.push(Request {
                    machine,
                    at,
                    day,
                    consumer,
                    may_be_lost: false,
                });
            }
        }
        Ok(())
    }

    fn crash(&mut self, machine: Machine) -> Result<()> {
        let crash = self.with_ledger(machine, async |ledger| {
            (ledger.channel().network.me(), now_ms() / 1_000)
        })?;
        self.crashes.extend(crash);
        for request in self
            .served
            .iter_mut()
            .filter(|request| request.machine == machine)
        {
            request.may_be_lost |= clock::elapsed() - request.at <= LOSS_MAX;
        }
        self.operator
            .world
            .crash(machine, pick(&[Crash::Kill, Crash::PowerFailure]))
    }

    /// A graceful stop must be exact even if the machine is switched off right after it.
    fn stop(&mut self, machine: Machine) -> Result<()> {
        match self.with_ledger(machine, async |ledger| ledger.close().await)? {
            Some(()) => self.operator.world.crash(machine, Crash::PowerFailure),
            None => Ok(()),
        }
    }

    fn heal(&mut self) -> Result<()> {
        self.operator.heal();
        self.operator.settle()?;
        self.check().map(drop)
    }

    /// Replaces a node right after it has served requests. Its disk is never seen again.
    fn replace(&mut self, old: Machine) -> Result<()> {
        let voters = Vec::from_iter(self.operator.voters_now());
        let is_edge = !voters.contains(&old);
        let new = self
            .operator
            .add_joining(if is_edge { Role::Edge } else { Role::Learner }, voters)?;
        self.operator.settle()?;
        self.serve()?;
        if is_edge {
            return self.retire_edge(old);
        }
        let leaving = [self.operator.id_of(old)];
        let handed = self.with_ledger(new, async move |ledger| ledger.wait_for_handover(&leaving).await)?;
        handed.context("the new node does not run")?.map_err(Error::msg)?;
        self.operator.insist(
            "the voter is replaced",
            |operator| operator.command(new, operator.replacement(old, new)),
            |operator, _| matches!(operator.world.process(old), Process::Removed),
        )
    }

    /// Stops an edge permanently. Like a real edge, it first hands over its counts and then reports its stop to the members.
    fn retire_edge(&mut self, edge: Machine) -> Result<()> {
        let cluster = Arc::clone(
            &self
                .operator
                .world
                .node(edge)
                .context("the edge does not run")?
                .cluster,
        );
        self.with_ledger(edge, async move |ledger| {
            ledger.close().await;
            EdgeList(&cluster).report_stop().await;
        })?;
        self.operator.world.host_mut(edge).is_left_out = true;
        self.operator.world.retire(edge)
    }

    fn totals(&self, with_doubtful: bool) -> Totals {
        let mut totals = Totals::new();
        for request in self
            .served
            .iter()
            .filter(|request| with_doubtful || !request.may_be_lost)
        {
            for period in [request.day.to_string(), QUOTA.to_owned()] {
                *totals.entry((period, request.consumer)).or_default() += 1;
            }
        }
        totals
    }

    /// Describes the gaps of the first node whose report does not have exactly one for each crash.
    fn wrong_gaps(&mut self) -> Result<Option<String>> {
        for machine in present(self.operator) {
            let report = self.with_ledger(machine, async |ledger| {
                Reports(ledger).usage(all_days()).await.ok()
            })?;
            let Some(gaps) = report.flatten().map(|report| report.missing) else {
                return Ok(Some(format!("{machine} has no report")));
            };
            let has_crash = |at: usize, (id, time_s): &(u64, u64)| {
                let (from, until) = (gaps[at].from.unwrap_or(0), gaps[at].until.unwrap_or(0));
                gaps[at].id == *id && (from..=until).contains(time_s)
            };
            let is_right = gaps.len() == self.crashes.len()
                && (0..gaps.len()).all(|at| self.crashes.iter().any(|crash| has_crash(at, crash)))
                && self
                    .crashes
                    .iter()
                    .all(|crash| (0..gaps.len()).any(|at| has_crash(at, crash)));
            if !is_right {
                return Ok(Some(format!(
                    "{machine} names {gaps:?} for the crashes {:?}",
                    self.crashes
                )));
            }
        }
        Ok(None)
    }

    /// Waits until all nodes report the same, and returns the number of requests in their usage.
    fn check(&mut self) -> Result<u64> {
        let (least, most, end) = (self.totals(false), self.totals(true), clock::elapsed() + PATIENCE);
        let is_within = |lower: &Totals, upper: &Totals| {
            lower
                .iter()
                .all(|(key, count)| count <= upper.get(key).unwrap_or(&0))
        };
        loop {
            let (mut reports, wrong_gaps) = (Vec::new(), self.wrong_gaps()?);
            for machine in present(self.operator) {
                let report = self
                    .with_ledger(machine, async |ledger| reported(&ledger).await)?
                    .flatten()
                    .unwrap_or_default();
                ensure!(
                    is_within(&report, &most),
                    "{machine} counts requests twice: {report:?}, served: {most:?}"
                );
                reports.push(report);
            }
            if reports
                .iter()
                .all(|report| *report == reports[0] && is_within(&least, report))
                && wrong_gaps.is_none()
            {
                return Ok(reports[0]
                    .iter()
                    .filter(|((period, _), _)| period != QUOTA)
                    .map(|(_, count)| count)
                    .sum());
            }
            ensure!(
                clock::elapsed() < end,
                "the nodes differ, have lost requests or name wrong gaps: {reports:?}, certain: {least:?}, {wrong_gaps:?}"
            );
            self.operator.wait(Duration::from_millis(500))?;
        }
    }
}

/// Returns a consumer's account under a random plan.
async fn quota(ledger: &Ledger, consumer: u64) -> Option<Arc<Account<QuotaKey>>> {
    let home = consumer * PLANS;
    let key = QuotaKey {
        name: home + random_range(0..PLANS),
        ends_s: u32::MAX.into(),
    };
    let account = ledger.quotas().account(key, Callers::Known)?;
    let family = || Family {
        home,
        unit: 0,
        earlier: Vec::new(),
    };
    ledger.quotas().prepare(&account, family).await;
    Some(account)
}

fn all_days() -> UsageQuery {
    UsageQuery::of_days(Day(0)..Day(100_000))
}

async fn reported(ledger: &Arc<Ledger>) -> Option<Totals> {
    let mut totals = Totals::new();
    for row in Reports(Arc::clone(ledger)).usage(all_days()).await.ok()?.data {
        totals.insert((row.period, row.consumer?.id.as_u64_pair().1), row.requests);
    }
    for consumer in 1..=CONSUMERS {
        totals.insert(
            (QUOTA.to_owned(), consumer),
            quota(ledger, consumer).await?.total().used,
        );
    }
    Some(totals)
}
