//! The identity providers that a node knows. Instances with the same settings for one share what is read of it.

use super::provider::{Provider, ProviderOptions, ProviderSource};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use troop_client::{HttpClient, HttpSettings};
use troop_plugin_api::BackgroundTasks;

/// Locked while instances are configured and for the Admin API, never for a request.
#[derive(Clone, Default)]
pub struct Providers(Arc<Mutex<Known>>);

/// How long facts are used, and how often they are read, is up to each instance. Whether a certificate is verified
/// must be the same for all that share them.
type Known = HashMap<(ProviderOptions, HttpSettings), Weak<ProviderSource>>;

impl Providers {
    pub(crate) fn provider(
        &self,
        options: &ProviderOptions,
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
        Provider::new(source, options)
    }

    pub(crate) fn all(&self) -> Vec<Arc<ProviderSource>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().filter_map(Weak::upgrade).collect()
    }
}
