//! The registry of identity providers on a node. Plugin instances with the same provider settings share that provider's
//! cached metadata.

use super::provider::{ClientLogin, Provider, ProviderOptions, ProviderSource};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use troop_client::{HttpClient, HttpSettings};
use troop_plugin_api::BackgroundTasks;

/// The registry of identity providers. Its lock is taken when plugins are configured and by the Admin API, but never
/// for a proxied request.
#[derive(Clone, Default)]
pub struct Providers(Arc<Mutex<Sources>>);

/// The shared provider sources by their settings. The key omits the cache lifetime and the refresh interval, which each
/// instance applies itself. It includes the HTTP settings, so that instances share a source only if they verify
/// certificates alike.
type Sources = HashMap<(ProviderOptions, HttpSettings), Weak<ProviderSource>>;

impl Providers {
    pub(crate) fn provider(
        &self,
        options: &ProviderOptions,
        clients: &[ClientLogin<'_>],
        http: &Arc<HttpClient>,
        tasks: &Arc<dyn BackgroundTasks>,
    ) -> Arc<Provider> {
        let shared = ProviderOptions {
            lifetime: Duration::ZERO,
            interval: Duration::ZERO,
            ..options.clone()
        };
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (shared, http.settings().clone());
        let source = known.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            known.retain(|_, source| source.strong_count() > 0);
            let source = ProviderSource::new(key.0.clone(), Arc::clone(http), tasks);
            known.insert(key, Arc::downgrade(&source));
            source
        });
        Provider::new(source, options, clients)
    }

    pub(crate) fn all(&self) -> Vec<Arc<ProviderSource>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().filter_map(Weak::upgrade).collect()
    }
}
