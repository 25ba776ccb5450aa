//! An HTTPS server that resumes sessions, and tells each client what it knows of the handshake.

use crate::{listener::Listener, received::Requests, tls_files::TlsFiles};
use rustls::{
    HandshakeKind, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    crypto::aws_lc_rs::default_provider, pki_types::CertificateDer, server::WebPkiClientVerifier,
};
use serde_json::json;
use std::{
    io::{Error, Result, Write},
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

/// Responds with `{"client": NAME, "resumed": BOOL}`. It closes the connection after a request for `/close`.
pub struct TlsServer {
    address: SocketAddr,
}

impl TlsServer {
    /// Serves `server.pem` of `files`. `clients` are the names of certificates there, which it knows clients by.
    pub fn start(files: &TlsFiles, clients: &[&str]) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(files.certificate("authorities")).expect("an authority");
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::new(default_provider()));
        let verifier = verifier.allow_unauthenticated().build().expect("a verifier");
        let config = files.server_config("server", verifier);
        let clients = clients
            .iter()
            .map(|name| (files.certificate(name), (*name).to_owned()));
        let clients: Vec<_> = clients.collect();
        let listener = Listener::start(move |socket, _| serve(socket, Arc::clone(&config), &clients));
        TlsServer {
            address: listener.address(),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn serve(
    socket: &TcpStream,
    config: Arc<ServerConfig>,
    clients: &[(CertificateDer<'_>, String)],
) -> Result<()> {
    let session = ServerConnection::new(config).map_err(Error::other)?;
    let mut requests = Requests::new(StreamOwned::new(session, socket));
    loop {
        let closes = requests.read()?.target == "/close";
        let stream = &mut requests.stream;
        let shown = stream.conn.peer_certificates().and_then(<[_]>::first);
        let client = clients
            .iter()
            .find(|(own, _)| Some(own) == shown)
            .map(|(_, name)| name);
        let is_resumed = stream.conn.handshake_kind() == Some(HandshakeKind::Resumed);
        let body = json!({"client": client, "resumed": is_resumed}).to_string();
        let connection = if closes { "close" } else { "keep-alive" };
        let length = body.len();
        let response =
            format!("HTTP/1.1 200 OK\r\nConnection: {connection}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes())?;
        stream.flush()?;
    }
}
