//! Queries name servers in their order, because a public server that is listed as a fallback would answer that internal
//! names do not exist.
//!
//! A server that was silent keeps its place, but only for a short head start. So it delays no lookup while it is down,
//! and it has its precedence again with its first answer.

use crate::{
    machine::{Machine, Transport},
    reply::Reply,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use hickory_resolver::{
    config::ResolverOpts,
    lookup::Lookup,
    net::{DnsError, NetError},
    proto::{
        op::ResponseCode,
        rr::{Name, RecordType},
    },
};
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

/// How long a server that was silent is awaited before the next one is asked too. A nearby server needs less.
const HEAD_START: Duration = Duration::from_millis(100);

/// How often a silent server gets a query that is awaited to its end, because it may be too distant for the head start.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of concurrent queries to one server. Each holds a socket until its answer or timeout.
const QUERIES_MAX: usize = 256;

pub(crate) struct Servers {
    servers: Vec<Arc<Server>>,
    /// How many more times all servers are queried if none of them responds.
    retries: usize,
}

struct Server {
    address: SocketAddr,
    transport: Transport,
    queries: Semaphore,
    /// The record types whose last query has timed out, each with the time of the last probe. Some firewalls drop only
    /// `AAAA` queries.
    silences: Mutex<HashMap<RecordType, Instant>>,
}

impl Servers {
    pub fn new(addresses: &[SocketAddr], options: &ResolverOpts, machine: &dyn Machine) -> Self {
        let servers = addresses.iter().map(|&address| Server {
            address,
            transport: machine.transport(address, options.clone()),
            queries: Semaphore::new(QUERIES_MAX),
            silences: Mutex::default(),
        });
        Servers {
            servers: servers.map(Arc::new).collect(),
            retries: options.attempts,
        }
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    /// Queries the servers until one has records or gives an authoritative negative answer.
    ///
    /// # Errors
    /// Fails with the most informative error if no server says whether the records exist.
    pub async fn query(&self, name: &Name, record_type: RecordType) -> Result<Reply, NetError> {
        let mut retries = 0..self.retries;
        loop {
            match self.ask_each(name, record_type).await {
                Err(error) if !matches!(error, NetError::Dns(_)) && retries.next().is_some() => {}
                result => return result,
            }
        }
    }

    async fn ask_each(&self, name: &Name, record_type: RecordType) -> Result<Reply, NetError> {
        let (mut unasked, mut running) = (self.servers.iter(), FuturesUnordered::new());
        let (mut failure, mut is_name_missing, mut denied_by) = (NetError::NoConnections, None, Vec::new());
        let mut awaited: Option<&Arc<Server>> = None;
        loop {
            if awaited.is_none() {
                awaited = unasked.next();
                running.extend(awaited.map(|server| server.ask(name, record_type)));
            }
            let next = match awaited {
                Some(server) if server.was_silent(record_type) => timeout(HEAD_START, running.next()).await,
                None if is_name_missing.is_some() => break,
                _ => Ok(running.next().await),
            };
            let Ok(next) = next else {
                // No probe is needed if nothing else can end this round.
                if let Some(server) = awaited
                    .take()
                    .filter(|_| unasked.len() > 0 || !denied_by.is_empty())
                {
                    server.probe(name, record_type);
                }
                continue;
            };
            let Some((address, result)) = next else { break };
            awaited = awaited.filter(|server| server.address != address);
            match result {
                Ok(found) => return Ok(Reply::of(&found, address)),
                Err(NetError::Dns(DnsError::NoRecordsFound(none))) => {
                    denied_by.push(address);
                    *is_name_missing.get_or_insert(true) &= none.response_code == ResponseCode::NXDomain;
                    if none.soa.is_some() || none.ns.is_some() {
                        break;
                    }
                }
                Err(error) if rank(&error) > rank(&failure) => failure = error,
                Err(_) => {}
            }
        }
        Ok(Reply {
            is_name_missing: is_name_missing.ok_or(failure)?,
            is_doubtful: denied_by.len() + unasked.len() < self.servers.len(),
            denied_by,
            ..Reply::default()
        })
    }
}

impl Server {
    async fn ask(&self, name: &Name, record_type: RecordType) -> (SocketAddr, Result<Lookup, NetError>) {
        let _permit = self.queries.acquire().await;
        let result = (self.transport)(name.clone(), record_type).await;
        match result {
            Err(NetError::Timeout) => _ = self.silences().entry(record_type).or_insert_with(Instant::now),
            _ => _ = self.silences().remove(&record_type),
        }
        (self.address, result)
    }

    fn was_silent(&self, record_type: RecordType) -> bool {
        self.silences().contains_key(&record_type)
    }

    fn probe(self: &Arc<Self>, name: &Name, record_type: RecordType) {
        if let Some(probed_at) = self
            .silences()
            .get_mut(&record_type)
            .filter(|at| at.elapsed() >= PROBE_INTERVAL)
        {
            *probed_at = Instant::now();
            let (this, name) = (Arc::clone(self), name.clone());
            tokio::spawn(async move { _ = this.ask(&name, record_type).await });
        }
    }

    fn silences(&self) -> MutexGuard<'_, HashMap<RecordType, Instant>> {
        self.silences.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the servers do not serve such a query at all, as opposed to having failed at it.
pub(crate) fn is_refusal(error: &NetError) -> bool {
    matches!(
        error,
        NetError::Dns(DnsError::ResponseCode(
            ResponseCode::Refused | ResponseCode::NotImp
        ))
    )
}

/// Ranks an error by how much it reveals about the cause. A higher rank is more informative.
fn rank(error: &NetError) -> u8 {
    match error {
        NetError::NoConnections => 0,
        _ if is_refusal(error) => 1,
        NetError::Io(_) => 3,
        NetError::Dns(_) => 4,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    struct RealMachine;

    impl Machine for RealMachine {}

    #[tokio::test]
    async fn a_query_without_an_answer_is_sent_once_in_each_round() {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        silent.set_nonblocking(true).unwrap();
        let mut options = ResolverOpts::default();
        options.attempts = 3;
        options.timeout = Duration::from_millis(800);
        let name = Name::from_ascii("a.test.").unwrap();
        Servers::new(&[silent.local_addr().unwrap()], &options, &RealMachine)
            .query(&name, RecordType::A)
            .await
            .unwrap_err();
        let queries = std::iter::from_fn(|| silent.recv(&mut [0; 512]).ok()).count();
        assert!((1..=4).contains(&queries), "{queries}");
    }
}
