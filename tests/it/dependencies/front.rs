//! A port in front of a working server, which fails as a test asks.

use super::scene::{Dependency, Failure};
use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    thread,
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    listener::Listener,
    ports,
};

/// The answer of a server, which is 1 or 2.
pub type Answer = Arc<AtomicU8>;

const UNAUTHORIZED: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
const HTML: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 6\r\n\r\n<html>";
pub const NOT_HTTP: &[u8] = b"SSH-2.0-OpenSSH_9.2\r\n";

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Relays,
    /// Connections wait until the mode changes, as with a process that is paused.
    Holds,
    Replies(&'static [u8]),
}

pub struct Front {
    pub address: SocketAddr,
    /// The replies for rejected credentials and for garbage, if the node could tell them from a proper answer.
    pub rejection: Option<&'static [u8]>,
    pub garbage: Option<&'static [u8]>,
    pub can_hang: bool,
    pub answer: Option<Answer>,
    server: SocketAddr,
    mode: Arc<(Mutex<Mode>, Condvar)>,
    listener: Option<Listener>,
}

impl Front {
    pub fn of(server: SocketAddr, answer: Option<Answer>) -> Self {
        let mut front = Front {
            address: ports::free(),
            rejection: Some(UNAUTHORIZED),
            garbage: Some(HTML),
            can_hang: true,
            answer,
            server,
            mode: Arc::new((Mutex::new(Mode::Relays), Condvar::new())),
            listener: None,
        };
        front.repair();
        front
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn set(&self, mode: Mode) {
        *self.mode.0.lock().expect("the mode") = mode;
        self.mode.1.notify_all();
    }
}

impl Dependency for Front {
    fn fail(&mut self, failure: Failure) -> bool {
        let mode = match failure {
            Failure::Refuses => {
                self.listener.take().expect("an open port").stop();
                let is_closed = || TcpStream::connect(self.address).err().ok_or("it is open");
                eventually(DEADLINE, "the port closes", is_closed);
                return true;
            }
            Failure::Hangs => self.can_hang.then_some(Mode::Holds),
            Failure::RejectsCredentials => self.rejection.map(Mode::Replies),
            Failure::AnswersGarbage => self.garbage.map(Mode::Replies),
        };
        let Some(mode) = mode else { return false };
        self.set(mode);
        self.listener.iter().for_each(Listener::close_connections);
        true
    }

    fn repair(&mut self) {
        self.set(Mode::Relays);
        let (mode, server) = (Arc::clone(&self.mode), self.server);
        let serve = move |client: &TcpStream, _| {
            let held = mode
                .1
                .wait_while(mode.0.lock().expect("the mode"), |mode| *mode == Mode::Holds);
            let mode = *held.expect("the mode");
            match mode {
                Mode::Replies(bytes) => reply(client, bytes),
                Mode::Relays | Mode::Holds => relay(client, &TcpStream::connect(server)?),
            }
        };
        self.listener
            .get_or_insert_with(|| Listener::start_at(self.address, serve));
    }

    fn change(&mut self) -> bool {
        self.answer
            .as_ref()
            .map(|answer| answer.store(2, Relaxed))
            .is_some()
    }
}

fn reply(mut client: &TcpStream, bytes: &[u8]) -> io::Result<()> {
    _ = client.read(&mut [0; 1])?;
    client.write_all(bytes)?;
    client.shutdown(Shutdown::Write)?;
    io::copy(&mut client, &mut io::sink()).map(drop)
}

fn relay(client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(server, client));
        copy(client, server)
    })
}
