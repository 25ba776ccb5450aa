//! An HTTPS server that resumes sessions, and tells each client what it knows of the handshake.

use crate::tls_files::TlsFiles;
use rustls::{
    HandshakeKind, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use serde_json::json;
use std::{
    io::{BufRead, BufReader, Error, Result, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

/// Responds with `{"client": NAME, "resumed": BOOL}`. It closes the connection after a request for `/close`.
pub struct TlsServer {
    address: SocketAddr,
}

impl TlsServer {
    /// Serves `server.pem` of `files`. `clients` are the names of certificates there, which it knows clients by.
    pub fn start(files: &TlsFiles, clients: &[&str]) -> Self {
        let certificate = |name: &str| {
            CertificateDer::from_pem_file(files.path(&format!("{name}.pem"))).expect("a certificate")
        };
        let provider = Arc::new(default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(certificate("authorities")).expect("an authority");
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let key = PrivateKeyDer::from_pem_file(files.path("server.key")).expect("a key");
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_client_cert_verifier(verifier.allow_unauthenticated().build().expect("a verifier"))
            .with_single_cert(vec![certificate("server")], key);
        let config = Arc::new(config.expect("a certificate with its key"));
        let clients: Vec<_> = clients
            .iter()
            .map(|name| (certificate(name), (*name).to_owned()))
            .collect();
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        thread::spawn(move || {
            for connection in listener.incoming().flatten() {
                let (config, clients) = (Arc::clone(&config), clients.clone());
                // The client may refuse the certificate, or close the connection at any time.
                thread::spawn(move || serve(connection, config, &clients).ok());
            }
        });
        TlsServer { address }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn serve(
    socket: TcpStream,
    config: Arc<ServerConfig>,
    clients: &[(CertificateDer<'_>, String)],
) -> Result<()> {
    let session = ServerConnection::new(config).map_err(Error::other)?;
    let mut stream = BufReader::new(StreamOwned::new(session, socket));
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let (stream, closes) = (stream.get_mut(), head.starts_with("GET /close "));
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
