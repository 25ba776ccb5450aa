//! A client of an endurance run, and what all clients share. Each client repeats one part of the load on one node.

use super::{entities::Tenant, servers::Servers};
use crate::{
    connection::{AdminRequest, Connection, Reply, send_once},
    host::Host,
};
use anyhow::{Error, Result, ensure};
use http::Method;
use serde_json::Value;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::net::TcpStream;
use troop_test_kit::tls_files::TlsFiles;

/// How many tenants exist at any time.
pub const TENANTS: u64 = 12;
/// The time for one response. It is long, because the test is not about speed.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Shared {
    pub servers: Servers,
    /// The CA that issues the certificates of the tenants.
    pub authority: TlsFiles,
    /// The Admin APIs of the members.
    pub members: Vec<SocketAddr>,
    /// The number of the tenant that was created last. Tenants are numbered from 1 without gaps.
    pub newest_tenant: AtomicU64,
    /// The source of numbers that never repeat.
    pub numbers: AtomicU64,
}

pub struct Client {
    pub shared: Arc<Shared>,
    pub host: Host,
    proxy: Connection,
    /// The number of attempts that this client has begun.
    pub attempts: u64,
    /// The stream that stays open between attempts, if the client's part has one.
    pub stream: Option<TcpStream>,
    /// What the previous attempt has read, if the client's part compares two readings.
    pub last_reading: Option<Value>,
}

impl Shared {
    pub fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Relaxed)
    }

    /// Returns a tenant that all nodes have had for some seconds, and that will not be deleted soon.
    pub fn tenant(&self) -> Tenant {
        Tenant(self.newest_tenant.load(Relaxed) - rand::random_range(2..TENANTS * 2 / 3))
    }

    /// Sends a request to the Admin API of any member.
    pub async fn admin(&self, request: AdminRequest, status: u16) -> Result<Reply> {
        let member = self.members[rand::random_range(0..self.members.len())];
        fetch(member, request, status).await
    }
}

impl Client {
    pub fn new(shared: Arc<Shared>, host: Host) -> Client {
        Client {
            shared,
            proxy: Connection::to(host.proxy),
            host,
            attempts: 0,
            stream: None,
            last_reading: None,
        }
    }

    /// Sends a request to the node's proxy, and fails unless the response has this status.
    pub async fn send(&mut self, request: AdminRequest, status: u16) -> Result<Reply> {
        let reply = self.proxy.send(request, TIMEOUT).await;
        with_status(reply.map_err(Error::msg)?, status)
    }
}

pub fn get(target: impl Into<String>) -> AdminRequest {
    AdminRequest::new(Method::GET, target)
}

/// Sends a request over a new connection, and fails unless the response has this status.
pub async fn fetch(address: SocketAddr, request: AdminRequest, status: u16) -> Result<Reply> {
    let reply = send_once(address, request, TIMEOUT).await;
    with_status(reply.map_err(Error::msg)?, status)
}

fn with_status(reply: Reply, status: u16) -> Result<Reply> {
    ensure!(
        reply.status == status,
        "expected {status}, got {}",
        reply.summary()
    );
    Ok(reply)
}
