//! Free ports for nodes, chosen before the start.
//!
//! A restarted node must use the same addresses, so port 0 does not work. Binding port 0 and releasing it
//! gives a port from the ephemeral range: while the node is down, an outgoing connection may take it. These
//! ports are below that range, and no other test program uses them at the same time.

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with, sockopt};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::fd::OwnedFd,
    process,
    sync::{Mutex, PoisonError},
};

/// Linux's ephemeral range starts at 32768.
const FIRST: u16 = 10_000;
const GROUPS: u16 = 450;
/// Ports of a group. A test program takes as many groups as it needs, so that nodes that are down keep their ports.
const GROUP: u16 = 50;

static OWN: Mutex<OwnPorts> = Mutex::new(OwnPorts {
    locks: Vec::new(),
    groups_tried: 0,
    given: 0,
});

/// The ports of this process.
struct OwnPorts {
    /// The first port of each group is bound until the process ends. So no other one takes the group.
    locks: Vec<TcpListener>,
    groups_tried: u16,
    given: usize,
}

impl OwnPorts {
    fn next(&mut self) -> SocketAddr {
        let per_group = usize::from(GROUP - 1);
        if self.given == self.locks.len() * per_group && !self.take_group() {
            // Other programs have the rest.
            self.given = 0;
        }
        let lock = self.locks.get(self.given / per_group);
        let mut address = lock
            .expect("some ports from 10000 to 32500 are free")
            .local_addr()
            .expect("a bound port");
        address.set_port(address.port() + 1 + (self.given % per_group) as u16);
        self.given += 1;
        address
    }

    /// Returns whether there was one that no other process has.
    fn take_group(&mut self) -> bool {
        // Programs that start at once begin at different places.
        let begin = (process::id() % u32::from(GROUPS)) as u16;
        while self.groups_tried < GROUPS {
            let group = (begin + self.groups_tried) % GROUPS;
            self.groups_tried += 1;
            if let Ok(lock) = TcpListener::bind(("127.0.0.1", FIRST + group * GROUP)) {
                self.locks.push(lock);
                return true;
            }
        }
        false
    }
}

/// An unused address on loopback.
pub fn free() -> SocketAddr {
    let mut own = OWN.lock().unwrap_or_else(PoisonError::into_inner);
    let mut addresses = (0..GROUPS * GROUP).map(|_| own.next());
    addresses
        .find(|address| try_bind(address).is_ok())
        .expect("a free port")
}

/// The socket does not listen: a process that another thread starts at this moment has it, too, until it runs its
/// program, and nobody else could listen there for so long.
fn try_bind(address: &SocketAddr) -> rustix::io::Result<()> {
    let socket = new_socket()?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind(&socket, address)
}

/// Returns a port that refuses connections, and the socket that keeps other programs from listening there.
pub fn closed() -> (SocketAddr, OwnedFd) {
    let (address, socket) = (free(), new_socket().expect("a socket"));
    bind(&socket, &address).expect("a free port");
    (address, socket)
}

/// Connects from one of the addresses in 127.0.0.0/8, so that a server sees different clients.
pub fn connect_from(source: Ipv4Addr, server: SocketAddr) -> io::Result<TcpStream> {
    let socket = new_socket()?;
    bind(&socket, &SocketAddr::from((source, 0)))?;
    connect(&socket, &server)?;
    let stream = TcpStream::from(socket);
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn new_socket() -> rustix::io::Result<OwnedFd> {
    socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )
}

/// The addresses of a node.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub proxy: SocketAddr,
    pub admin: SocketAddr,
    pub status: SocketAddr,
    pub peer: SocketAddr,
}

impl Addresses {
    pub fn free() -> Self {
        Addresses {
            proxy: free(),
            admin: free(),
            status: free(),
            peer: free(),
        }
    }
}
