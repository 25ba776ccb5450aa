//! `ngx.socket`: TCP and UDP sockets for scripts.
//! Connecting, each write and each read have a timeout ([`state::Timeouts`]), and one read has a size limit
//! ([`receive::RECEIVE_MAX_BYTES`]). Errors are fixed strings such as `timeout`, because scripts compare them.

pub(crate) mod client_certificate;
mod connect;
pub(crate) mod names;
mod pool;
mod receive;
mod send;
mod state;
mod stream;
pub(crate) mod tls;
mod udp;

use client_certificate::{CertificateChain, PrivateKey};
use mlua::{Lua, Result, Table, UserData, UserDataMethods, UserDataRef, Value};
use state::{TcpSocket, Timeouts, success, time_limit};
use std::sync::Arc;
use stream::SocketError;

pub(super) fn add_to(lua: &Lua, ngx: &Table) -> Result<()> {
    pool::install(lua);
    let socket = lua.create_table()?;
    let tcp = lua.create_function(|_, ()| Ok(TcpSocket::default()))?;
    socket.raw_set("tcp", &tcp)?;
    socket.raw_set("stream", tcp)?;
    let connect = |lua: Lua, (host, port, options)| async move {
        let socket = TcpSocket::default();
        match connect::connect(&lua, &socket, host, port, options).await? {
            Ok(()) => Ok((Some(socket), None)),
            Err(error) => Ok((None, Some(error))),
        }
    };
    socket.raw_set("connect", lua.create_async_function(connect)?)?;
    socket.raw_set("udp", lua.create_function(|_, ()| Ok(udp::UdpSocket::default()))?)?;
    ngx.raw_set("socket", socket)
}

impl UserData for TcpSocket {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_async_method("connect", |lua, socket, (host, port, options)| async move {
            let connected = connect::connect(&lua, &socket, host, port, options).await?;
            Ok(success(connected))
        });
        methods.add_async_method("sslhandshake", sslhandshake);
        methods.add_method(
            "setclientcert",
            |_,
             socket,
             (chain, key): (
                Option<UserDataRef<CertificateChain>>,
                Option<UserDataRef<PrivateKey>>,
            )| {
                let certificate = match (chain, key) {
                    (Some(chain), Some(key)) => match client_certificate::certified_key(&chain, &key) {
                        Ok(certificate) => Some(Arc::new(certificate)),
                        Err(error) => return Ok(success(Err(error))),
                    },
                    (None, None) => None,
                    _ => {
                        return Ok(success(Err(
                            "client certificate must be supplied with corresponding private key".into(),
                        )));
                    }
                };
                socket.client_certificate.replace(certificate);
                Ok(success(Ok(())))
            },
        );
        methods.add_async_method("send", |_, socket, data: Value| async move {
            let bytes = send::flatten(&data)?;
            Ok(match send::send(&socket, &bytes).await {
                Ok(()) => (Some(bytes.len()), None),
                Err(error) => (None, Some(error)),
            })
        });
        receive::add_methods(methods);
        methods.add_method("settimeout", |_, socket, limit: Option<f64>| {
            let limit = time_limit(limit)?;
            socket.timeouts.set(Timeouts {
                connect: limit,
                send: limit,
                read: limit,
            });
            Ok(())
        });
        methods.add_method("settimeouts", |_, socket, (connect, send, read)| {
            socket.timeouts.set(Timeouts {
                connect: time_limit(connect)?,
                send: time_limit(send)?,
                read: time_limit(read)?,
            });
            Ok(())
        });
        methods.add_method("setoption", |_, socket, (name, value): (String, Value)| {
            let stream = socket.stream.borrow();
            let set = stream.as_ref().ok_or_else(|| "closed".to_owned());
            Ok(success(set.and_then(|stream| stream.set_option(&name, &value))))
        });
        methods.add_method(
            "setkeepalive",
            |lua, socket, (idle, size): (Option<f64>, Option<usize>)| {
                Ok(success(pool::keep(lua, socket, idle, size)))
            },
        );
        methods.add_method("getreusedtimes", |_, socket, ()| {
            Ok(if socket.stream.borrow().is_some() {
                (Some(socket.reused.get()), None)
            } else {
                (None, Some("closed"))
            })
        });
        methods.add_method("close", |_, socket, ()| {
            let closed = if socket.close() {
                Ok(())
            } else {
                Err("closed".to_owned())
            };
            Ok(success(closed))
        });
    }
}

/// Implements `sslhandshake`. Its first argument, a TLS session to resume, is ignored, because troop keeps one session
/// cache for all scripts. Unlike in nginx, only an explicit false turns verification off.
async fn sslhandshake(
    lua: Lua,
    socket: UserDataRef<TcpSocket>,
    (_session, name, verify): (Value, Option<String>, Option<bool>),
) -> Result<(bool, Option<SocketError>)> {
    let done = connect::handshake(&lua, &socket, name, verify).await;
    Ok((done.is_ok(), done.err()))
}
