//! The parts of the load that operators and their tools cause: changes, roll-outs, reports, scrapes and the console.

use super::{
    client::{Client, Shared, TENANTS, fetch, get},
    entities::{self, ROLLED_OUT_PLUGIN, Tenant},
    samples::Scrape,
};
use crate::connection::AdminRequest;
use anyhow::{Context as _, Result, ensure};
use http::Method;
use serde_json::{Value, json};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const CONSOLE_PAGES: [&str; 9] = [
    "/",
    "/entities/services",
    "/entities/routes",
    "/traffic",
    "/traffic/clients",
    "/targets",
    "/history",
    "/usage",
    "/cluster",
];

/// Writes the permanent entities and the first tenants.
pub async fn configure(shared: &Shared) -> Result<()> {
    let mut operations = entities::permanent(&shared.servers);
    for number in 1..=TENANTS {
        operations.extend(Tenant(number).creation(&shared.servers, &shared.authority));
    }
    shared.admin(batch(operations), 200).await?;
    shared.newest_tenant.store(TENANTS, Relaxed);
    Ok(())
}

fn batch(operations: Vec<Value>) -> AdminRequest {
    AdminRequest::new(Method::POST, "/troop/batch").json(json!({ "operations": operations }))
}

/// Replaces the oldest tenant with a new one, and checks that the configuration has kept its size.
pub async fn replace_tenant(client: &mut Client) -> Result<()> {
    let shared = &client.shared;
    let number = shared.newest_tenant.load(Relaxed) + 1;
    let mut operations = Tenant(number).creation(&shared.servers, &shared.authority);
    operations.extend(Tenant(number - TENANTS).deletion());
    shared.admin(batch(operations), 200).await?;
    shared.newest_tenant.store(number, Relaxed);
    let counts = shared.admin(get("/troop/counts"), 200).await?.json();
    let first = client.last_reading.get_or_insert_with(|| counts.clone());
    ensure!(
        counts == *first,
        "the configuration had {first}, and now has {counts}"
    );
    Ok(())
}

/// Rolls out a harmless change of the busiest route, and waits until it is committed.
pub async fn rollout(client: &mut Client) -> Result<()> {
    let shared = &client.shared;
    let change = AdminRequest::new(Method::PATCH, format!("{ROLLED_OUT_PLUGIN}?rollout=5s"))
        .json(json!({"config": entities::rollout_config(shared.number())}));
    let reply = shared.admin(change, 202).await?;
    let revision = reply
        .header("x-troop-guard")
        .context("the roll-out has no guard")?;
    let path = format!("/troop/guards/{revision}");
    // The cluster ends every roll-out after some minutes, so this loop ends too.
    loop {
        sleep(POLL_INTERVAL).await;
        let guard = shared.admin(get(&path), 200).await?.json();
        if guard["state"] != "pending" {
            let is_committed = guard["rollout"]["committed_revision"].is_u64();
            ensure!(is_committed, "the roll-out was not committed: {guard}");
            return Ok(());
        }
        if guard["rollout"]["needs_confirmation"] == true {
            // If the roll-out has ended meanwhile, the next round sees how.
            let _ = shared
                .admin(AdminRequest::new(Method::POST, format!("{path}/confirm")), 200)
                .await;
        }
    }
}

/// Reads the usage of a tenant that has had requests for most of its life.
pub async fn usage(client: &mut Client) -> Result<()> {
    let shared = &client.shared;
    let tenant = Tenant(shared.newest_tenant.load(Relaxed) - TENANTS / 2);
    let reply = shared
        .admin(get(format!("/troop/usage?consumer={}", tenant.name())), 200)
        .await?;
    let requests = reply.json()["data"][0]["requests"].as_u64();
    ensure!(
        requests > Some(0),
        "{} has no usage: {}",
        tenant.name(),
        reply.summary()
    );
    Ok(())
}

pub async fn scrape(client: &mut Client) -> Result<()> {
    let requests = Scrape::of(&client.host).await?.sum("kong_http_requests_total");
    ensure!(
        requests > Some(0.0),
        "the plugin prometheus has counted no request"
    );
    Ok(())
}

/// Checks that the node has given up on further log entries since the previous attempt.
pub async fn lost_log_entries(client: &mut Client) -> Result<()> {
    let lost = Scrape::of(&client.host)
        .await?
        .sum("troop_log_entries_lost_total");
    let before = client
        .last_reading
        .replace(json!(lost))
        .and_then(|before| before.as_f64());
    ensure!(
        lost > before.or(Some(0.0)),
        "the number of lost log entries is still {lost:?}"
    );
    Ok(())
}

pub async fn console_page(client: &mut Client) -> Result<()> {
    let page = CONSOLE_PAGES[client.attempts as usize % CONSOLE_PAGES.len()];
    let reply = fetch(client.host.console, get(page), 200).await.context(page)?;
    let is_page = reply
        .header("content-type")
        .is_some_and(|kind| kind.starts_with("text/html"));
    ensure!(is_page, "{page} is not a web page: {}", reply.summary());
    Ok(())
}
