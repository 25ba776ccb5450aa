//! A relay that measures what the connections through it cost. It serves one connection at a time.

use std::{
    io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};
use troop_tests::allocations::Allocations;

#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// The bytes in both directions.
    pub bytes: u64,
    /// What the node has allocated while a connection was open.
    pub allocations: u64,
}

impl Cost {
    pub fn lowest(self, other: Cost) -> Cost {
        Cost {
            bytes: self.bytes.min(other.bytes),
            allocations: self.allocations.min(other.allocations),
        }
    }
}

pub struct Meter {
    pub address: SocketAddr,
    cost: Arc<Mutex<Cost>>,
}

impl Meter {
    pub fn before(node: SocketAddr, allocations: Arc<Allocations>) -> Meter {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let meter = Meter {
            address: listener.local_addr().expect("an address"),
            cost: Arc::default(),
        };
        let cost = Arc::clone(&meter.cost);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // The lock makes `take` wait until the last connection has been counted.
                let mut cost = cost.lock().expect("no thread has panicked");
                let before = allocations.count();
                cost.bytes += relay(&client, &TcpStream::connect(node).expect("the node listens"));
                cost.allocations += allocations.count() - before;
            }
        });
        meter
    }

    /// Returns the cost of the connections since the last call.
    pub fn take(&self) -> Cost {
        std::mem::take(&mut self.cost.lock().expect("no thread has panicked"))
    }
}

/// Copies in both directions until both have ended, and returns the number of bytes.
fn relay(client: &TcpStream, node: &TcpStream) -> u64 {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let (mut buffer, mut bytes) = (vec![0; 64 << 10], 0);
        // `io::copy` would lose its count when a peer resets the connection.
        while let Ok(read @ 1..) = io::Read::read(&mut from, &mut buffer) {
            bytes += read as u64;
            if io::Write::write_all(&mut to, &buffer[..read]).is_err() {
                break;
            }
        }
        drop(to.shutdown(Shutdown::Write));
        bytes
    };
    for stream in [client, node] {
        drop(stream.set_nodelay(true));
    }
    thread::scope(|scope| {
        let sent = scope.spawn(|| copy(client, node));
        copy(node, client) + sent.join().expect("copying does not panic")
    })
}
