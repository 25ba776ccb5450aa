//! A simulated network with servers that record their probes, and a name server for one name.

use futures_util::FutureExt;
use hickory_resolver::{
    config::ResolverOpts,
    lookup::Lookup,
    net::NoRecords,
    proto::{
        op::{Query, ResponseCode},
        rr::{RData, Record},
    },
};
use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    time::{Instant, sleep},
};
use troop_dns::{Files, Machine, RecordType, Transport};

pub const NAME: &str = "app.test";
pub const TTL_S: u32 = 1;
const LATENCY: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Refuses,
    /// No connection is made, and none is refused.
    Swallows,
    Hangs,
    /// The server responds with 503.
    Starts,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub fault: Option<Fault>,
    /// Since when the server has been well, or since when it has had one fault or another.
    pub since: Instant,
    /// When the server last answered a probe with 200.
    pub passed_at: Option<Instant>,
    /// When each probe arrived.
    pub probes: Vec<Instant>,
}

#[derive(Default)]
pub struct State {
    pub servers: BTreeMap<IpAddr, Server>,
    /// The addresses of [`NAME`], each with the time since which the name has had it.
    pub records: BTreeMap<IpAddr, Instant>,
    pub lookup_time: Duration,
}

#[derive(Clone, Default)]
pub struct World(Arc<Mutex<State>>);

impl World {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the state")
    }

    pub fn set_fault(&self, ip: IpAddr, fault: Option<Fault>) {
        let mut state = self.state();
        let server = state.servers.entry(ip).or_insert_with(|| Server {
            fault,
            since: Instant::now(),
            passed_at: None,
            probes: Vec::new(),
        });
        if server.fault.is_some() != fault.is_some() {
            server.since = Instant::now();
        }
        server.fault = fault;
    }

    pub async fn dial(self, address: SocketAddr) -> io::Result<DuplexStream> {
        sleep(LATENCY).await;
        let fault = self.state().servers[&address.ip()].fault;
        match fault {
            Some(Fault::Refuses) => Err(io::ErrorKind::ConnectionRefused.into()),
            Some(Fault::Swallows) => pending().await,
            _ => {
                let (client, server) = duplex(1024);
                tokio::spawn(self.serve(address.ip(), server));
                Ok(client)
            }
        }
    }

    async fn serve(self, ip: IpAddr, mut stream: DuplexStream) -> io::Result<()> {
        let mut request = [0; 1024];
        if stream.read(&mut request).await? == 0 {
            return Ok(());
        }
        match self.answer_probe(ip) {
            Some(status) => {
                stream
                    .write_all(format!("HTTP/1.0 {status} X\r\n\r\n").as_bytes())
                    .await
            }
            None => stream.read_to_end(&mut Vec::new()).await.map(drop),
        }
    }

    fn answer_probe(&self, ip: IpAddr) -> Option<u16> {
        let mut state = self.state();
        let server = state.servers.get_mut(&ip)?;
        server.probes.push(Instant::now());
        match server.fault {
            None => {
                server.passed_at = Some(Instant::now());
                Some(200)
            }
            Some(Fault::Starts) => Some(503),
            Some(_) => None,
        }
    }
}

impl Machine for World {
    fn files_version(&self) -> u64 {
        0
    }

    fn read_files(&self) -> io::Result<Files> {
        Ok(Files {
            resolv_conf: "nameserver 198.51.100.1\n".to_owned(),
            hosts: String::new(),
        })
    }

    fn transport(&self, _: SocketAddr, _: ResolverOpts) -> Transport {
        let world = self.clone();
        Box::new(move |name, record_type| {
            let state = world.state();
            let query = Query::query(name.clone(), record_type);
            let answer = if record_type == RecordType::A {
                let addresses = state.records.keys();
                let records = addresses.map(|ip| Record::from_rdata(name.clone(), TTL_S, RData::from(*ip)));
                Ok(Lookup::new_with_max_ttl(query, Vec::from_iter(records)))
            } else {
                let mut none = NoRecords::new(query, ResponseCode::NoError);
                none.ns = Some(Arc::new([]));
                Err(none.into())
            };
            sleep(state.lookup_time).map(|()| answer).boxed()
        })
    }
}
