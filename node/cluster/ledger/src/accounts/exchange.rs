//! Exchanges the shares of a table of accounts with the members every 100 ms, once a limit is configured.

use super::{account::AccountKey, in_memory::Accounts, sync::AccountSync};
use bytes::Bytes;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use troop_topics::{Exchange, Failure, Handlers, Topic};

/// Other nodes may not know about the requests of the last two rounds.
const ROUND: Duration = Duration::from_millis(100);

pub struct AccountExchange<K> {
    accounts: Arc<Accounts<K>>,
    sync: AccountSync<K>,
}

pub fn connect<K: AccountKey>(handlers: &mut Handlers, accounts: Arc<Accounts<K>>) -> AccountExchange<K> {
    let exchange = AccountExchange {
        sync: AccountSync::new(Arc::clone(&accounts)),
        accounts: Arc::clone(&accounts),
    };
    handlers.on(exchange.topic(), move |call| {
        AccountSync::respond(&accounts, &call).map(Bytes::from)
    });
    exchange
}

impl<K: AccountKey> Exchange for AccountExchange<K> {
    type Call = Bytes;
    type Reply = Bytes;
    const LIMITS: Option<&'static str> = K::WATCHED_AS;

    fn topic(&self) -> Topic<Bytes> {
        Topic::new(K::TOPIC)
    }

    fn interval(&self) -> Duration {
        ROUND
    }

    async fn needed(&mut self) {
        self.accounts.needed().await;
    }

    fn round(&mut self, peers: &[u64], now: Instant) {
        self.sync.round(peers, now);
    }

    async fn call(&mut self, peer: u64, now: Instant) -> Option<Bytes> {
        self.sync.call_for(peer, now).map(Bytes::from)
    }

    fn replied(&mut self, peer: u64, reply: Result<Bytes, Failure>, now: Instant) -> bool {
        self.sync.replied(peer, reply.as_deref().ok(), now)
    }

    fn is_delivered(&self) -> bool {
        self.sync.is_delivered()
    }

    fn is_synchronized(&self) -> bool {
        self.accounts.is_synchronized()
    }

    fn set_unheard(&mut self, names: Vec<String>) {
        self.accounts.unheard.store(Arc::new(names));
    }
}
