//! One node lives for more than 400 days, in steps of up to two weeks, and no operator helps it. After each step it
//! must take writes and be healthy, must have renewed its certificate in time, and must have let tokens, keys and old
//! changes expire. It must keep exactly the usage and the quotas that are still due. At the end, a new node joins it.

use crate::{
    changes::ledger::revocable,
    host::{clock, disk::Crash, machine::Machine, trace},
    node::Node,
    operator::Operator,
};
use anyhow::{Context as _, Error, Result, ensure};
use bytes::Bytes;
use http::{Request, header};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_admin::Service as _;
use troop_cluster::{observe::ClusterHealth, token::Role, tokens::JoinTokens};
use troop_ledger::{
    Ledger,
    accounts::Account,
    calendar::{DAY_S, Day},
    key::Kind,
    quotas::{Callers, QuotaKey},
    usage::{Column, Counted, Subject},
};
use troop_ledger_reports::{Reports, pages::UsageQuery};
use troop_stdx::clock::now_ms;
use troop_store::{Revision, read};
use uuid::Uuid;

const MACHINE: Machine = Machine(1);
/// The node lives until this day, so that its first days of usage expire. Day 0 is 1 January 2026.
const LAST_DAY: u64 = 420;
const STEP_DAYS_MAX: u64 = 14;
/// The first day of each month since January 2026. The product's calendar is under test, so it is not used for this.
const MONTH_STARTS: [u64; 16] = [
    0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365, 396, 424, 455,
];
const NEW_YEAR_DAY: u64 = MONTH_STARTS[12];

/// These two are the defaults that the manual states.
const USAGE_DAYS: u64 = 400;
const ADMIN_TOKEN_DAYS: u64 = 90;
const JOIN_TOKEN_DAYS: u64 = 30;
const KEY_DAYS: u64 = 200;
/// The value of `history_max_age`. Changes are made and checked at noon, so with the six extra hours none expires during
/// a check.
const HISTORY_AGE: Duration = Duration::from_hours(45 * 24 + 6);
/// A certificate is renewed four months before it expires.
const CERTIFICATE_DAYS_MIN: u64 = 120;
/// How long the node gets for its periodic work after a step.
const CATCH_UP: Duration = Duration::from_secs(20);

/// What the scenario did at one stop of the clock: it wrote a consumer and counted a request.
#[derive(Clone, Copy)]
struct Visit {
    at: Duration,
    revision: Revision,
}

#[derive(Clone)]
struct Life {
    admin_token: String,
    visits: Vec<Visit>,
}

pub fn run(operator: &mut Operator) -> Result<String> {
    operator.settings.has_ledger = true;
    operator.settings.history_max_age = HISTORY_AGE;
    operator.found(1)?;
    let mut life = Life {
        admin_token: on_node(operator, create_expiring)?,
        visits: Vec::new(),
    };
    for stop in stops() {
        trace::note(format_args!("skips to day {}", stop.as_secs() / DAY_S));
        clock::skip(stop.saturating_sub(clock::elapsed()));
        life.visits.push(on_node(operator, visit)?);
        life.until_in_order(operator)?;
    }
    operator.world.crash(MACHINE, Crash::Kill)?;
    operator.bring_up(MACHINE)?;
    life.until_in_order(operator)?;
    // The handshake between the two nodes needs the renewed certificate.
    operator.add(Role::Learner)?;
    operator.settle()?;
    Ok(format!("{} visits in {} days", life.visits.len(), today()))
}

/// The times of the visits since the start. Two of them are just before and just after the turn of the year.
fn stops() -> Vec<Duration> {
    let new_year_s = NEW_YEAR_DAY * DAY_S;
    let (mut stops_s, mut day) = (vec![new_year_s - 60, new_year_s + 1], 0);
    while day < LAST_DAY {
        stops_s.push(day * DAY_S + DAY_S / 2);
        day += rand::random_range(1..=STEP_DAYS_MAX);
    }
    stops_s.push(LAST_DAY * DAY_S + DAY_S / 2);
    stops_s.sort_unstable();
    stops_s.into_iter().map(Duration::from_secs).collect()
}

fn on_node<T: 'static>(
    operator: &mut Operator,
    work: impl AsyncFnOnce(Node) -> Result<T> + 'static,
) -> Result<T> {
    let node = operator.world.node(MACHINE).context("the node does not run")?;
    let answered = operator.world.spawn(MACHINE, async move { work(node).await });
    let result = operator.answer(answered)?.context("the node has crashed")?;
    result.with_context(|| format!("on day {}", today()))
}

/// Creates a join token, a key and an Admin token, and returns the last one.
async fn create_expiring(node: Node) -> Result<String> {
    let ttl = Duration::from_secs(JOIN_TOKEN_DAYS * DAY_S);
    JoinTokens(&node.cluster)
        .create_token(Role::Learner, ttl, 1)
        .await?;
    post(&node, "/consumers", json!({"username": "ann"})).await?;
    post(&node, "/consumers/ann/key-auth", json!({"ttl": KEY_DAYS * DAY_S})).await?;
    let created = post(
        &node,
        "/troop/admin-tokens",
        json!({"name": "ann", "role": "admin"}),
    )
    .await?;
    Ok(created["token"].as_str().context("there is no token")?.to_owned())
}

async fn visit(node: Node) -> Result<Visit> {
    let (at, ledger) = (clock::elapsed(), ledger_of(&node)?);
    post(
        &node,
        "/consumers",
        json!({"username": format!("visitor-{}", at.as_secs())}),
    )
    .await?;
    let revision = *node.records.applied().borrow();
    monthly_quota(&ledger).await?.add(1);
    let mut counted = Counted::default();
    let subject = Subject {
        consumer: Uuid::from_u128(1),
        service: Uuid::max(),
        route: Uuid::max(),
    };
    counted.usage.entry(subject).or_default().add(Column::Requests, 1);
    ledger
        .intake()
        .context("no usage is counted")?
        .add(&mut counted, now_ms());
    Ok(Visit { at, revision })
}

impl Life {
    /// Waits until all checks pass at once, and fails with the last complaint if that takes too long.
    fn until_in_order(&self, operator: &mut Operator) -> Result<()> {
        let end = clock::elapsed() + CATCH_UP;
        loop {
            // The pause also lets the node do what it should not do, such as deleting too much.
            operator.wait(Duration::from_millis(1_500))?;
            let life = self.clone();
            let checked = on_node(operator, async move |node: Node| {
                life.check_credentials(&node).await?;
                life.check_history(&node)?;
                life.check_ledger(&ledger_of(&node)?).await?;
                let reasons = ClusterHealth(&node.cluster).verdict().reasons;
                ensure!(reasons.is_empty(), "the node is not healthy: {reasons:?}");
                Ok(())
            });
            if checked.is_ok() || clock::elapsed() >= end {
                return checked;
            }
        }
    }

    async fn check_credentials(&self, node: &Node) -> Result<()> {
        let left_days = node.cluster.certificate_expires_at_ms().saturating_sub(now_ms()) / 1_000 / DAY_S;
        ensure!(
            left_days >= CERTIFICATE_DAYS_MIN,
            "the certificate expires in {left_days} days"
        );
        let request = Request::get("/services")
            .header(header::AUTHORIZATION, format!("Bearer {}", self.admin_token))
            .body(Bytes::new())?;
        let status = node.admin.respond(request).await.status();
        let expected: u16 = if today() < ADMIN_TOKEN_DAYS { 200 } else { 401 };
        ensure!(status == expected, "the Admin token gets {status}");
        let join_tokens = JoinTokens(&node.cluster).tokens()?.len();
        ensure!(
            join_tokens == usize::from(today() < JOIN_TOKEN_DAYS),
            "there are {join_tokens} join tokens"
        );
        let keys = read(&*node.records, revocable)?.len();
        ensure!(keys == usize::from(today() < KEY_DAYS), "{keys} keys are stored");
        Ok(())
    }

    fn check_history(&self, node: &Node) -> Result<()> {
        let floor = read(&*node.records, |view| Ok::<_, Error>(view.history().floor()?))?;
        for visit in &self.visits {
            let age = clock::elapsed() - visit.at;
            ensure!(
                (visit.revision >= floor) == (age < HISTORY_AGE),
                "the history begins at revision {floor}, and revision {} is {age:?} old",
                visit.revision
            );
        }
        Ok(())
    }

    async fn check_ledger(&self, ledger: &Arc<Ledger>) -> Result<()> {
        let days = || self.visits.iter().map(|visit| visit.at.as_secs() / DAY_S);
        for is_by_month in [false, true] {
            let mut expected = BTreeMap::new();
            for day in days().filter(|day| day + USAGE_DAYS >= today()) {
                *expected.entry(period_name(day, is_by_month)).or_insert(0) += 1;
            }
            let query = UsageQuery {
                is_by_month,
                ..UsageQuery::of_days(Day(0)..Day(100_000))
            };
            let rows = Reports(Arc::clone(ledger))
                .usage(query)
                .await
                .map_err(Error::msg)?
                .data;
            let found = BTreeMap::from_iter(rows.into_iter().map(|row| (row.period, row.requests)));
            ensure!(
                found == expected,
                "the usage is {found:?} instead of {expected:?}"
            );
        }
        let expected = days().filter(|day| month_of(*day) == month_of(today())).count() as u64;
        let used = monthly_quota(ledger).await?.total().used;
        ensure!(
            used == expected,
            "{used} requests of the month's quota are used instead of {expected}"
        );
        // A quota is kept for up to two hours after its end.
        let oldest_s = ledger.book().first_number(Kind::Quota.all())?;
        ensure!(
            oldest_s.is_some_and(|ends_s| ends_s + 2 * 3_600 > now_ms() / 1_000),
            "the oldest stored quota ends at {oldest_s:?}"
        );
        Ok(())
    }
}

fn today() -> u64 {
    clock::elapsed().as_secs() / DAY_S
}

/// Months are counted from 0, which is January 2026.
fn month_of(day: u64) -> usize {
    MONTH_STARTS.partition_point(|start| *start <= day) - 1
}

fn period_name(day: u64, is_by_month: bool) -> String {
    let month = month_of(day);
    let name = format!("{}-{:02}", 2026 + month / 12, month % 12 + 1);
    match is_by_month {
        true => name,
        false => format!("{name}-{:02}", day - MONTH_STARTS[month] + 1),
    }
}

pub(super) fn ledger_of(node: &Node) -> Result<Arc<Ledger>> {
    Ok(Arc::clone(
        &node.replica.ledger().context("the node has no ledger")?.ledger,
    ))
}

pub(super) async fn monthly_quota(ledger: &Ledger) -> Result<Arc<Account<QuotaKey>>> {
    let ends_s = Day::of(now_ms() / 1_000).month().end.start_s();
    let account = ledger
        .quotas()
        .account(QuotaKey { name: 1, ends_s }, Callers::Known);
    let account = account.context("there is no room for a quota")?;
    ledger.quotas().accounts.load(&account).await;
    Ok(account)
}

pub(super) async fn post(node: &Node, path: &str, body: Value) -> Result<Value> {
    let request = Request::post(path)
        .header(header::CONTENT_TYPE, "application/json")
        .body(Bytes::from(body.to_string()))?;
    let response = node.admin.respond(request).await;
    let body = response.body().as_bytes().cloned().unwrap_or_default();
    ensure!(
        response.status().is_success(),
        "POST {path} gets {}: {body:?}",
        response.status()
    );
    Ok(serde_json::from_slice(&body)?)
}
