//! The way to the peer port of a node, which a test can slow down, or cut for some callers. The node advertises the
//! address of the link, so only connections that others open to it are affected.

use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

/// Bytes forwarded at a time.
const CHUNK_BYTES: usize = 4_096;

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
    connections: Vec<Arc<TcpStream>>,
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
                thread::spawn(move || connect(&Arc::new(client), target, &state));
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

fn connect(client: &Arc<TcpStream>, target: SocketAddr, state: &State) {
    let mut callers = state.callers();
    callers.connections.retain(|open| Arc::strong_count(open) > 1);
    callers.connections.push(Arc::clone(client));
    let refused = callers.refused.clone();
    drop(callers);
    if close_those_of(std::slice::from_ref(client), &refused) {
        return;
    }
    let Ok(server) = TcpStream::connect(target) else {
        return close(client);
    };
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, state));
        forward(&server, client, state);
    });
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, state: &State) {
    // It fails for a connection that has ended, as the copying then does.
    let _ = to.set_nodelay(true);
    let mut chunk = [0; CHUNK_BYTES];
    while let Ok(length @ 1..) = from.read(&mut chunk) {
        let rate = state.bytes_per_second.load(Ordering::Relaxed);
        let takes = Duration::from_secs(length as u64).checked_div(rate);
        thread::sleep(takes.unwrap_or_default());
        if to.write_all(&chunk[..length]).is_err() {
            break;
        }
    }
    close(from);
    close(to);
}

fn close(connection: &TcpStream) {
    // It may be closed already.
    let _ = connection.shutdown(Shutdown::Both);
}

/// Closes the connections whose other end one of the processes has. Returns whether there were any.
fn close_those_of(connections: &[Arc<TcpStream>], processes: &[u32]) -> bool {
    if processes.is_empty() {
        return false;
    }
    // Reading it takes many milliseconds.
    let table = fs::read_to_string("/proc/net/tcp").expect("the table of sockets");
    let directories = processes
        .iter()
        .flat_map(|id| fs::read_dir(format!("/proc/{id}/fd")));
    let files = directories.flatten().flatten();
    let files: Vec<PathBuf> = files.flat_map(|file| fs::read_link(file.path())).collect();
    let mut has_closed = false;
    for connection in connections {
        // A socket that is missing there has been closed by the caller.
        if other_end(connection, &table).is_none_or(|socket| files.contains(&socket)) {
            close(connection);
            has_closed = true;
        }
    }
    has_closed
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
