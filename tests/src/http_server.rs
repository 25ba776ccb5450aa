//! An HTTP server whose responses a test computes, and which keeps the requests.

use crate::origin::Received;
use std::{
    io::{BufReader, Result, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

/// Status, headers and body.
pub type Answer = (u16, Vec<(&'static str, String)>, String);

type Respond = dyn Fn(&Received) -> Answer + Send + Sync;

pub struct HttpServer {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl HttpServer {
    pub fn start(respond: impl Fn(&Received) -> Answer + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        let requests: Arc<Mutex<Vec<Received>>> = Arc::default();
        let (ours, respond): (_, Arc<Respond>) = (Arc::clone(&requests), Arc::new(respond));
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let (requests, respond) = (Arc::clone(&ours), Arc::clone(&respond));
                // The client may close a connection at any time.
                thread::spawn(move || serve(connection, &requests, &*respond).ok());
            }
        });
        HttpServer { address, requests }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bodies of all requests so far.
    pub fn bodies(&self) -> Vec<String> {
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let bodies = requests.iter().map(|request| &request.body);
        bodies
            .map(|body| String::from_utf8_lossy(body).into_owned())
            .collect()
    }
}

fn serve(connection: TcpStream, requests: &Mutex<Vec<Received>>, respond: &Respond) -> Result<()> {
    let mut responses = connection.try_clone()?;
    let mut reader = BufReader::new(connection);
    while let Some(request) = Received::read(&mut reader)? {
        let (status, headers, body) = respond(&request);
        // The commands of troop read a response until the connection ends.
        let is_last = request.header("connection") == Some("close");
        requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(request);
        let headers = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        write!(
            responses,
            "HTTP/1.1 {status} As Computed\r\nContent-Length: {}\r\n{}\r\n{body}",
            body.len(),
            headers.collect::<String>(),
        )?;
        if is_last {
            break;
        }
    }
    Ok(())
}
