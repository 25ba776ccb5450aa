//! Limits the number of connections per client address. For IPv6 the limit applies to a /64 network, because one
//! customer usually gets a whole /64.
//!
//! All workers share the counts behind sixteen locks. A lock is held for one map lookup, and only when a connection
//! opens or closes while a limit is set. Requests take no lock.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
};
use troop_stdx::{CLIENT_PREFIX, Network};

/// The number of separately locked shards. It is large enough that two workers rarely need the same lock.
const SHARDS: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct ConnectionLimiter {
    shards: [Mutex<HashMap<IpAddr, u32>>; SHARDS],
}

/// A guard that counts as one connection of its client address until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    network: IpAddr,
}

impl ConnectionLimiter {
    /// Counts one more connection for `address`. Returns `None` if the address, or its /64 network for IPv6, has
    /// reached `max`.
    pub fn acquire(self: &Arc<Self>, address: IpAddr, max: u32) -> Option<ConnectionPermit> {
        let network = Network::of_client(address, CLIENT_PREFIX).bounds().0;
        let mut shard = self.shard(network).lock().unwrap_or_else(PoisonError::into_inner);
        let count = shard.entry(network).or_insert(0);
        if *count >= max {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit {
            limiter: Arc::clone(self),
            network,
        })
    }

    fn release(&self, network: IpAddr) {
        let mut shard = self.shard(network).lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = shard.get_mut(&network) {
            *count -= 1;
            if *count == 0 {
                shard.remove(&network);
            }
        }
    }

    fn shard(&self, network: IpAddr) -> &Mutex<HashMap<IpAddr, u32>> {
        // Choose the shard by the last byte of the network. An attacker who picks addresses of one shard only slows
        // down that shard.
        let byte = match network {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(address) => address.octets()[7],
        };
        &self.shards[usize::from(byte) % SHARDS]
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limiter.release(self.network);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_has_a_limit_of_connections_and_closed_ones_do_not_count() {
        let connection_limiter = Arc::<ConnectionLimiter>::default();
        let connect = |text: &str| connection_limiter.acquire(text.parse().expect("an address"), 2);
        let first = connect("9.9.9.9");
        let _second = connect("::ffff:9.9.9.9");
        assert!(connect("9.9.9.9").is_none());
        assert!(connect("9.9.9.8").is_some());
        drop(first);
        assert!(connect("9.9.9.9").is_some());
    }

    #[test]
    fn an_ipv6_network_counts_as_one_client() {
        let connection_limiter = Arc::<ConnectionLimiter>::default();
        let connect = |text: &str| connection_limiter.acquire(text.parse().expect("an address"), 1);
        let _connection = connect("2001:db8::1");
        assert!(connect("2001:db8::ffff:2").is_none());
        assert!(connect("2001:db8:0:1::1").is_some());
        let _translated = connect("64:ff9b::192.0.2.1");
        assert!(connect("64:ff9b::192.0.2.2").is_some());
    }

    #[test]
    fn closed_connections_are_forgotten() {
        let connection_limiter = Arc::<ConnectionLimiter>::default();
        drop(connection_limiter.acquire(IpAddr::from([9, 9, 9, 9]), 1));
        let left = |shard: &Mutex<HashMap<IpAddr, u32>>| shard.lock().expect("a shard").len();
        assert_eq!(connection_limiter.shards.iter().map(left).sum::<usize>(), 0);
    }
}
