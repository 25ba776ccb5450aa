//! UDP sockets for scripts: `ngx.socket.udp`.

use super::{
    names,
    send::flatten,
    state::{DEFAULT_TIMEOUT, success, time_limit},
    stream::{SocketError, error_text},
};
use mlua::{Lua, LuaString, Result, UserData, UserDataMethods, UserDataRef, Value};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};
use tokio::time::timeout;
use troop_client::udp_socket;

/// The size of the receive buffer, which fits the largest possible UDP datagram.
const DATAGRAM_MAX_BYTES: usize = 65_536;

pub(super) struct UdpSocket {
    socket: RefCell<Option<Rc<tokio::net::UdpSocket>>>,
    limit: Cell<Duration>,
}

impl Default for UdpSocket {
    fn default() -> Self {
        UdpSocket {
            socket: RefCell::default(),
            limit: Cell::new(DEFAULT_TIMEOUT),
        }
    }
}

impl UserData for UdpSocket {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_async_method(
            "setpeername",
            |lua, socket, (host, port): (String, u16)| async move {
                let connected = timeout(socket.limit.get(), connect(&lua, &host, port)).await;
                let connected = connected.unwrap_or_else(|_| Err("timeout".to_owned()));
                Ok(success(connected.map(|connected| {
                    socket.socket.replace(Some(Rc::new(connected)));
                })))
            },
        );
        methods.add_async_method("send", |_, socket, data: Value| async move {
            let (bytes, connected) = (flatten(&data)?, socket.socket.borrow().clone());
            let Some(connected) = connected else {
                return Ok(success(Err("closed".to_owned())));
            };
            let sent = timeout(socket.limit.get(), connected.send(&bytes)).await;
            Ok(success(match sent {
                Ok(sent) => sent.map(|_| ()).map_err(|error| error_text(&error)),
                Err(_) => Err("timeout".to_owned()),
            }))
        });
        methods.add_async_method("receive", receive);
        methods.add_method("settimeout", |_, socket, limit| {
            socket.limit.set(time_limit(limit)?);
            Ok(())
        });
        methods.add_method("close", |_, socket, ()| {
            let closed = socket.socket.take().map(|_| ());
            Ok(success(closed.ok_or_else(|| "closed".to_owned())))
        });
    }
}

async fn connect(
    lua: &Lua,
    host: &str,
    port: u16,
) -> std::result::Result<tokio::net::UdpSocket, SocketError> {
    let addresses = names::resolve(lua, host, port).await?;
    let text = |error| error_text(&error);
    let (socket, peer) = udp_socket(host, &addresses).await.map_err(text)?;
    socket.connect(peer).await.map_err(text)?;
    Ok(socket)
}

async fn receive(
    lua: Lua,
    socket: UserDataRef<UdpSocket>,
    size: Option<usize>,
) -> Result<(Option<LuaString>, Option<SocketError>)> {
    let Some(connected) = socket.socket.borrow().clone() else {
        return Ok((None, Some("closed".to_owned())));
    };
    let mut datagram = vec![0; size.unwrap_or(DATAGRAM_MAX_BYTES).min(DATAGRAM_MAX_BYTES)];
    Ok(
        match timeout(socket.limit.get(), connected.recv(&mut datagram)).await {
            Ok(Ok(length)) => (Some(lua.create_string(&datagram[..length])?), None),
            Ok(Err(error)) => (None, Some(error_text(&error))),
            Err(_) => (None, Some("timeout".to_owned())),
        },
    )
}
