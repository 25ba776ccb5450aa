//! A connection to a port of the entities `listeners`, and the listener of each of its requests.
//!
//! The listener is looked up in the configuration of the request, so a connection outlives changes of its listener. It
//! does not outlive a stricter verification of clients that it would fail.

use crate::proxy::client::tls::TlsInfo;
use std::{cell::RefCell, sync::Arc};
use troop_compiled::{Listener, ListenerTls, PortNumber, Ports, Protocol};
use troop_http::ProxyError;

pub(crate) struct PortConnection {
    port: PortNumber,
    /// In lower case; empty without one.
    server_name: String,
    /// What the client's certificate has passed last.
    verified_by: RefCell<Option<Arc<ListenerTls>>>,
}

/// Why a request has no listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoListener {
    /// None serves its host.
    UnknownHost,
    /// The handshake was for another one.
    OtherServerName,
    /// The listener has changed, and would refuse the handshake now.
    Unverified,
}

impl From<NoListener> for ProxyError {
    fn from(reason: NoListener) -> Self {
        match reason {
            NoListener::UnknownHost => ProxyError::NoRoute,
            // Clients repeat the request on a new connection. RFC 9110 §15.5.20.
            NoListener::OtherServerName | NoListener::Unverified => ProxyError::Misdirected,
        }
    }
}

impl PortConnection {
    /// `verified_by` has made the handshake.
    pub fn new(port: PortNumber, sni: Option<&str>, verified_by: Option<Arc<ListenerTls>>) -> Self {
        PortConnection {
            port,
            server_name: server_name(sni),
            verified_by: RefCell::new(verified_by),
        }
    }

    /// `host` is in lower case and has no port.
    pub fn listener<'p>(
        &self,
        ports: &'p Ports,
        host: &str,
        tls: Option<&TlsInfo>,
    ) -> Result<&'p Listener, NoListener> {
        let port = ports.get(self.port).ok_or(NoListener::UnknownHost)?;
        let listener = port.find(host).ok_or(NoListener::UnknownHost)?;
        let is_of_handshake = || {
            let of_handshake = port.find(&self.server_name);
            of_handshake.is_some_and(|other| Arc::ptr_eq(other, listener))
        };
        match (listener.record.protocol, tls, &listener.tls) {
            (Protocol::Http, None, _) if listener.serves() => Ok(listener),
            (_, Some(_), _) if !is_of_handshake() => Err(NoListener::OtherServerName),
            (Protocol::Https, Some(tls), Some(own)) if self.passes(own, tls) => Ok(listener),
            (Protocol::Https, Some(_), Some(_)) => Err(NoListener::Unverified),
            _ => Err(NoListener::UnknownHost),
        }
    }

    fn passes(&self, listener: &Arc<ListenerTls>, tls: &TlsInfo) -> bool {
        let mut verified_by = self.verified_by.borrow_mut();
        if verified_by
            .as_ref()
            .is_some_and(|last| Arc::ptr_eq(last, listener))
        {
            return true;
        }
        let passes = listener.admits(&tls.certificates);
        *verified_by = passes.then(|| Arc::clone(listener));
        passes
    }
}

/// A server name as listeners have it.
pub(crate) fn server_name(sni: Option<&str>) -> String {
    let name = sni.unwrap_or_default();
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}
