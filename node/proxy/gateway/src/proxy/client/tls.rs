//! What the gateway knows of a client's TLS connection.

use troop_plugin_api::ClientTls;

pub(crate) struct TlsInfo {
    /// As OpenSSL names them.
    pub protocol: &'static str,
    pub cipher: &'static str,
    /// As the client spelt it.
    pub sni: Option<String>,
    /// Whether HTTP/2 was negotiated.
    pub http2: bool,
    /// Over QUIC it says whether a handshake over TCP would have asked.
    pub asked_for_certificate: bool,
    /// The client's certificate and those that came with it, in DER.
    pub certificates: Vec<Vec<u8>>,
}

impl TlsInfo {
    /// What plugins see of it.
    pub fn shown(&self) -> ClientTls<'_> {
        ClientTls {
            protocol: self.protocol,
            cipher: self.cipher,
            sni: self.sni.as_deref(),
            certificates: &self.certificates,
        }
    }
}
