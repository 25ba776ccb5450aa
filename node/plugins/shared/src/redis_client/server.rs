//! The settings of a Redis server, and how to log in to it.

use super::{
    failure::Cause,
    topology::{Address, Topology},
};
use crate::config::read_part;
use futures_util::future::BoxFuture;
use redis::{
    AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisError, Value,
    aio::MultiplexedConnection,
};
use serde::Deserialize;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troop_client::{Egress, ServerStream, ServerTls, connect};
use troop_plugin_api::Misconfigured;
use troop_schema::Record;

/// Most plugins get numbers and short lists, which are smaller than their commands. A server that sends this much
/// more than it was asked for sends nonsense.
const EXCESS_MAX_BYTES: usize = 1 << 20;

/// The slots of a cluster in which no two adjacent ones are on the same member.
const SLOTS_MAX_BYTES: usize = 8 << 20;

/// A host name and a port.
const ADDRESS_MAX_BYTES: usize = 512;

/// Servers and how to use them. It contains passwords, so it cannot be printed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct RedisServer {
    pub(super) topology: Topology,
    pub(super) login: Login,
    /// A proxy sends a command to the server of its first key.
    pub(super) is_proxied: bool,
    sentinel_username: Option<String>,
    sentinel_password: Option<String>,
}

/// How to connect to a server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Login {
    /// Also for the servers that sentinels and members of a cluster name.
    egress: Egress,
    uses_tls: bool,
    /// Whether the certificate is verified.
    pub is_verified: bool,
    /// For SNI and for the certificate, instead of the host.
    server_name: Option<String>,
    username: Option<String>,
    password: Option<String>,
    database: i64,
    needs_primary: bool,
    pub connect_timeout: Duration,
    /// For each command.
    pub timeout: Duration,
    /// The size of a reply, if it may be larger than its command.
    reply_max_bytes: usize,
}

#[derive(Deserialize)]
struct Redis<T> {
    redis: T,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LoginFields {
    ssl: bool,
    ssl_verify: bool,
    server_name: Option<String>,
    username: Option<String>,
    password: Option<String>,
    database: Option<i64>,
    timeout: Option<u64>,
    connect_timeout: Option<u64>,
    read_timeout: Option<u64>,
    send_timeout: Option<u64>,
    connection_is_proxied: bool,
    sentinel_username: Option<String>,
    sentinel_password: Option<String>,
}

impl RedisServer {
    /// Reads Kong's record `redis`.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        RedisServer::with_default_host(config, None)
    }

    /// The same for a plugin whose schema has a default for the host, which also stands for null.
    pub(crate) fn with_default_host(config: &Record, host: Option<&str>) -> Result<Self, Misconfigured> {
        let Redis::<LoginFields> { redis } = read_part(config)?;
        let Redis { redis: addresses } = read_part(config)?;
        let text = |text: Option<String>| text.filter(|text| !text.is_empty());
        let time = |ms: Option<u64>| Duration::from_millis(ms.or(redis.timeout).unwrap_or(2_000));
        Ok(RedisServer {
            topology: Topology::configure(addresses, host)?,
            login: Login {
                egress: Egress::current(),
                uses_tls: redis.ssl,
                is_verified: redis.ssl && redis.ssl_verify,
                server_name: text(redis.server_name),
                username: text(redis.username),
                password: text(redis.password),
                database: redis.database.unwrap_or(0),
                needs_primary: false,
                connect_timeout: time(redis.connect_timeout),
                timeout: time(redis.read_timeout.max(redis.send_timeout)),
                reply_max_bytes: 0,
            },
            is_proxied: redis.connection_is_proxied,
            sentinel_username: text(redis.sentinel_username),
            sentinel_password: text(redis.sentinel_password),
        })
    }

    /// For plugins that read what they have stored.
    pub fn with_replies_of(mut self, max_bytes: usize) -> Self {
        self.login.reply_max_bytes = max_bytes;
        self
    }

    pub(super) fn sentinel_login(&self) -> Login {
        Login {
            username: self.sentinel_username.clone(),
            password: self.sentinel_password.clone(),
            database: 0,
            reply_max_bytes: ADDRESS_MAX_BYTES,
            ..self.login.clone()
        }
    }

    /// For the server that sentinels name. They may not know of a failover yet.
    pub(super) fn primary_login(&self) -> Login {
        Login {
            needs_primary: true,
            ..self.login.clone()
        }
    }

    /// For the members of a cluster.
    pub(super) fn member_login(&self) -> Login {
        Login {
            reply_max_bytes: self.login.reply_max_bytes.max(SLOTS_MAX_BYTES),
            ..self.login.clone()
        }
    }
}

/// Sends commands and reads replies as long as it is polled.
pub(super) type Driver = BoxFuture<'static, ()>;

impl Login {
    /// The caller limits the time.
    pub async fn connect(&self, address: &Address) -> Result<(MultiplexedConnection, Driver), RedisError> {
        let tls = self.uses_tls.then(|| ServerTls {
            name: self.server_name.as_ref().unwrap_or(&address.host).clone(),
            verify: self.is_verified,
        });
        let stream = LimitedStream {
            stream: connect(&address.host, address.port, tls.as_ref(), self.egress).await?,
            reply_max_bytes: self.reply_max_bytes,
            excess: 0,
        };
        let mut login = RedisConnectionInfo::default()
            .set_protocol(ProtocolVersion::RESP2)
            .set_skip_set_lib_name()
            .set_db(self.database);
        // Kong: without a password, the user name is not sent.
        if let Some(password) = &self.password {
            login = login.set_password(password);
            if let Some(username) = &self.username {
                login = login.set_username(username);
            }
        }
        // The time limit is that of the caller.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (mut connection, driver) = MultiplexedConnection::new_with_config(&login, stream, config).await?;
        let mut driver: Driver = Box::pin(driver);
        let answered = tokio::select! {
            answered = self.greet(&mut connection) => answered,
            () = &mut driver => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        };
        answered?;
        Ok((connection, driver))
    }

    /// Makes sure that the server responds, and has the role that is needed. That takes no right: unlike `ROLE`,
    /// `HELLO` is allowed to everybody, and a refusal is a response too.
    async fn greet(&self, connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
        let mut command = redis::Cmd::new();
        match (self.needs_primary, &self.password) {
            (true, _) => command.arg("HELLO").arg(2),
            // It has responded to `AUTH`.
            (false, Some(_)) => return Ok(()),
            (false, None) => command.arg("PING"),
        };
        match command.query_async::<Value>(connection).await {
            Ok(reply) if is_replica(&reply) => Err(io::Error::other("it is a replica").into()),
            Err(error) if Cause::of(&error) != Cause::Forbidden => Err(error),
            _ => Ok(()),
        }
    }
}

/// By the reply to `HELLO`.
fn is_replica(reply: &Value) -> bool {
    let role = ["role", "replica"].map(|word| Value::BulkString(word.into()));
    let mut pairs = reply.as_sequence().unwrap_or_default().chunks(2);
    pairs.any(|pair| pair == role)
}

/// Ends a connection on which the server sends without end.
struct LimitedStream {
    stream: Box<dyn ServerStream>,
    reply_max_bytes: usize,
    /// Bytes received beyond those sent and the expected replies.
    excess: usize,
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        self.excess += buffer.filled().len() - before;
        if self.excess > EXCESS_MAX_BYTES + self.reply_max_bytes {
            return Poll::Ready(Err(io::Error::other(
                "the server sends more than it was asked for",
            )));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        let expected = sent.saturating_add(self.reply_max_bytes);
        self.excess = self.excess.saturating_sub(expected);
        Poll::Ready(Ok(sent))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
