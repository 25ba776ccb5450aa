//! Checks a password by logging in to an LDAP server with it (a simple bind, RFC 4511 §4.2).
//! Idle connections are reused. A response that is too large, malformed or unexpected is an error.

use bytes::BytesMut;
use ldap3_proto::{
    LdapCodec,
    proto::{LdapBindCred, LdapBindRequest, LdapExtendedRequest, LdapMsg, LdapOp, LdapResultCode},
};
use std::{
    io,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_util::codec::{Decoder as _, Encoder as _};
use troop_client::{
    Egress, Peer, PoolSilence, Remedies, ServerStream, ServerTls, TrustGeneration, connect, secure,
};

/// The size limit for an LDAP response. A bind response contains only a result code and a short text.
const RESPONSE_MAX_BYTES: usize = 32 * 1024;

/// The nesting limit for decoding an LDAP response. Real responses are only a few levels deep.
const DEPTH_MAX: usize = 16;

/// The maximum number of idle connections. Bind results are cached, so few connections are needed at the same time.
const IDLE_MAX: usize = 16;

/// The OID of the StartTLS operation (RFC 4511 §4.14.1).
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";

#[derive(Debug, Error)]
pub(super) enum LdapError {
    #[error("the LDAP server cannot be used: {0}")]
    Connection(#[from] io::Error),
    #[error("the LDAP server does not answer within {0:?}")]
    Timeout(Duration),
    #[error("the LDAP server cannot answer now: {0:?}")]
    Unavailable(LdapResultCode),
}

/// Names the fields that help if the server's certificate was rejected.
fn explained(error: io::Error) -> io::Error {
    Remedies::NODE.or_switch("verify_ldap_host=false").explain(error)
}

/// How connections are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    /// TLS from the start of the connection.
    Ldaps,
    StartTls,
}

pub(super) struct Directory {
    pub host: String,
    pub port: u16,
    pub egress: Egress,
    pub encryption: Encryption,
    pub verify: bool,
    pub timeout: Duration,
    pub keepalive: Duration,
    pub idle: Mutex<Pool>,
}

#[derive(Default)]
pub(super) struct Pool {
    connections: Vec<Connection>,
    silence: PoolSilence,
}

pub(super) struct Connection {
    stream: Box<dyn ServerStream>,
    peer: Peer,
    codec: LdapCodec,
    received: BytesMut,
    last_id: i32,
    used_at: Instant,
    generation: TrustGeneration,
}

impl Directory {
    /// Whether `password` is correct for the user with this distinguished name. The caller must apply the timeout.
    pub async fn accepts(&self, dn: &str, password: &str) -> Result<bool, LdapError> {
        // If the bind fails on an idle connection, which the server may have closed, it is retried on a new connection.
        if let Some(mut connection) = self.take_idle()
            && let Ok(code) = connection.bind(dn, password).await
        {
            return self.finish(connection, code);
        }
        let mut connection = self.connect().await?;
        let code = connection.bind(dn, password).await?;
        self.finish(connection, code)
    }

    fn finish(&self, connection: Connection, code: LdapResultCode) -> Result<bool, LdapError> {
        let is_valid = match code {
            LdapResultCode::Success => true,
            // The server has a problem, requires TLS, or refers to another server. These codes say nothing about the
            // password.
            LdapResultCode::OperationsError
            | LdapResultCode::ProtocolError
            | LdapResultCode::AuthMethodNotSupported
            | LdapResultCode::Referral
            | LdapResultCode::StrongerAuthRequired
            | LdapResultCode::ConfidentialityRequired
            | LdapResultCode::TimeLimitExceeded
            | LdapResultCode::AdminLimitExceeded
            | LdapResultCode::Busy
            | LdapResultCode::Unavailable
            | LdapResultCode::Other => return Err(LdapError::Unavailable(code)),
            _ => false,
        };
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.silence.answered();
        if idle.connections.len() < IDLE_MAX {
            idle.connections.push(connection);
        }
        Ok(is_valid)
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.silence.is_lasting() {
            idle.connections.clear();
        }
        idle.connections.retain(|connection| {
            connection.used_at.elapsed() < self.keepalive
                && connection.generation.is_current()
                && !connection.peer.has_moved()
        });
        idle.connections.pop().inspect(|_| idle.silence.reused())
    }

    async fn connect(&self) -> Result<Connection, LdapError> {
        let tls = ServerTls {
            name: self.host.clone(),
            verify: self.verify,
        };
        let from_start = (self.encryption == Encryption::Ldaps).then_some(&tls);
        let generation = TrustGeneration::current();
        let (stream, peer) = connect(&self.host, self.port, from_start, self.egress)
            .await
            .map_err(explained)?;
        let mut connection = Connection {
            generation,
            stream,
            peer,
            codec: LdapCodec::new(Some(RESPONSE_MAX_BYTES), Some(DEPTH_MAX)),
            received: BytesMut::new(),
            last_id: 0,
            used_at: Instant::now(),
        };
        if self.encryption == Encryption::StartTls {
            connection = connection.start_tls(&tls).await?;
        }
        Ok(connection)
    }
}

impl Connection {
    async fn start_tls(mut self, tls: &ServerTls) -> io::Result<Self> {
        let request = LdapOp::ExtendedRequest(LdapExtendedRequest {
            name: START_TLS.to_owned(),
            value: None,
        });
        match self.ask(request).await? {
            LdapOp::ExtendedResponse(response) if response.res.code == LdapResultCode::Success => {}
            _ => return Err(io::Error::other("the server refuses StartTLS")),
        }
        // Plaintext data that arrives before the TLS handshake could have been injected by an attacker on the network.
        if !self.received.is_empty() {
            return Err(io::Error::other("the server sends data before the TLS handshake"));
        }
        self.stream = secure(self.stream, tls).await.map_err(explained)?;
        Ok(self)
    }

    async fn bind(&mut self, dn: &str, password: &str) -> io::Result<LdapResultCode> {
        let request = LdapOp::BindRequest(LdapBindRequest {
            version: 3,
            dn: dn.to_owned(),
            cred: LdapBindCred::Simple(password.to_owned()),
        });
        match self.ask(request).await? {
            LdapOp::BindResponse(response) => Ok(response.res.code),
            _ => Err(io::Error::other("the server sends another answer than asked for")),
        }
    }

    async fn ask(&mut self, op: LdapOp) -> io::Result<LdapOp> {
        // Message id 0 is reserved for unsolicited notifications.
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        let mut request = BytesMut::new();
        let message = LdapMsg {
            msgid: self.last_id,
            op,
            ctrl: Vec::new(),
        };
        self.codec.encode(message, &mut request)?;
        self.stream.write_all(&request).await?;
        self.stream.flush().await?;
        loop {
            if let Some(response) = self.codec.decode(&mut self.received)? {
                if response.msgid != self.last_id {
                    return Err(io::Error::other(
                        "the server sends an answer that nobody asked for",
                    ));
                }
                self.used_at = Instant::now();
                return Ok(response.op);
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Escapes a value for a distinguished name (RFC 4514 §2.4), so that a user name cannot refer to another part of the
/// directory.
pub(super) fn escape(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for (at, char) in value.char_indices() {
        let is_outer_space = char == ' ' && (at == 0 || at + 1 == value.len());
        match char {
            '\0' => escaped += "\\00",
            '"' | '+' | ',' | ';' | '<' | '=' | '>' | '\\' => escaped.extend(['\\', char]),
            '#' if at == 0 => escaped += "\\#",
            ' ' if is_outer_space => escaped += "\\ ",
            _ => escaped.push(char),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_checks_no_password_does_not_refuse_it() {
        for (code, is_checked) in [(49, true), (7, false), (10, false)] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
                .await
                .expect("a port");
            let directory = Directory {
                host: "127.0.0.1".to_owned(),
                port: listener.local_addr().expect("an address").port(),
                egress: Egress::Any,
                encryption: Encryption::None,
                verify: false,
                timeout: Duration::MAX,
                keepalive: Duration::ZERO,
                idle: Mutex::default(),
            };
            let server = async {
                let (mut stream, _) = listener.accept().await.expect("a client");
                let response = [0x30, 12, 2, 1, 1, 0x61, 7, 10, 1, code, 4, 0, 4, 0];
                stream.write_all(&response).await.expect("a write");
                stream
            };
            let (answer, _stream) = tokio::join!(directory.accepts("uid=anna", "secret"), server);
            assert_eq!(answer.ok(), is_checked.then_some(false), "{code}");
        }
    }

    #[test]
    fn a_user_name_stays_one_value() {
        for (name, expected) in [
            ("anna", "anna"),
            ("anna,ou=admins", "anna\\,ou\\=admins"),
            (" a b ", "\\ a b\\ "),
            ("#1#", "\\#1#"),
            ("a\\+\0é", "a\\\\\\+\\00é"),
        ] {
            assert_eq!(escape(name), expected);
        }
    }
}
