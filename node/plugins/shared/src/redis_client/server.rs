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
use troop_client::{Egress, Peer, Remedies, ServerStream, ServerTls, connect};
use troop_plugin_api::Misconfigured;
use troop_schema::Record;

/// How many bytes a server may send beyond the expected size of its replies before the connection is dropped. Most
/// replies are numbers or short lists, which are smaller than their commands, so such an excess means that the server
/// is faulty.
const EXCESS_MAX_BYTES: usize = 1 << 20;

/// The size limit for a `CLUSTER SLOTS` reply. It covers the worst case, in which no two adjacent slots are on the same
/// member.
const SLOTS_MAX_BYTES: usize = 8 << 20;

/// The size limit for a sentinel's reply, which holds a host name and a port.
const ADDRESS_MAX_BYTES: usize = 512;

/// The addresses and connection settings of a Redis deployment. The type does not implement `Debug`, because it
/// contains passwords.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct RedisServer {
    pub(super) topology: Topology,
    pub(super) login: Login,
    /// Whether the address is a proxy that shards keys. Such a proxy routes each command by its first key only.
    pub(super) is_proxied: bool,
    sentinel_username: Option<String>,
    sentinel_password: Option<String>,
}

/// How to connect to a server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Login {
    /// The egress policy for connections. It also applies to the servers that are discovered through Sentinel or
    /// Cluster.
    egress: Egress,
    uses_tls: bool,
    /// Whether the server's TLS certificate is verified.
    pub is_verified: bool,
    /// The name for SNI and for certificate verification, if it differs from the host.
    server_name: Option<String>,
    username: Option<String>,
    password: Option<String>,
    database: i64,
    needs_primary: bool,
    pub connect_timeout: Duration,
    /// The timeout for each command.
    pub timeout: Duration,
    /// The largest expected reply, or 0 if replies are never larger than their commands.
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
    ssl_verify: Option<bool>,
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
    /// Reads the settings from the plugin's `redis` field, which has Kong's format.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        RedisServer::with_default_host(config, None)
    }

    /// Like `configure`, for a plugin whose schema has a default host. The default also applies if the host is null.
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
                is_verified: redis.ssl && redis.ssl_verify != Some(false),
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

    /// Allows replies of up to `max_bytes`, for plugins that read stored values back.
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

    /// Returns the login for the primary that the sentinels report. It checks the server's role, because the sentinels
    /// may not have noticed a failover yet.
    pub(super) fn primary_login(&self) -> Login {
        Login {
            needs_primary: true,
            ..self.login.clone()
        }
    }

    /// Returns the login for Redis Cluster members, which allows for large `CLUSTER SLOTS` replies.
    pub(super) fn member_login(&self) -> Login {
        Login {
            reply_max_bytes: self.login.reply_max_bytes.max(SLOTS_MAX_BYTES),
            ..self.login.clone()
        }
    }
}

/// The future that does a connection's I/O. Commands make progress only while it is polled.
pub(super) type Driver = BoxFuture<'static, ()>;

impl Login {
    /// Connects to the server and logs in. The caller must apply the timeout.
    pub async fn connect(
        &self,
        address: &Address,
    ) -> Result<(MultiplexedConnection, Driver, Peer), RedisError> {
        let tls = self.uses_tls.then(|| ServerTls {
            name: self.server_name.as_ref().unwrap_or(&address.host).clone(),
            verify: self.is_verified,
        });
        let remedies = Remedies {
            name: Some("redis.server_name"),
            ..Remedies::NODE.or_switch("redis.ssl_verify=false")
        };
        let connected = connect(&address.host, address.port, tls.as_ref(), self.egress).await;
        let (stream, peer) = connected.map_err(|error| remedies.explain(error))?;
        let stream = LimitedStream {
            stream,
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
        // The library's response timeout is disabled, because callers apply their own timeouts.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (mut connection, driver) = MultiplexedConnection::new_with_config(&login, stream, config).await?;
        let mut driver: Driver = Box::pin(driver);
        let greeted = tokio::select! {
            greeted = self.greet(&mut connection) => greeted,
            () = &mut driver => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        };
        greeted?;
        Ok((connection, driver, peer))
    }

    /// Checks that the server responds, and that it is a primary if that is required. This needs no permissions: unlike
    /// `ROLE`, `HELLO` is allowed for every user, and a permission error counts as a response too.
    async fn greet(&self, connection: &mut MultiplexedConnection) -> Result<(), RedisError> {
        let mut command = redis::Cmd::new();
        match (self.needs_primary, &self.password) {
            (true, _) => command.arg("HELLO").arg(2),
            // The server has already responded to `AUTH`, so no `PING` is needed.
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

/// Whether a reply to `HELLO` says that the server is a replica.
fn is_replica(reply: &Value) -> bool {
    let role = ["role", "replica"].map(|word| Value::BulkString(word.into()));
    let mut pairs = reply.as_sequence().unwrap_or_default().chunks(2);
    pairs.any(|pair| pair == role)
}

/// A stream that fails if the server sends far more data than its commands account for.
struct LimitedStream {
    stream: Box<dyn ServerStream>,
    reply_max_bytes: usize,
    /// The bytes received in excess of the bytes sent and of the expected reply sizes.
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
