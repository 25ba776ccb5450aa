//! Connections to servers. The callers limit the time.

use crate::tls::TlsClient;
use std::io;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

pub trait ServerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ServerStream for S {}

/// How a server proves its identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerTls {
    /// A host name or an IP address, for SNI and for the certificate.
    pub name: String,
    pub verify: bool,
}

pub async fn connect(host: &str, port: u16, tls: Option<&ServerTls>) -> io::Result<Box<dyn ServerStream>> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => secure(Box::new(stream), tls).await,
    }
}

/// Begins TLS on a connection.
pub async fn secure(stream: Box<dyn ServerStream>, tls: &ServerTls) -> io::Result<Box<dyn ServerStream>> {
    let client = TlsClient::of_node(tls.verify);
    Ok(Box::new(client.handshake(stream, &tls.name).await?))
}
