//! The way to the peer port of a node, which a test can slow down, delay, or cut for some callers. The node advertises the
//! address of the link, so only connections that others open to it are affected.

use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// Bytes forwarded at a time.
const CHUNK_BYTES: usize = 4_096;
/// Chunks on their way in one direction of a connection.
const CHUNKS_MAX: usize = 256;

#[derive(Debug)]
pub struct Link {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Of each connection; zero is no limit.
    bytes_per_second: AtomicU32,
    callers: Mutex<Callers>,
}

#[derive(Debug, Default)]
struct Callers {
    /// Ids of processes.
    refused: Vec<u32>,
    round_trip_ms: u32,
    /// Ids of the processes that have the round trip; none: all.
    delayed: Option<Vec<u32>>,
    connections: Vec<Arc<Connection>>,
}

#[derive(Debug)]
struct Connection {
    client: TcpStream,
    round_trip_ms: AtomicU32,
}

impl Link {
    pub fn to(target: SocketAddr) -> Link {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || connect(client, target, &state));
            }
        });
        Link { address, state }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Limits each connection; zero ends the limit.
    pub fn limit(&self, bytes_per_second: u32) {
        self.state
            .bytes_per_second
            .store(bytes_per_second, Ordering::Relaxed);
    }

    /// Gives all connections this round trip, also later ones. TCP's own handshake is not delayed.
    pub fn delay(&self, round_trip_ms: u32) {
        self.set_delay(round_trip_ms, None);
    }

    /// The same for the connections of these processes. All others have no delay.
    pub fn delay_from(&self, processes: &[u32], round_trip_ms: u32) {
        self.set_delay(round_trip_ms, Some(processes.to_vec()));
    }

    fn set_delay(&self, round_trip_ms: u32, delayed: Option<Vec<u32>>) {
        let mut callers = self.state.callers();
        (callers.round_trip_ms, callers.delayed) = (round_trip_ms, delayed);
        callers.apply_delay(&callers.connections);
    }

    /// Closes the connections of these processes, also later ones. All others can connect again.
    pub fn cut_from(&self, processes: &[u32]) {
        let mut callers = self.state.callers();
        callers.refused = processes.to_vec();
        let connections = callers.connections.clone();
        drop(callers);
        close_those_of(&connections, processes);
    }
}

impl State {
    fn callers(&self) -> MutexGuard<'_, Callers> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Callers {
    fn apply_delay(&self, connections: &[Arc<Connection>]) {
        let delayed = match &self.delayed {
            Some(processes) => those_of(connections, processes),
            None => connections.iter().collect(),
        };
        for connection in connections {
            let is_delayed = delayed.iter().any(|other| Arc::ptr_eq(other, connection));
            let round_trip_ms = if is_delayed { self.round_trip_ms } else { 0 };
            connection.round_trip_ms.store(round_trip_ms, Ordering::Relaxed);
        }
    }
}

fn connect(client: TcpStream, target: SocketAddr, state: &State) {
    let connection = Arc::new(Connection {
        client,
        round_trip_ms: AtomicU32::new(0),
    });
    let (client, alone) = (&connection.client, std::slice::from_ref(&connection));
    let mut callers = state.callers();
    callers.connections.retain(|open| Arc::strong_count(open) > 1);
    callers.connections.push(Arc::clone(&connection));
    callers.apply_delay(alone);
    let refused = callers.refused.clone();
    drop(callers);
    if close_those_of(alone, &refused) {
        return;
    }
    let Ok(server) = TcpStream::connect(target) else {
        return close(client);
    };
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, state, &connection.round_trip_ms));
        forward(&server, client, state, &connection.round_trip_ms);
    });
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, state: &State, round_trip_ms: &AtomicU32) {
    // It fails for a connection that has ended, as the copying then does.
    let _ = to.set_nodelay(true);
    let (sending, on_the_way) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let deliver = move || {
        for (due, chunk) in on_the_way {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        close(from);
        close(to);
    };
    thread::scope(|scope| {
        scope.spawn(deliver);
        let mut chunk = [0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut chunk) {
            let rate = state.bytes_per_second.load(Ordering::Relaxed);
            let takes = Duration::from_secs(length as u64).checked_div(rate);
            thread::sleep(takes.unwrap_or_default());
            let one_way = Duration::from_millis(round_trip_ms.load(Ordering::Relaxed).into()) / 2;
            if sending
                .send((Instant::now() + one_way, chunk[..length].to_vec()))
                .is_err()
            {
                break;
            }
        }
        drop(sending);
    });
}

fn close(connection: &TcpStream) {
    // It may be closed already.
    let _ = connection.shutdown(Shutdown::Both);
}

/// Closes the connections whose other end one of the processes has. Returns whether there were any.
fn close_those_of(connections: &[Arc<Connection>], processes: &[u32]) -> bool {
    let theirs = those_of(connections, processes);
    theirs.iter().for_each(|connection| close(&connection.client));
    !theirs.is_empty()
}

fn those_of<'a>(connections: &'a [Arc<Connection>], processes: &[u32]) -> Vec<&'a Arc<Connection>> {
    if processes.is_empty() {
        return Vec::new();
    }
    // Reading it takes many milliseconds.
    let table = fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
    let directories = processes
        .iter()
        .flat_map(|id| fs::read_dir(format!("/proc/{id}/fd")));
    let files = directories.flatten().flatten();
    let files: Vec<PathBuf> = files.flat_map(|file| fs::read_link(file.path())).collect();
    // A socket that is missing there has been closed by the caller.
    let is_theirs = |connection: &&Arc<Connection>| {
        other_end(&connection.client, &table).is_none_or(|socket| files.contains(&socket))
    };
    connections.iter().filter(is_theirs).collect()
}

/// The caller's socket, as `/proc/ID/fd` names it.
fn other_end(connection: &TcpStream, table: &str) -> Option<PathBuf> {
    let ends = [connection.peer_addr().ok()?, connection.local_addr().ok()?];
    let [caller, own] = ends.map(|address| format!(":{:04X}", address.port()));
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields[1].ends_with(&caller) && fields[2].ends_with(&own) && fields[9] != "0";
        is_it.then(|| format!("socket:[{}]", fields[9]).into())
    })
}
