//! TCP, TLS and UDP sessions.
//! The gateway forwards their bytes without parsing them. Handlers see addresses, the SNI and the route
//! before the session is forwarded, and byte counts when it has ended.

use crate::{
    exchange::{Client, ClientTls, Matched},
    log::Attempt,
};
use std::cell::Cell;
use troop_stdx::ClientAddr;

/// A TLS handshake of a client.
#[derive(Clone, Copy, Debug)]
pub struct Handshake<'a> {
    /// The client's address.
    pub client: ClientAddr,
    /// The name that the client asks for.
    pub sni: Option<&'a str>,
    /// How it goes on.
    pub options: &'a Cell<HandshakeOptions>,
}

/// What handlers can change of a TLS handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandshakeOptions {
    /// Whether the client is asked for a certificate.
    pub asks_client: bool,
    /// Whether the client needs a full handshake for its next connection too.
    pub without_resumption: bool,
}

impl Handshake<'_> {
    /// Asks the client for a certificate. Any is accepted, and none too: what it means is up to the plugin, which
    /// finds it in [`ClientTls`].
    pub fn ask_client(&self) {
        self.options.set(HandshakeOptions {
            asks_client: true,
            ..self.options.get()
        });
    }

    /// The client cannot resume the session.
    pub fn disable_resumption(&self) {
        self.options.set(HandshakeOptions {
            without_resumption: true,
            ..self.options.get()
        });
    }
}

/// A session before a backend is selected.
#[derive(Clone, Copy, Debug)]
pub struct Session<'a> {
    /// The client and its connection.
    pub client: Client,
    /// The SNI of the client's TLS handshake, if there is one.
    pub sni: Option<&'a str>,
    /// The matched route.
    pub route: Matched<'a>,
    /// The route's service; `None` for a route without one.
    pub service: Option<Matched<'a>>,
}

/// The input of the `session_log` phase.
#[derive(Clone, Copy, Debug)]
pub struct SessionRecord<'a> {
    /// The client's address.
    pub client: ClientAddr,
    /// The port on which the session arrived; 0 for a unix socket.
    pub port: u16,
    /// The SNI of the client's TLS handshake, if there is one.
    pub sni: Option<&'a str>,
    /// The client's TLS connection, if the gateway decrypted it.
    pub tls: Option<ClientTls<'a>>,
    /// The result as an HTTP status. Kong: 200, or what a handler or the lack of a backend made of it.
    pub status: u16,
    /// Bytes received from the client.
    pub received_bytes: u64,
    /// Bytes sent to the client.
    pub sent_bytes: u64,
    /// Milliseconds until a backend was connected, or until the end if none was.
    pub gateway_ms: u32,
    /// Milliseconds from the first byte to the end of the session.
    pub session_ms: u32,
    /// When the session began, in milliseconds since 1970.
    pub started_at_ms: u64,
    /// The connection attempts, in order.
    pub attempts: &'a [Attempt],
    /// The matched route.
    pub route: Matched<'a>,
    /// The route's service.
    pub service: Option<Matched<'a>>,
}

impl SessionRecord<'_> {
    /// Whether a backend was connected. Kong: that is what 200 says.
    pub fn reached_upstream(&self) -> bool {
        self.status == 200
    }
}
