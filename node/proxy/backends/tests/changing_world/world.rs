//! A simulated network with one application, three name servers, and the machine's files.

use futures_util::FutureExt;
use hickory_resolver::{
    config::ResolverOpts,
    lookup::Lookup,
    net::{DnsError, NetError, NoRecords},
    proto::{
        op::{Query, ResponseCode},
        rr::{Name, RData, Record},
    },
};
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::sleep;
use troop_dns::{Files, Machine, RecordType, Transport};

/// Another host that has the application's name in a later search domain.
pub const NAMESAKE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 99));

const ADDRESSES: [&str; 5] = [
    "192.0.2.1",
    "192.0.2.2",
    "192.0.2.3",
    "2001:db8::1",
    "2001:db8::2",
];

/// A name server that is always well, and knows no internal name.
const PUBLIC_SERVER: u8 = 9;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AddressFault {
    Refuses,
    Swallows,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ServerFault {
    Silent,
    Slow,
    Fails,
}

#[derive(Clone, Debug, Default)]
pub struct State {
    pub ttl_s: u32,
    has_namesake: bool,
    records: Vec<IpAddr>,
    hosts: Option<IpAddr>,
    /// The name servers in `resolv.conf`, by the last byte of their address.
    listed: Vec<u8>,
    pub address_faults: BTreeMap<IpAddr, AddressFault>,
    server_faults: BTreeMap<(u8, RecordType), ServerFault>,
    files_version: u64,
    /// How often each name server was asked for the application's `A` records.
    pub queries: BTreeMap<u8, u64>,
    pub probes: u64,
}

#[derive(Clone)]
pub struct World(Arc<Mutex<State>>);

impl State {
    /// Applies a random event. Returns whether it has changed only the behaviour of a name server.
    pub fn change(&mut self, random: &mut StdRng) -> bool {
        let address: IpAddr = ADDRESSES
            .choose(random)
            .expect("a value")
            .parse()
            .expect("a value");
        let fault = *[AddressFault::Refuses, AddressFault::Swallows]
            .choose(random)
            .expect("a value");
        match random.random_range(0..14) {
            0..=2 => {
                if random.random_bool(0.8) {
                    self.address_faults
                        .extend(self.records.iter().map(|old| (*old, fault)));
                }
                self.address_faults.remove(&address);
                self.records = vec![address];
            }
            3 | 4 if !self.records.contains(&address) => self.records.push(address),
            3 | 4 if self.records.len() > 1 => self.records.retain(|other| *other != address),
            5 if !self.has_namesake => self.records.clear(),
            6 => self
                .address_faults
                .extend(self.records.choose(random).map(|own| (*own, fault))),
            7 => self.address_faults.clear(),
            8 => self.list_servers(random),
            9 => {
                self.hosts = (self.hosts.is_none() && random.random()).then_some(address);
                self.files_version += 1;
            }
            _ => {
                use {
                    RecordType::{A, AAAA},
                    ServerFault::{Fails, Silent, Slow},
                };
                let server = random.random_range(1..=3);
                self.server_faults.retain(|(other, _), _| *other != server);
                let fault = *[Silent, Slow, Fails].choose(random).expect("a value");
                let types = *[&[][..], &[A], &[AAAA], &[A, AAAA]]
                    .choose(random)
                    .expect("a value");
                self.server_faults
                    .extend(types.iter().map(|record_type| ((server, *record_type), fault)));
                return true;
            }
        }
        false
    }

    fn list_servers(&mut self, random: &mut StdRng) {
        self.listed = vec![1, 2, 3];
        self.listed.shuffle(random);
        self.listed.truncate(random.random_range(1..=2));
        self.listed
            .extend(random.random_bool(0.3).then_some(PUBLIC_SERVER));
        self.files_version += 1;
    }

    /// Returns the addresses that the name has now.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.hosts
            .map_or_else(|| self.records.clone(), |address| vec![address])
    }

    /// Whether a patient program that starts now would learn all addresses of the name.
    pub fn is_resolvable(&self) -> bool {
        self.answers(RecordType::A) && self.answers(RecordType::AAAA)
    }

    /// Whether a patient program that starts now would get a connection.
    pub fn is_reachable(&self) -> bool {
        let is_known = |address: &IpAddr| {
            if address.is_ipv4() {
                self.answers(RecordType::A)
            } else {
                self.is_resolvable()
            }
        };
        self.addresses()
            .iter()
            .any(|address| is_known(address) && !self.address_faults.contains_key(address))
    }

    /// Whether the name has no `A` records, and a name server fails to say so.
    pub fn is_ipv4_in_doubt(&self) -> bool {
        let fails = |server: &u8| {
            self.server_faults
                .get(&(*server, RecordType::A))
                .is_some_and(|fault| *fault != ServerFault::Slow)
        };
        self.records.iter().all(IpAddr::is_ipv6) && self.listed.iter().any(fails)
    }

    fn answers(&self, record_type: RecordType) -> bool {
        let works = |server: &u8| {
            self.server_faults
                .get(&(*server, record_type))
                .is_none_or(|fault| *fault == ServerFault::Slow)
        };
        self.hosts.is_some()
            || self
                .listed
                .iter()
                .any(|server| *server != PUBLIC_SERVER && works(server))
    }

    fn answer(&mut self, server: u8, name: &Name, record_type: RecordType) -> Result<Lookup, NetError> {
        let addresses = match name.to_ascii().as_str() {
            _ if server == PUBLIC_SERVER => Vec::new(),
            "app.b.test." => {
                *self.queries.entry(server).or_default() += u64::from(record_type == RecordType::A);
                self.records.clone()
            }
            "app.c.test." if self.has_namesake => vec![NAMESAKE],
            _ => Vec::new(),
        };
        let records = addresses
            .iter()
            .map(|address| Record::from_rdata(name.clone(), self.ttl_s, RData::from(*address)));
        let records = Vec::from_iter(records.filter(|record| record.record_type() == record_type));
        let query = Query::query(name.clone(), record_type);
        if !records.is_empty() {
            return Ok(Lookup::new_with_max_ttl(query, records));
        }
        let mut none = NoRecords::new(
            query,
            if addresses.is_empty() {
                ResponseCode::NXDomain
            } else {
                ResponseCode::NoError
            },
        );
        none.ns = Some(Arc::new([]));
        Err(none.into())
    }
}

impl World {
    pub fn new(random: &mut StdRng) -> World {
        let mut state = State {
            ttl_s: *[0, 5, 600, 600].choose(random).expect("a value"),
            has_namesake: random.random(),
            records: vec![ADDRESSES[0].parse().expect("a value")],
            ..State::default()
        };
        if random.random_bool(0.9) {
            state.list_servers(random);
        }
        World(Arc::new(Mutex::new(state)))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a value")
    }

    pub async fn dial(self, address: SocketAddr) -> io::Result<IpAddr> {
        sleep(Duration::from_millis(5)).await;
        let fault = self.state().address_faults.get(&address.ip()).copied();
        match fault {
            None => Ok(address.ip()),
            Some(AddressFault::Refuses) => Err(io::ErrorKind::ConnectionRefused.into()),
            Some(AddressFault::Swallows) => pending().await,
        }
    }
}

impl Machine for World {
    fn files_version(&self) -> u64 {
        self.state().files_version
    }

    fn read_files(&self) -> io::Result<Files> {
        let state = self.state();
        let lines = state
            .listed
            .iter()
            .map(|server| format!("nameserver 198.51.100.{server}\nsearch a.test b.test c.test\n"));
        Ok(Files {
            resolv_conf: lines.collect(),
            hosts: state
                .hosts
                .map(|address| format!("{address} app"))
                .unwrap_or_default(),
        })
    }

    fn transport(&self, server: SocketAddr, options: ResolverOpts) -> Transport {
        let IpAddr::V4(server) = server.ip() else {
            panic!("{server}")
        };
        let (world, server) = (self.clone(), server.octets()[3]);
        Box::new(move |name, record_type| {
            let mut state = world.state();
            let (answer, quick) = (state.answer(server, &name, record_type), Duration::from_millis(2));
            let (delay, answer) = match state.server_faults.get(&(server, record_type)) {
                None => (quick, answer),
                Some(ServerFault::Slow) => (Duration::from_millis(700), answer),
                Some(ServerFault::Silent) => (options.timeout, Err(NetError::Timeout)),
                Some(ServerFault::Fails) => {
                    (quick, Err(DnsError::ResponseCode(ResponseCode::ServFail).into()))
                }
            };
            sleep(delay).map(|()| answer).boxed()
        })
    }
}
