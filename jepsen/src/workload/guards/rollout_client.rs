//! The client that makes roll-outs, one at a time. It sends traffic to every node, and notes which of them serve the
//! change: while it is pending, when it has ended, and at the end of the run.

use super::{
    FIRST_STATUS, POLL_INTERVAL, PROXY_TIMEOUT, REQUESTS, RIVAL_STATUS, Rival, SETTLE_TIMEOUT, Shared,
    TestRoute, WATCH,
};
use crate::{
    check::rollouts::{self, Rollout},
    cluster::node_table::NodeEntry,
    connection::{AdminRequest, Connection, send_once},
    history::End,
    workload::client::Client,
};
use http::Method;
use rand::RngExt as _;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

/// About the time of both stages, so that some other writes meet the commit.
const RIVAL_DELAY_MAX: Duration = Duration::from_secs(16);
/// How often a node is asked whether it has got past the end. One that lags is left to the end of the run.
const LOOKS_MAX: usize = 4;

impl Shared {
    /// `None` if there is nothing to check: the roll-out was not acknowledged, or the run is over.
    pub(super) async fn run_rollout(&self, client: &mut Client) -> Option<()> {
        let route = self.set_up(client).await?;
        let mut rollout = Rollout {
            name: route.name.clone(),
            is_harmful: client.random.random_bool(0.5),
            sent: self.context.clock.now(),
            ..Rollout::default()
        };
        self.nodes_with_change(&rollout).await;
        let query = format!("rollout={}s", WATCH.as_secs());
        let request = route.patch(&query, "change", json!({"status_code": new_status(&rollout)}));
        let path = match self.send(client, request, &[202, 409]).await {
            End::Ok(reply) if reply.status == 202 => {
                format!("/troop/guards/{}", reply.header("x-troop-guard").unwrap_or("0"))
            }
            _ => return self.give_up(client, &route).await,
        };
        self.follow_rollout(client, &route, &path, &mut rollout).await?;
        rollout.writes = self.history(client, &route).await?;
        for node in self.context.node_table.node_entries() {
            if let Some(is_served) = self.serves_after_end(&node, &rollout).await {
                rollout.served_after.insert(node.number, is_served);
            }
        }
        let mut results = self.lock();
        results.workload.findings.add(rollouts::check(&rollout));
        *results
            .states
            .entry(format!("roll-outs {}", rollout.state))
            .or_default() += 1;
        results.rollouts.push(rollout);
        Some(())
    }

    /// A roll-out with too little traffic would wait for ten minutes.
    pub(super) async fn abort_if_waiting(&self, client: &mut Client, guard: &Value) {
        if guard["rollout"]["needs_confirmation"] == true {
            let path = format!("/troop/guards/{}/undo", guard["revision"]);
            self.send(client, AdminRequest::new(Method::POST, path), &[200, 409])
                .await;
        }
    }

    /// In the healthy cluster at the end, every node serves the result of every roll-out.
    pub(super) async fn check_rollouts_everywhere(&self) {
        let ended = std::mem::take(&mut self.lock().rollouts);
        for node in self.context.node_table.node_entries() {
            let mut proxy = Connection::to(node.host.proxy);
            for rollout in &ended {
                let expected = if rollout.stays() {
                    new_status(rollout)
                } else {
                    FIRST_STATUS
                };
                let until = Instant::now() + SETTLE_TIMEOUT;
                loop {
                    let status = fetch(&mut proxy, rollout).await;
                    if status == Some(expected) || status == Some(RIVAL_STATUS) {
                        break;
                    }
                    if Instant::now() >= until {
                        let text = format!(
                            "node {} responds with {status:?} at the end: {rollout:?}",
                            node.number
                        );
                        let mut results = self.lock();
                        let findings = &mut results.workload.findings;
                        findings.violated(rollouts::NAME, rollout.name.clone(), rollout.sent, text);
                        return;
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Deletes the route, which aborts its roll-out if that has begun all the same.
    async fn give_up(&self, client: &mut Client, route: &TestRoute) -> Option<()> {
        while !self.context.is_over() {
            sleep(POLL_INTERVAL).await;
            let delete = AdminRequest::new(Method::DELETE, format!("/routes/{}", route.name));
            if matches!(self.send(client, delete, &[204]).await, End::Ok(_)) {
                break;
            }
        }
        None
    }

    async fn follow_rollout(
        &self,
        client: &mut Client,
        route: &TestRoute,
        path: &str,
        rollout: &mut Rollout,
    ) -> Option<()> {
        let (mut rival, due) = Rival::choose(client, RIVAL_DELAY_MAX);
        loop {
            if let Some(rival) = rival.take_if(|_| Instant::now() >= due) {
                rollout.confirmation = self.interfere(client, route, path, rival).await;
            }
            // Stages only grow until the change is withdrawn, so the read that follows has every node that may have served it.
            let mut serving = self.nodes_with_change(rollout).await;
            let guard = self.read(client, path).await?.json();
            let stages = items(&guard["rollout"]["stages"]);
            let distinct = stages.chunk_by(|one, next| one["nodes"] == next["nodes"]);
            rollout.stages = rollout.stages.max(distinct.count());
            rollout.committed = guard["rollout"]["committed_revision"].as_u64();
            // A confirmed roll-out is still watched, and may yet be undone.
            if guard["state"] != "pending" && guard["is_comparing"] != true {
                rollout.state = guard["state"].as_str().unwrap_or_default().to_owned();
                rollout.ended = guard["ended_revision"].as_u64().unwrap_or_default();
                return Some(());
            }
            for stage in stages {
                serving.retain(|id| items(&stage["nodes"]).iter().all(|node| node["id"] != *id));
            }
            // A roll-out that withdraws its change forgets its stages, whose nodes may have served it until a moment ago.
            let is_withdrawn = rollout.stages > 0 && stages.is_empty();
            if rollout.committed.is_none() && !is_withdrawn {
                rollout.outside_stages.append(&mut serving);
            }
            self.abort_if_waiting(client, &guard).await;
            sleep(self.context.node_table.interval(POLL_INTERVAL)).await;
        }
    }

    /// Sends requests to all nodes that are up. Returns the ids of those that served the change.
    async fn nodes_with_change(&self, rollout: &Rollout) -> BTreeSet<u64> {
        let (table, mut ids) = (&self.context.node_table, BTreeSet::new());
        for node in table.node_entries() {
            let Some(up) = table.up_since(node.number).filter(|_| !self.context.is_over()) else {
                continue;
            };
            let (mut proxy, mut is_served) = (Connection::to(node.host.proxy), false);
            for _ in 0..REQUESTS.1 {
                let Some(status) = fetch(&mut proxy, rollout).await else {
                    break;
                };
                is_served |= status == new_status(rollout);
            }
            if is_served {
                let id = status_of(&node).await.and_then(|status| status["id"].as_u64());
                // A replacement has the same address and another id.
                ids.extend(id.filter(|_| table.up_since(node.number) == Some(up)));
            }
        }
        ids
    }

    /// `None` if the node lags or restarts, or if another write hides the result.
    async fn serves_after_end(&self, node: &NodeEntry, rollout: &Rollout) -> Option<bool> {
        let table = &self.context.node_table;
        let up = table.up_since(node.number).filter(|_| !self.context.is_over())?;
        // A node keeps the change until it serves all that it had applied when it saw the end.
        let mut applied = None;
        for _ in 0..LOOKS_MAX {
            let status = status_of(node).await?;
            let served = status["served_revision"].as_u64()?;
            if served >= rollout.ended && served >= *applied.get_or_insert(status["applied_index"].as_u64()?)
            {
                let status = fetch(&mut Connection::to(node.host.proxy), rollout).await?;
                let is_served = status == new_status(rollout);
                let is_known =
                    (is_served || status == FIRST_STATUS) && table.up_since(node.number) == Some(up);
                return is_known.then_some(is_served);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}

/// No node responds with these by itself.
fn new_status(rollout: &Rollout) -> u64 {
    if rollout.is_harmful { 510 } else { 201 }
}

async fn fetch(proxy: &mut Connection, rollout: &Rollout) -> Option<u64> {
    let request = AdminRequest::new(Method::GET, format!("/{}/", rollout.name));
    Some(proxy.send(request, PROXY_TIMEOUT).await.ok()?.status.into())
}

async fn status_of(node: &NodeEntry) -> Option<Value> {
    let request = AdminRequest::new(Method::GET, "/troop/status?consistency=local");
    Some(
        send_once(node.host.admin, request, PROXY_TIMEOUT)
            .await
            .ok()?
            .json(),
    )
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
