//! Changes of the membership, and of the authority that signs the certificates of all nodes.

use super::{Cluster, POLL_INTERVAL, RECOVERY, REQUEST_TIMEOUT, damage::Aftermath};
use crate::{
    conditions::Trouble,
    connection::{AdminRequest, Reply, send_once},
};
use anyhow::{Context as _, Result, bail};
use http::Method;
use serde_json::{Value, json};
use std::time::Instant;
use tokio::time::sleep;

impl Cluster {
    /// Removes a member through the others and clears its host. Its process is ended in any case.
    pub async fn remove(&mut self, number: usize) -> Result<()> {
        self.remove_member(number).await?;
        self.discard(number);
        Ok(())
    }

    /// Removes a member through the others. Its data stays.
    pub(super) async fn remove_member(&mut self, number: usize) -> Result<()> {
        let id = self
            .node(number)
            .id()
            .context("the id of the member is unknown")?;
        // A removed member exits, so it no longer has to respond.
        self.node_table.down(number);
        self.node_mut(number).expect_exit();
        self.conditions().begin(number, Trouble::Leaving);
        let deadline = Instant::now() + RECOVERY;
        let mut reason = "no request was sent".to_owned();
        let mut removed = false;
        while !removed {
            if Instant::now() > deadline {
                bail!("node {number} (id {id}) is not removed within {RECOVERY:?}: {reason}");
            }
            let others: Vec<_> = self
                .active_nodes()
                .into_iter()
                .filter(|other| *other != number)
                .collect();
            for other in others {
                let request = AdminRequest::new(Method::DELETE, format!("/troop/nodes/{id}"));
                match send_once(self.node(other).admin(), request, REQUEST_TIMEOUT).await {
                    // 404: an earlier attempt succeeded, but its response was lost.
                    Ok(reply) if matches!(reply.status, 204 | 404) => {
                        removed = true;
                        break;
                    }
                    Ok(reply) => reason = reply.summary(),
                    Err(no_response) => reason = no_response.to_string(),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// A new node joins on a free host and takes the vote of a running one, which leaves the cluster and must exit.
    pub async fn swap_voter(&mut self, number: usize) -> Result<Aftermath> {
        let host = self.free_host().context("no host is free")?;
        let old = self
            .node(number)
            .id()
            .context("the id of the member is unknown")?;
        let new_number = self.join(host, "learner").await?;
        let new = self
            .node(new_number)
            .id()
            .context("the id of the new node is unknown")?;
        self.wait_healthy(&[new_number]).await?;
        self.node_table.down(number);
        self.node_mut(number).expect_exit();
        self.conditions().begin(number, Trouble::Leaving);
        let body = json!({"promote": [new], "demote": [old], "remove": true});
        let accepted = |reply: &Reply| reply.status == 200;
        // Refused until the new node has caught up. An answer may be lost, and then the old node exits all the same.
        let changed = self
            .ask_until(Method::POST, "/troop/voters", &body, accepted)
            .await;
        let deadline = Instant::now() + RECOVERY;
        while !self.node_mut(number).has_exited() {
            if Instant::now() > deadline {
                changed.context("the vote was not passed on")?;
                return Ok(Aftermath {
                    what: format!("node {new_number} votes"),
                    wrong: Some(format!("node {number} left the cluster and still runs")),
                });
            }
            sleep(POLL_INTERVAL).await;
        }
        self.discard(number);
        Ok(Aftermath {
            what: format!("node {new_number} votes instead of node {number}"),
            wrong: None,
        })
    }

    /// Begins to replace the cluster's authority. Returns the fingerprint of the old one.
    pub async fn replace_authority(&mut self) -> Result<String> {
        let found = |reply: &Reply| reply.status == 200;
        let before = self
            .ask_until(Method::GET, "/troop/certificates", &Value::Null, found)
            .await?;
        let accepted = |reply: &Reply| reply.status == 202;
        self.ask_until(
            Method::POST,
            "/troop/certificates/authority",
            &json!({}),
            accepted,
        )
        .await?;
        fingerprint(&before.json())
    }

    /// Waits until the new authority has signed all certificates and is the only one that is trusted.
    pub async fn wait_authority_replaced(&mut self, old: &str) -> Result<String> {
        let is_done = |reply: &Reply| {
            let document = reply.json();
            let nodes = document["nodes"].as_array().cloned().unwrap_or_default();
            // The leader begins after the request was accepted.
            reply.status == 200
                && document["authority"]["fingerprint"] != old
                && document["replacement"].is_null()
                && nodes.iter().all(|node| node["current_authority"] == true)
        };
        let done = self
            .ask_until(Method::GET, "/troop/certificates", &Value::Null, is_done)
            .await
            .context("the authority is not replaced")?;
        let new = fingerprint(&done.json())?;
        Ok(format!("all nodes have certificates of the authority {new}"))
    }

    /// Sends a request to the active members in turn until one gives an acceptable answer.
    pub async fn ask_until(
        &mut self,
        method: Method,
        path: &str,
        body: &Value,
        is_accepted: impl Fn(&Reply) -> bool,
    ) -> Result<Reply> {
        let deadline = Instant::now() + RECOVERY;
        let mut reason = "no node is running".to_owned();
        while Instant::now() < deadline {
            for number in self.active_members() {
                let mut request = AdminRequest::new(method.clone(), path);
                if !body.is_null() {
                    request = request.json(body.clone());
                }
                match send_once(self.node(number).admin(), request, REQUEST_TIMEOUT).await {
                    Ok(reply) if is_accepted(&reply) => return Ok(reply),
                    Ok(reply) => reason = reply.summary(),
                    Err(no_response) => reason = no_response.to_string(),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("{method} {path}: not within {RECOVERY:?}: {reason}")
    }
}

fn fingerprint(certificates: &Value) -> Result<String> {
    let fingerprint = certificates["authority"]["fingerprint"].as_str();
    Ok(fingerprint
        .context("the authority has no fingerprint")?
        .to_owned())
}
