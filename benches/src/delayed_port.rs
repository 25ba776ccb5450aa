//! A port that forwards connections with a delay in each direction, as a long line does. It limits no bandwidth, and
//! needs no privileges, unlike netem. TCP's own handshake is not delayed.

use anyhow::Result;
use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

const CHUNK_BYTES: usize = 16 << 10;
/// Chunks on their way in one direction of a connection.
const CHUNKS_MAX: usize = 1_024;

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub struct DelayedPort {
    pub address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl DelayedPort {
    pub fn start(target: SocketAddr, round_trip: Duration) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, is_closed) = (listener.local_addr()?, Arc::new(AtomicBool::new(false)));
        let closed = Arc::clone(&is_closed);
        thread::spawn(move || {
            let clients = listener
                .incoming()
                .take_while(|_| !closed.load(Ordering::Relaxed));
            for client in clients.flatten() {
                // The client sees an error as the end of its connection.
                thread::spawn(move || connect(&client, target, round_trip / 2));
            }
        });
        Ok(DelayedPort { address, is_closed })
    }
}

impl Drop for DelayedPort {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

fn connect(client: &TcpStream, target: SocketAddr, one_way: Duration) -> io::Result<()> {
    let server = &TcpStream::connect(target)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        for (mut from, mut to) in [(client, server), (server, client)] {
            let (sending, on_the_way) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
            scope.spawn(move || {
                let mut chunk = [0; CHUNK_BYTES];
                while let Ok(length @ 1..) = from.read(&mut chunk)
                    && sending
                        .send((Instant::now() + one_way, chunk[..length].to_vec()))
                        .is_ok()
                {}
            });
            scope.spawn(move || {
                for (due, chunk) in on_the_way {
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                    if to.write_all(&chunk).is_err() {
                        break;
                    }
                }
                // They may be closed already.
                let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
            });
        }
    });
    Ok(())
}
