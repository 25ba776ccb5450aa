//! Asks Linux how often it has retransmitted the oldest unacknowledged data of a TCP connection, as `ss` does. The formats
//! are those of `sock_diag(7)`.
//!
//! `TCP_INFO` would need unsafe code, and `TCP_USER_TIMEOUT` also aborts connections to servers that read slowly.

use nix::{
    libc::{AF_INET, AF_INET6, IPPROTO_TCP, NLM_F_REQUEST},
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};
use std::{net::SocketAddr, os::fd::AsRawFd};

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The size of `nlmsghdr`.
const HEADER_BYTES: usize = 16;

/// The size of `nlmsghdr` and `inet_diag_req_v2` together.
const REQUEST_BYTES: u32 = 72;

/// The value of `idiag_timer` while data waits for its acknowledgement, as opposed to room in the peer's window.
const RETRANSMIT_TIMER: u8 = 1;

/// Returns `None` if the kernel does not know the connection, or does not offer this interface.
pub(crate) fn count(local: SocketAddr, remote: SocketAddr) -> Option<u8> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let kernel = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        flags,
        SockProtocol::NetlinkSockDiag,
    )
    .ok()?;
    // The kernel queues its response before `send` returns.
    send(kernel.as_raw_fd(), &request(local, remote), MsgFlags::empty()).ok()?;
    let mut response = [0; HEADER_BYTES + 4];
    recv(kernel.as_raw_fd(), &mut response, MsgFlags::empty()).ok()?;
    let [_, _, _, _, kind_0, kind_1, .., timer, retransmissions] = response;
    let is_found = u16::from_ne_bytes([kind_0, kind_1]) == SOCK_DIAG_BY_FAMILY;
    is_found.then_some(if timer == RETRANSMIT_TIMER {
        retransmissions
    } else {
        0
    })
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let address = |address| match address {
        SocketAddr::V4(address) => (u128::from(address.ip().to_bits()) << 96).to_be_bytes(),
        SocketAddr::V6(address) => address.ip().octets(),
    };
    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    let (sequence_and_port, all_states, any_interface, no_cookie) = ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_port,
        &[family as u8, IPPROTO_TCP as u8, 0, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local),
        &address(remote),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}
