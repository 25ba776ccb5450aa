//! After any clocks have been wrong by any amount for up to an hour and are corrected, nothing stored is missing.
//!
//! The oracle is the list of what the scenario has stored, before and while the clocks were wrong. At the end the cluster is off
//! for months, and must have cleaned up a day after its return.

use super::{
    long_life::{ledger_of, monthly_quota, post},
    random_faults::{pick, present},
};
use crate::{
    changes::ledger::revocable,
    host::{clock, disk::Crash, machine::Machine, trace},
    node::Node,
    operator::{Operator, PATIENCE},
};
use anyhow::{Context as _, Error, Result, ensure};
use bytes::Bytes;
use http::{Request, header};
use rand::{random_range, random_ratio};
use serde_json::json;
use std::time::Duration;
use troop_admin::Service as _;
use troop_cluster::{token::Role, tokens::JoinTokens};
use troop_ledger::{
    calendar::{DAY_S, Day},
    usage::{Column, Counted, Subject},
};
use troop_ledger_reports::{Reports, pages::UsageQuery};
use troop_stdx::clock::now_ms;
use troop_store::{Revision, read};
use uuid::Uuid;

const EPISODES: usize = 2;
/// The amounts by which a clock is wrong, in days. Each passes another lifetime: of tokens, keys, the history and usage.
const ERROR_DAYS: [f64; 6] = [0.1, 3.0, 40.0, 200.0, 730.0, 7_300.0];
const LIFETIME_DAYS: u64 = 30;
/// Long enough for the ledger's upkeep, which runs every ten seconds.
const UPKEEP: Duration = Duration::from_secs(12);

/// What the cluster must still have.
#[derive(Clone, Default)]
struct Stored {
    admin_token: String,
    first_revision: Revision,
    keys: usize,
    requests: u64,
    /// The requests that were counted in the quota of the right month.
    quota: u64,
}

pub fn run(operator: &mut Operator) -> Result<String> {
    operator.settings.has_ledger = true;
    operator.settings.history_max_age = Duration::from_secs(LIFETIME_DAYS * DAY_S);
    operator.found(pick(&[1, 1, 3]))?;
    if random_ratio(1, 2) {
        operator.add(Role::Edge)?;
    }
    let (mut stored, all) = (on_node(operator, Machine(1), create)?, present(operator));
    let mut episodes = Vec::new();
    for _ in 0..EPISODES {
        stored.serve(operator, true)?;
        let wrong = if random_ratio(1, 2) {
            all.clone()
        } else {
            vec![pick(&all)]
        };
        let days = pick(&ERROR_DAYS) * pick(&[1.0, 1.0, -1.0]);
        let episode = format!("{wrong:?} of {} ahead by {days} days", all.len());
        trace::note(format_args!("sets the clocks: {episode}"));
        for machine in &wrong {
            clock::set_ahead(*machine, (days * DAY_S as f64 * 1e3) as i64);
        }
        stored.serve(operator, false)?;
        operator.wait(UPKEEP)?;
        if random_ratio(1, 2) {
            restart(operator, &wrong)?;
        }
        clock::skip(Duration::from_secs(random_range(0..3_500)));
        operator.wait(UPKEEP)?;
        stored.serve(operator, false)?;
        stored.add_what_deletes_old_tokens(operator);
        operator.heal();
        operator.wait(UPKEEP)?;
        stored.check(operator).with_context(|| episode.clone())?;
        // What was stamped with a wrong time must also outlive the day after.
        clock::skip(Duration::from_secs(DAY_S + 60));
        operator.wait(UPKEEP)?;
        stored
            .check(operator)
            .with_context(|| format!("a day after {episode}"))?;
        episodes.push(episode);
    }
    clean_up_after_downtime(operator, &all)?;
    Ok(episodes.join("; "))
}

fn on_node<T: 'static>(
    operator: &mut Operator,
    machine: Machine,
    work: impl AsyncFnOnce(Node) -> Result<T> + 'static,
) -> Result<T> {
    let node = operator.world.node(machine).context("the node does not run")?;
    let answered = operator.world.spawn(machine, async move { work(node).await });
    operator.answer(answered)?.context("the node has crashed")?
}

/// Kills the nodes after they have had time to save their counts, and starts them again.
fn restart(operator: &mut Operator, machines: &[Machine]) -> Result<()> {
    for machine in machines {
        operator.world.crash(*machine, Crash::Kill)?;
    }
    machines
        .iter()
        .try_for_each(|machine| operator.bring_up(*machine))
}

async fn create(node: Node) -> Result<Stored> {
    let lifetime_s = LIFETIME_DAYS * DAY_S;
    post(&node, "/consumers", json!({"username": "ann"})).await?;
    let first_revision = *node.records.applied().borrow();
    post(&node, "/consumers/ann/key-auth", json!({"ttl": lifetime_s})).await?;
    let lifetime = Duration::from_secs(lifetime_s);
    JoinTokens(&node.cluster)
        .create_token(Role::Edge, lifetime, 7)
        .await?;
    let token = json!({"name": "ann", "role": "admin", "ttl_seconds": lifetime_s});
    let created = post(&node, "/troop/admin-tokens", token).await?;
    Ok(Stored {
        admin_token: created["token"].as_str().context("there is no token")?.to_owned(),
        first_revision,
        keys: read(&*node.records, revocable)?.len(),
        ..Stored::default()
    })
}

impl Stored {
    /// Counts a request on each node.
    fn serve(&mut self, operator: &mut Operator, are_clocks_right: bool) -> Result<()> {
        for machine in present(operator) {
            on_node(operator, machine, async move |node| {
                let ledger = ledger_of(&node)?;
                if are_clocks_right {
                    monthly_quota(&ledger).await?.add(1);
                }
                let (mut counted, mut subject) = (Counted::default(), Subject::default());
                (subject.consumer, subject.service) = (Uuid::from_u128(1), Uuid::max());
                counted.usage.entry(subject).or_default().add(Column::Requests, 1);
                ledger
                    .intake()
                    .context("no usage is counted")?
                    .add(&mut counted, now_ms());
                Ok(())
            })?;
            self.requests += 1;
            self.quota += u64::from(are_clocks_right);
        }
        // A request is saved within a second and a half.
        operator.wait(Duration::from_secs(2))
    }

    /// A new token deletes the old ones. Nodes with wrong clocks may refuse each other, so the writes may fail.
    fn add_what_deletes_old_tokens(&mut self, operator: &mut Operator) {
        let _ = on_node(operator, Machine(1), async |node| {
            post(
                &node,
                "/troop/admin-tokens",
                json!({"name": "later", "role": "admin"}),
            )
            .await?;
            let lifetime = Duration::from_secs(60);
            Ok(JoinTokens(&node.cluster)
                .create_token(Role::Learner, lifetime, 1)
                .await?)
        });
    }

    /// Waits until every node has all that was stored.
    fn check(&self, operator: &mut Operator) -> Result<()> {
        let end = clock::elapsed() + PATIENCE;
        for machine in present(operator) {
            loop {
                let stored = self.clone();
                match on_node(operator, machine, async move |node| stored.is_on(&node).await) {
                    Ok(()) => break,
                    Err(error) if clock::elapsed() >= end => return Err(error.context(machine)),
                    Err(_) => operator.wait(Duration::from_secs(1))?,
                }
            }
        }
        Ok(())
    }

    async fn is_on(&self, node: &Node) -> Result<()> {
        let keys = read(&*node.records, revocable)?.len();
        ensure!(keys == self.keys, "{keys} of {} keys are stored", self.keys);
        let request = Request::get("/services?consistency=local")
            .header(header::AUTHORIZATION, format!("Bearer {}", self.admin_token))
            .body(Bytes::new())?;
        let status = node.admin.respond(request).await.status();
        ensure!(status != 401, "the Admin token is gone");
        let tokens = JoinTokens(&node.cluster).tokens()?;
        ensure!(
            tokens.iter().any(|(_, row)| row.uses_left() == 7),
            "the join token is gone"
        );
        let floor = read(&*node.records, |view| Ok::<_, Error>(view.history().floor()?))?;
        ensure!(
            floor <= self.first_revision,
            "the history begins at revision {floor}"
        );
        let ledger = ledger_of(node)?;
        let used = monthly_quota(&ledger).await?.total().used;
        ensure!(
            used == self.quota,
            "the quota has {used} of {} requests",
            self.quota
        );
        let usage = Reports(ledger)
            .usage(UsageQuery::of_days(Day(0)..Day(100_000)))
            .await;
        let requests: u64 = usage
            .map_err(Error::msg)?
            .data
            .iter()
            .map(|row| row.requests)
            .sum();
        ensure!(
            requests == self.requests,
            "the usage has {requests} of {} requests",
            self.requests
        );
        Ok(())
    }
}

fn clean_up_after_downtime(operator: &mut Operator, all: &[Machine]) -> Result<()> {
    for machine in all {
        operator.world.crash(*machine, Crash::Kill)?;
    }
    clock::skip(Duration::from_secs(3 * LIFETIME_DAYS * DAY_S));
    all.iter().try_for_each(|machine| operator.bring_up(*machine))?;
    operator.wait(UPKEEP)?;
    clock::skip(Duration::from_secs(DAY_S));
    operator.wait(2 * UPKEEP)?;
    on_node(operator, Machine(1), async |node| {
        let keys = read(&*node.records, revocable)?.len();
        ensure!(
            keys == 0,
            "an expired key is still stored a day after a long downtime"
        );
        Ok(())
    })
}
