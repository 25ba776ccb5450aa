//! Counts how often the authorities or the client certificate of this process were replaced.
//!
//! A TLS connection is verified once, and a resumed session not at all. So whoever keeps one for later notes the
//! generation before the handshake, and drops it when that is over.

use arc_swap::ArcSwap;
use rustls::{ClientConfig, client::Resumption};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};
use tokio::sync::Notify;

static CURRENT: AtomicU64 = AtomicU64::new(0);

static ENDED: Notify = Notify::const_new();

/// The time between two replacements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TrustGeneration(u64);

impl TrustGeneration {
    pub fn current() -> Self {
        TrustGeneration(CURRENT.load(SeqCst))
    }

    /// Must be called after the replacement, so that no handshake of the next generation uses what was replaced.
    pub fn advance() {
        CURRENT.fetch_add(1, SeqCst);
        ENDED.notify_waiters();
    }

    pub fn is_current(self) -> bool {
        self == TrustGeneration::current()
    }

    /// Resolves when a later generation has begun.
    pub async fn ended(self) {
        loop {
            let advanced = ENDED.notified();
            if !self.is_current() {
                return;
            }
            advanced.await;
        }
    }
}

/// Settings of a TLS client that resume only sessions of the current generation.
///
/// Each generation has a session cache of its own. Emptying one cache would not do: tickets arrive after the
/// handshake, also on connections from before the replacement.
#[derive(Debug)]
pub struct ResumingConfig(ArcSwap<(TrustGeneration, Arc<ClientConfig>)>);

impl ResumingConfig {
    pub fn new(config: ClientConfig) -> Self {
        ResumingConfig(ArcSwap::from_pointee(without_sessions(config)))
    }

    /// For one handshake.
    pub fn current(&self) -> Arc<ClientConfig> {
        let known = self.0.load();
        if known.0.is_current() {
            return Arc::clone(&known.1);
        }
        let (generation, config) = without_sessions(ClientConfig::clone(&known.1));
        self.0.store(Arc::new((generation, Arc::clone(&config))));
        config
    }
}

fn without_sessions(mut config: ClientConfig) -> (TrustGeneration, Arc<ClientConfig>) {
    config.resumption = Resumption::default();
    (TrustGeneration::current(), Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{trust_authorities, trusted_roots};
    use rustls::crypto::aws_lc_rs::default_provider;

    /// One test, because the generation belongs to the process.
    #[tokio::test]
    async fn only_other_authorities_begin_a_generation_with_other_sessions() {
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        trust_authorities(b"");
        let config = ResumingConfig::new(
            builder
                .with_root_certificates(trusted_roots())
                .with_no_client_auth(),
        );
        let (generation, first) = (TrustGeneration::current(), config.current());
        trust_authorities(b"");
        assert!(generation.is_current() && Arc::ptr_eq(&first, &config.current()));
        tokio::join!(generation.ended(), async { TrustGeneration::advance() });
        let second = config.current();
        assert!(!Arc::ptr_eq(&first, &second) && Arc::ptr_eq(&second, &config.current()));
    }
}
