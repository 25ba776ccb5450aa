//! Gets the whole answer from a name server that leaves records out of a datagram without saying so, as Consul does.
//!
//! Queries offer EDNS, and an answer that fills much of its datagram is asked for again over TCP. If that fails, the
//! datagram's records are used.

use hickory_resolver::{
    lookup::Lookup,
    net::{DnsError, NetError},
    proto::op::ResponseCode,
};
use std::time::Duration;
use tokio::time::timeout;

/// The size of the datagrams that queries offer to receive. It avoids IP fragments on nearly all networks.
pub(crate) const PAYLOAD_BYTES: u16 = 1_232;

/// An answer of this size may have been cut. It is well below the payload, because the server may have compressed the
/// names less than our encoder does.
const SUSPECT_BYTES: usize = PAYLOAD_BYTES as usize / 2;

/// How long the query over TCP may take. It is short, because firewalls often drop TCP to name servers.
const TCP_TIMEOUT: Duration = Duration::from_secs(1);

/// The ways to send one query to one name server.
#[derive(Clone, Copy)]
pub(crate) enum Channel {
    UdpWithEdns,
    PlainUdp,
    Tcp,
}

pub(crate) async fn query<F>(send: impl Fn(Channel) -> F) -> Result<Lookup, NetError>
where
    F: Future<Output = Result<Lookup, NetError>>,
{
    match send(Channel::UdpWithEdns).await {
        // RFC 6891 §7: this is the answer of a server that does not know EDNS.
        Err(NetError::Dns(DnsError::ResponseCode(ResponseCode::FormErr))) => send(Channel::PlainUdp).await,
        Ok(found) if may_be_cut(&found) => match timeout(TCP_TIMEOUT, send(Channel::Tcp)).await {
            Ok(Ok(whole)) => Ok(whole),
            Ok(Err(_)) | Err(_) => Ok(found),
        },
        result => result,
    }
}

fn may_be_cut(found: &Lookup) -> bool {
    let encoded = found.message().to_vec();
    encoded.is_ok_and(|bytes| bytes.len() >= SUSPECT_BYTES)
}
