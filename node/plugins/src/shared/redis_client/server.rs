//! The settings of a Redis server, and how to log in to it.

use crate::shared::config::{Config, wrong};
use futures_util::future::BoxFuture;
use redis::{
    AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, RedisError, aio::MultiplexedConnection,
};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use troop_client::{ServerStream, ServerTls, connect};
use troop_plugin_api::Misconfigured;
use troop_schema::Record;

/// Most plugins get numbers and short lists, which are smaller than their commands. A server that sends this much
/// more than it was asked for sends nonsense.
const EXCESS_MAX_BYTES: usize = 1 << 20;

/// A server and how to use it. It contains a password, so it cannot be printed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct RedisServer {
    pub host: String,
    pub port: u16,
    tls: Option<ServerTls>,
    username: Option<String>,
    password: Option<String>,
    database: i64,
    /// For connecting, and for each command.
    pub timeout: Duration,
    /// The size of a reply, if it may be larger than its command.
    reply_max_bytes: usize,
}

impl RedisServer {
    /// Reads Kong's record `redis`.
    pub fn configure(config: &Record) -> Result<Self, Misconfigured> {
        let config = Config(config).get("redis").and_then(|redis| redis.as_object());
        let config = Config(config.ok_or_else(|| wrong("redis", "missing"))?);
        let text = |field: &'static str| {
            config
                .text(field)
                .filter(|text| !text.is_empty())
                .map(str::to_owned)
        };
        let host = text("host").ok_or_else(|| wrong("redis", "no host"))?;
        let is_on = |field: &'static str| config.get(field).and_then(|flag| flag.as_bool()) == Some(true);
        let tls = is_on("ssl").then(|| ServerTls {
            name: text("server_name").unwrap_or_else(|| host.clone()),
            verify: is_on("ssl_verify"),
        });
        Ok(RedisServer {
            port: config.integer("port")?,
            tls,
            username: text("username"),
            password: text("password"),
            database: config
                .0
                .get("database")
                .and_then(|number| number.as_i64())
                .unwrap_or(0),
            timeout: config.milliseconds("timeout", 2_000.0)?,
            reply_max_bytes: 0,
            host,
        })
    }

    /// Whether its certificate is verified.
    pub fn is_verified(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.verify)
    }

    /// For plugins that read what they have stored.
    pub fn with_replies_of(mut self, max_bytes: usize) -> Self {
        self.reply_max_bytes = max_bytes;
        self
    }
}

/// Sends commands and reads replies as long as it is polled.
pub(super) type Driver = BoxFuture<'static, ()>;

impl RedisServer {
    /// The caller limits the time.
    pub async fn connect(&self) -> Result<(MultiplexedConnection, Driver), RedisError> {
        let stream = connect(&self.host, self.port, self.tls.as_ref()).await?;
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
        // The time limit is that of the caller.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let (mut connection, driver) = MultiplexedConnection::new_with_config(&login, stream, config).await?;
        let mut driver: Driver = Box::pin(driver);
        let ping = redis::cmd("PING");
        let answered = tokio::select! {
            answered = ping.query_async::<redis::Value>(&mut connection) => answered,
            () = &mut driver => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        };
        answered?;
        Ok((connection, driver))
    }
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
        if self.excess > EXCESS_MAX_BYTES {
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
