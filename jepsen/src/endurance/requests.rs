//! The parts of the load that are ordinary requests to the proxy. Every request has a path, a host and a client address
//! that no earlier attempt had. An attempt succeeds only if the response shows that the intended feature was used.

use super::client::{Client, TIMEOUT, get};
use crate::connection::{AdminRequest, Connection, Reply};
use anyhow::{Context as _, Error, Result, ensure};
use http_body_util::BodyExt as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tokio::time::timeout;

/// The values that make one request differ from all others.
struct Unique(u64);

impl Unique {
    fn of(client: &Client) -> Unique {
        Unique(client.shared.number())
    }

    fn host(&self) -> String {
        format!("host-{}.endurance.test", self.0)
    }

    /// The address appears only in a header. Nodes count IPv6 clients by their /64 network, so each gets its own.
    fn address(&self) -> IpAddr {
        match self.0 % 2 {
            0 => Ipv4Addr::from_bits((10 << 24) + (self.0 / 2) as u32).into(),
            _ => Ipv6Addr::from_bits((0xfd << 120) | (u128::from(self.0) << 64) | 1).into(),
        }
    }

    fn request(&self, route: &str) -> AdminRequest {
        self.request_to(route, self.host())
    }

    fn request_to(&self, route: &str, host: String) -> AdminRequest {
        get(format!("/{route}/{0}?argument-{0}={0}", self.0))
            .header("host", host)
            .header("x-real-ip", self.address().to_string())
            .header("user-agent", format!("agent-{}", self.0))
    }
}

/// Fails unless the backend's response says that it has received this value.
fn was_received(reply: &Reply, value: &str) -> Result<()> {
    let is_there = String::from_utf8_lossy(&reply.body)
        .split(' ')
        .any(|word| word == value);
    ensure!(
        is_there,
        "the backend has not received {value}: {}",
        reply.summary()
    );
    Ok(())
}

pub async fn new_path(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    let reply = client.send(unique.request("plain"), 200).await?;
    was_received(&reply, &format!("/plain/{}", unique.0))?;
    was_received(&reply, &unique.host())?;
    was_received(&reply, &unique.address().to_string())
}

pub async fn unrouted(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    let request = unique.request(&format!("nowhere-{}", unique.0));
    client.send(request, 404).await.map(drop)
}

pub async fn unknown_key(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    let request = unique
        .request("keys")
        .header("apikey", format!("unknown-{}", unique.0));
    client.send(request, 401).await.map(drop)
}

pub async fn new_key(client: &mut Client) -> Result<()> {
    let tenant = client.shared.tenant();
    let request = Unique::of(client).request_to("tenant", tenant.host());
    let reply = client.send(request.header("apikey", tenant.key()), 200).await?;
    reply
        .header("x-ratelimit-remaining-month")
        .context("the response has no quota")?;
    was_received(&reply, &tenant.name())
}

pub async fn limit(client: &mut Client) -> Result<()> {
    let request = Unique::of(client).request("limited");
    client.send(request.clone(), 200).await?;
    client.send(request, 429).await.map(drop)
}

pub async fn cache(client: &mut Client) -> Result<()> {
    let request = Unique::of(client).request("cached");
    for expected in ["Miss", "Hit"] {
        let reply = client.send(request.clone(), 200).await?;
        let status = reply.header("x-cache-status");
        ensure!(status == Some(expected), "expected a {expected}, got {status:?}");
    }
    Ok(())
}

pub async fn lua(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    let reply = client.send(unique.request("lua"), 200).await?;
    was_received(&reply, &format!("lua-{}", unique.0))
}

/// The backend refuses the connection, never responds, or breaks its response off.
pub async fn failing_backend(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    match client.attempts % 3 {
        0 => client.send(unique.request("refused"), 502).await.map(drop),
        1 => client.send(unique.request("silent"), 504).await.map(drop),
        _ => {
            let mut connection = Connection::to(client.host.proxy);
            let response = timeout(TIMEOUT, connection.open_stream(unique.request("broken"))).await?;
            let (head, body) = response.map_err(Error::msg)?.into_parts();
            let is_whole = timeout(TIMEOUT, body.collect()).await?.is_ok();
            ensure!(
                !is_whole || head.status.is_server_error(),
                "a broken response has arrived whole, with {}",
                head.status
            );
            Ok(())
        }
    }
}

pub async fn logged(client: &mut Client) -> Result<()> {
    let request = Unique::of(client).request("logged");
    client.send(request, 200).await.map(drop)
}

/// The route's script makes the request's host the target, so the node has to look up a new name.
pub async fn dns_name(client: &mut Client) -> Result<()> {
    let unique = Unique::of(client);
    let reply = client.send(unique.request("named"), 200).await?;
    was_received(&reply, &unique.host())
}
