//! Finds the listener for each request on a connection to a port of `listeners` entities.
//!
//! The listener is looked up in each request's configuration, so a connection survives changes to its listener. The
//! exception is a stricter client certificate verification that the connection would fail.

use crate::proxy::client::tls::TlsInfo;
use std::{cell::RefCell, sync::Arc};
use troop_compiled::{Listener, ListenerTls, PortNumber, Ports, Protocol};
use troop_http::ProxyError;

pub(crate) struct PortConnection {
    port: PortNumber,
    /// The SNI in lower case, or an empty string if the client sent none.
    server_name: String,
    /// The listener's TLS settings against which the client's certificate was last verified successfully.
    verified_by: RefCell<Option<Arc<ListenerTls>>>,
}

/// Why a request has no listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoListener {
    /// The port has been closed since the client connected.
    ClosedPort,
    /// No listener on this port serves the request's host.
    UnknownHost,
    /// The SNI of the handshake belongs to a different listener than the request's host.
    OtherServerName,
    /// The listener has changed, and would refuse the handshake now.
    Unverified,
}

impl From<NoListener> for ProxyError {
    fn from(reason: NoListener) -> Self {
        match reason {
            NoListener::UnknownHost => ProxyError::NoRoute,
            // After a 421, clients retry the request on a new connection (RFC 9110 §15.5.20).
            NoListener::ClosedPort | NoListener::OtherServerName | NoListener::Unverified => {
                ProxyError::Misdirected
            }
        }
    }
}

impl PortConnection {
    /// Creates the state for a new connection. `verified_by` holds the listener's TLS settings with which the handshake
    /// was made.
    pub fn new(port: PortNumber, sni: Option<&str>, verified_by: Option<Arc<ListenerTls>>) -> Self {
        PortConnection {
            port,
            server_name: server_name(sni),
            verified_by: RefCell::new(verified_by),
        }
    }

    pub fn is_closed(&self, ports: &Ports) -> bool {
        ports.get(self.port).is_none()
    }

    /// Returns the listener for a request to `host`, which must be in lower case and without a port.
    pub fn listener<'p>(
        &self,
        ports: &'p Ports,
        host: &str,
        tls: Option<&TlsInfo>,
    ) -> Result<&'p Listener, NoListener> {
        let port = ports.get(self.port).ok_or(NoListener::ClosedPort)?;
        let listener = port.find(host).ok_or(NoListener::UnknownHost)?;
        let is_of_handshake = || {
            let of_handshake = port.find(&self.server_name);
            of_handshake.is_some_and(|other| Arc::ptr_eq(other, listener))
        };
        match (listener.record.protocol, tls, &listener.tls) {
            (Protocol::Http, None, _) if listener.serves() => Ok(listener),
            (_, Some(_), _) if !is_of_handshake() => Err(NoListener::OtherServerName),
            (Protocol::Https, Some(tls), Some(listener_tls)) if self.passes(listener_tls, tls) => {
                Ok(listener)
            }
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

/// Normalizes an SNI for comparison with listeners' host names, which are in lower case and have no trailing dot.
pub(crate) fn server_name(sni: Option<&str>) -> String {
    let name = sni.unwrap_or_default();
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}
