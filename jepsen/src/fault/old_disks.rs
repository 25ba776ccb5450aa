//! Data directories that are replaced by earlier copies of themselves.
//!
//! An edge only has to catch up. If all members go back, acknowledged writes are rightly lost, so that happens after
//! the last read of the workloads. Then every edge must give up the lost change, and say so.

use super::nemesis::{ActiveFault, Nemesis, Repair};
use crate::{
    cluster::Cluster,
    connection::{AdminRequest, Reply, send_once},
};
use anyhow::{Result, anyhow, ensure};
use http::Method;
use serde_json::{Value, json};
use std::{net::SocketAddr, time::Duration};

/// A node waits for the leader and for the other members before it tells its status.
const TIMEOUT: Duration = Duration::from_secs(5);
const STATUS: &str = "/troop/status?consistency=local";
/// A route that responds with a message by itself.
const PATH: &str = "/old-disks";
const ROUTE: &str = "/routes/old-disks?wait=local";
const PLUGIN: &str = "/routes/old-disks/plugins/6f6c642d-6469-436b-b300-000000000000?wait=local";
/// The reason of an edge that has replaced its state. It stays, unlike `edge_diverged` before it.
const STATE_SAVED: &str = "edge_state_saved";

impl Nemesis<'_> {
    /// Copies the disks. They are put back when the fault is repaired, so they are as old as it has lasted.
    pub(super) async fn save_disks(&mut self, fault: &mut ActiveFault, repair: Repair) {
        fault.repair = Some(Repair::Start(fault.nodes.clone()));
        if let Err(error) = self.cluster.save_disks(&fault.nodes) {
            fault.proof = Err(format!("{error:#}"));
            return;
        }
        fault.proof = Err("it was not completed".into());
        match self.wait_recovered().await {
            Ok(()) => fault.repair = Some(repair),
            Err(reason) => fault.wrong = Some(reason),
        }
    }

    /// Returns the proof.
    pub(super) async fn restore_edge(&mut self, edge: usize) -> Result<String> {
        let admin = self.cluster.node(edge).admin();
        let before = self
            .wait_for(async |_: &Cluster| serves_from(admin, 0).await)
            .await?;
        self.cluster.restore_disks(&[edge])?;
        // Before it counts as up: a node is healthy a moment before it serves what it has.
        self.wait_for(async |_: &Cluster| serves_from(admin, before).await)
            .await?;
        Ok(format!("got its old disk at revision {before}, and caught up"))
    }

    /// Returns the proof.
    pub(super) async fn restore_members(&mut self, members: &[usize]) -> Result<String> {
        let lost = self.write_message("lost").await?;
        self.wait_for(async |cluster: &Cluster| all_serve(cluster, "lost").await)
            .await?;
        // An edge that stays finds itself ahead. One that is away returns to a log that is as long as its own.
        let edges = self.cluster.edges();
        for (at, edge) in edges.iter().enumerate() {
            match at % 3 {
                0 => self.cluster.pause(*edge),
                1 => continue,
                _ => self.cluster.kill(*edge),
            };
        }
        self.cluster.restore_disks(members)?;
        let is_gone = |reply: &Reply| reply.status == 404;
        self.cluster
            .ask_until(Method::GET, "/routes/old-disks", &Value::Null, is_gone)
            .await?;
        let kept = self.write_message("kept").await?;
        for edge in &edges {
            self.cluster.resume(*edge);
            self.cluster.start(*edge)?;
        }
        self.wait_for(async |cluster: &Cluster| all_serve(cluster, "kept").await)
            .await?;
        for edge in &edges {
            let admin = self.cluster.node(*edge).admin();
            self.wait_for(async |_: &Cluster| names_saved_state(admin).await)
                .await?;
        }
        Ok(format!(
            "the members lost revision {lost} and wrote {kept}; {} edges replaced their state",
            edges.len()
        ))
    }

    /// Returns the revision.
    async fn write_message(&mut self, message: &str) -> Result<u64> {
        let is_written = |reply: &Reply| matches!(reply.status, 200 | 201);
        let route = json!({"paths": [PATH]});
        self.cluster
            .ask_until(Method::PUT, ROUTE, &route, is_written)
            .await?;
        let plugin =
            json!({"name": "request-termination", "config": {"status_code": 200, "message": message}});
        let reply = self
            .cluster
            .ask_until(Method::PUT, PLUGIN, &plugin, is_written)
            .await?;
        reply
            .revision()
            .ok_or_else(|| anyhow!("no revision: {}", reply.summary()))
    }
}

async fn serves_from(admin: SocketAddr, revision: u64) -> Result<u64> {
    let served = get(admin, STATUS).await?["served_revision"].as_u64();
    served
        .filter(|served| *served >= revision)
        .ok_or_else(|| anyhow!("the edge at {admin} serves revision {served:?}, not yet {revision}"))
}

async fn all_serve(cluster: &Cluster, message: &str) -> Result<()> {
    for number in cluster.numbers() {
        let body = get(cluster.node(number).proxy(), PATH).await?;
        ensure!(
            body["message"] == message,
            "node {number} serves {body} instead of `{message}`"
        );
    }
    Ok(())
}

async fn names_saved_state(admin: SocketAddr) -> Result<()> {
    let status = get(admin, "/troop/status").await?;
    let reasons = &status["verdict"]["reasons"];
    let is_named = |reason: &Value| reason["code"] == STATE_SAVED && reason["node"] == status["id"];
    let is_named = reasons.as_array().is_some_and(|all| all.iter().any(is_named));
    ensure!(
        is_named,
        "the edge at {admin} gave up a change without {STATE_SAVED}: {reasons}"
    );
    Ok(())
}

async fn get(address: SocketAddr, path: &str) -> Result<Value> {
    let reply = send_once(address, AdminRequest::new(Method::GET, path), TIMEOUT).await;
    Ok(reply
        .map_err(|reason| anyhow!("{address}{path}: {reason}"))?
        .json())
}
