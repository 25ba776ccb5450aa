//! Compiles the record of a plugin instance: it resolves the vault references and has the plugin create a handler. An instance
//! that cannot be configured is compiled too, and fails its requests.

use crate::{
    plugins::{ConfiguredPlugin, PluginInstance, Position},
    retired::Retired,
    unusable::{UnusableInstance, listed},
    vaults::{VaultSettings, Vaults},
};
use rustls::crypto::CryptoProvider;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};
use troop_backends::{CurrentKeys, UpstreamVerification};
use troop_client::Egress;
use troop_entities::{PluginRecord, Pool};
use troop_expression::Flavor;
use troop_model::{Protocols, Traffic};
use troop_plugin_api::{BackgroundTasks, Handler, Plugin, Scope, Setup};
use troop_schema::{MessageMask, PluginSchema, Record, is_searched_in_logs, mentions_vault};
use troop_vault::Secrets;

/// The plugins of this node, and the other inputs of compilation, such as the TLS provider and the router flavor.
#[derive(Clone)]
pub struct PluginRegistry {
    /// Each plugin with its schema. The plugins that cannot be replaced at run time come first.
    plugins: Vec<PluginWithSchema>,
    /// The number of leading entries in `plugins` that cannot be replaced at run time.
    fixed: usize,
    background_tasks: Arc<dyn BackgroundTasks>,
    provider: Arc<CryptoProvider>,
    client_keys: Option<CurrentKeys>,
    pub verification: UpstreamVerification,
    vault_settings: VaultSettings,
    flavor: Flavor,
    shared: Arc<Pool<ConfiguredPlugin>>,
    pub(crate) retired: Arc<Retired>,
}

type PluginWithSchema = (Arc<dyn Plugin>, Arc<PluginSchema>);

/// A handler with the secrets in its configuration. See [`ConfiguredPlugin`] for the fields.
struct Configured {
    handler: Arc<dyn Handler>,
    vault_values: Box<[String]>,
    log_secrets: Option<Arc<Vec<String>>>,
}

impl PluginRegistry {
    pub fn new(plugins: Vec<Arc<dyn Plugin>>, background_tasks: Arc<dyn BackgroundTasks>) -> Self {
        PluginRegistry {
            fixed: plugins.len(),
            plugins: plugins.into_iter().map(with_schema).collect(),
            background_tasks,
            provider: Arc::new(troop_client::tls_provider()),
            client_keys: None,
            verification: UpstreamVerification::default(),
            vault_settings: VaultSettings::default(),
            flavor: Flavor::default(),
            shared: Arc::default(),
            retired: Arc::default(),
        }
    }

    /// Returns a copy in which `plugins` take the place of all plugins that can be replaced at run time.
    pub fn with_changed(&self, plugins: impl Iterator<Item = Arc<dyn Plugin>>) -> Self {
        let fixed = self.plugins[..self.fixed].iter().cloned();
        PluginRegistry {
            plugins: fixed.chain(plugins.map(with_schema)).collect(),
            // A name may now stand for other code.
            shared: Arc::default(),
            ..self.clone()
        }
    }

    pub fn with_flavor(self, flavor: Flavor) -> Self {
        PluginRegistry { flavor, ..self }
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    pub fn provider(&self) -> &Arc<CryptoProvider> {
        &self.provider
    }

    /// Sets the default client certificate for upstream connections.
    pub fn with_client_keys(self, client_keys: Option<CurrentKeys>) -> Self {
        PluginRegistry { client_keys, ..self }
    }

    pub fn with_verification(self, verification: UpstreamVerification) -> Self {
        PluginRegistry { verification, ..self }
    }

    pub fn with_vaults(self, env_prefix: Option<&str>, is_on: bool) -> Self {
        let vault_settings = VaultSettings {
            env_prefix: env_prefix.map(Arc::from),
            is_off: !is_on,
            ..self.vault_settings.clone()
        };
        PluginRegistry {
            vault_settings,
            ..self
        }
    }

    pub fn with_secrets(mut self, secrets: Option<Arc<Secrets>>) -> Self {
        self.vault_settings.secrets = secrets;
        self
    }

    pub fn vault_settings(&self) -> &VaultSettings {
        &self.vault_settings
    }

    /// Returns the crypto provider and the default client certificate for upstream TLS.
    pub fn upstream_tls(&self) -> (&Arc<CryptoProvider>, Option<&CurrentKeys>) {
        (&self.provider, self.client_keys.as_ref())
    }

    /// Compiles a plugin instance, resolving its vault references. Returns `None` if it is disabled or applies to no
    /// supported protocol.
    pub fn compile(&self, record: &PluginRecord, vaults: &Vaults) -> Option<PluginInstance> {
        let protocols = Protocols::of(record.protocols.as_deref());
        if !record.enabled || !(protocols.cover(Traffic::WebSocket) || protocols.cover(Traffic::Stream)) {
            return None;
        }
        let scope = Scope {
            route: record.route.as_ref().map(|r| r.id),
            service: record.service.as_ref().map(|s| s.id),
            consumer: record.consumer.as_ref().map(|c| c.id),
        };
        let found = self
            .plugins
            .iter()
            .find(|(plugin, _)| plugin.name() == record.name);
        let can_share = found.is_some_and(|(plugin, _)| plugin.shares_handlers())
            && !record.is_unreadable
            && !mentions_vault(record.config.text().as_bytes());
        let shared = can_share.then(|| self.share(found, record, vaults)).flatten();
        Some(PluginInstance {
            id: record.id,
            scope,
            group: record.consumer_group.map(|group| group.id),
            protocols,
            configured: shared.unwrap_or_else(|| Arc::new(self.configured(found, record, scope, vaults))),
        })
    }

    /// Returns the handler that equal instances share. Returns `None` if it cannot be configured, because the problem of an
    /// unusable instance names that instance.
    fn share(
        &self,
        found: Option<&PluginWithSchema>,
        record: &PluginRecord,
        vaults: &Vaults,
    ) -> Option<Arc<ConfiguredPlugin>> {
        let key = (&record.options, record.config.text());
        let has_key = |known: &ConfiguredPlugin| {
            let first = known.shared_by.as_ref();
            first.is_some_and(|first| (&first.options, first.config.text()) == key)
        };
        self.shared.find(key, has_key).or_else(|| {
            // The plugin is told nothing that differs between the instances.
            let common = PluginRecord {
                config: record.config.clone(),
                options: Arc::clone(&record.options),
                ..PluginRecord::default()
            };
            let mut configured = self.configured(found, &common, Scope::GLOBAL, vaults);
            configured.shared_by = Some(Box::new(common.packed()));
            configured
                .unusable
                .is_none()
                .then(|| self.shared.add(key, configured))
        })
    }

    fn configured(
        &self,
        found: Option<&PluginWithSchema>,
        record: &PluginRecord,
        scope: Scope,
        vaults: &Vaults,
    ) -> ConfiguredPlugin {
        let config = || record.config.to_record();
        let (position, configured) = match found {
            Some(found @ (plugin, _)) => (
                Position::new(plugin.priority(), plugin.name()),
                self.configure(found, record, config(), scope, vaults),
            ),
            // A missing plugin is placed last, so that it runs after the plugins that identify the consumer to which it
            // may be scoped.
            None => (
                Position::new(i32::MIN, intern(&record.name)),
                Err("this node does not have the plugin; see the setting `plugins`".to_owned()),
            ),
        };
        let (configured, unusable) = match configured {
            Ok(configured) => (configured, None),
            Err(reason) => {
                let only_observes = found.is_some_and(|(plugin, _)| plugin.only_observes());
                let part = found.and_then(|found| {
                    let configure = |config: Record| self.configure(found, record, config, scope, vaults);
                    let is_usable = |config: Record| configure(config).is_ok();
                    configure(found.0.usable_part(&config(), &is_usable)?).ok()
                });
                let unusable = UnusableInstance::new(record, &reason, only_observes, part.is_some());
                let unusable = Arc::new(unusable);
                let configured = part.unwrap_or_else(|| Configured {
                    handler: Arc::clone(&unusable) as Arc<dyn Handler>,
                    vault_values: Box::default(),
                    log_secrets: None,
                });
                (configured, Some(unusable))
            }
        };
        let Configured {
            handler,
            vault_values,
            log_secrets,
        } = configured;
        let tags = handler.offer().and_then(|_| record.tags.clone());
        ConfiguredPlugin {
            skips_envelopes: unusable.is_none()
                && found.is_some_and(|(_, plugin_schema)| {
                    plugin_schema.has_property(troop_schema::Property::SkipsEnvelopes)
                }),
            tags: tags.unwrap_or_default().into(),
            position,
            ordering: record.ordering.clone().filter(|_| !record.is_unreadable),
            handler,
            unusable,
            schema: found.map(|(_, schema)| Arc::clone(schema)),
            vault_values,
            log_secrets,
            shared_by: None,
            retired: Arc::downgrade(&self.retired),
        }
    }

    /// Resolves the vault references in `config` and creates the handler. Secrets and resolved values are masked in the
    /// error.
    fn configure(
        &self,
        (plugin, schema): &PluginWithSchema,
        record: &PluginRecord,
        mut config: Record,
        scope: Scope,
        vaults: &Vaults,
    ) -> Result<Configured, String> {
        if record.is_unreadable {
            return Err("its record cannot be read".to_owned());
        }
        let egress = match record.external_only == Some(true) {
            false => Egress::Any,
            true if schema.is_described() => Egress::ExternalOnly,
            // The restriction cannot be enforced, because Lua plugins and plugin servers open their own sockets.
            true => {
                tracing::warn!(plugin = plugin.name(), id = %record.id, "an untrusted namespace configures a plugin whose connections are not checked");
                Egress::Any
            }
        };
        let mut resolved = Vec::new();
        let dereferenced = schema.dereference(&mut config, &mut |field, reference| {
            let value = vaults.resolve(field, reference);
            value.inspect(|value| resolved.push((format!("{field} = {reference}"), value.clone())))
        });
        dereferenced.map_err(|references| listed(&references))?;
        let setup = Setup {
            id: record.id,
            scope,
            config: &config,
            background_tasks: &self.background_tasks,
        };
        let configured = egress.scope(|| match record.consumer_group {
            Some(group) => plugin.configure_for_group(&setup, group.id),
            None => plugin.configure(&setup),
        });
        let (references, values): (Vec<String>, Vec<String>) = resolved.into_iter().unzip();
        let handler = configured.map_err(|error| {
            let hide = |reason: String, value: &String| reason.replace(value.trim(), "******");
            let reason = values.iter().fold(error.reason, hide);
            // The error may also quote part of a resolved value, or a secret written directly in the configuration.
            let secrets = schema.traced_secrets(config.clone());
            let mask = MessageMask::new(secrets.iter().map(String::as_str)).without_plain_words();
            let reason = format!("config.{}: {}", error.field, mask.apply(&reason));
            if references.is_empty() {
                reason
            } else {
                format!("{reason} (with {})", references.join(", "))
            }
        })?;
        // A plugin that observes or identifies callers sends its secrets only to its own servers, and some of these plugins
        // have hundreds of fields to search.
        let adds_secrets = !plugin.only_observes() && handler.identity_headers().is_empty();
        let mut secrets = if adds_secrets {
            schema.traced_secrets(config)
        } else {
            Vec::new()
        };
        secrets.retain(|secret| is_searched_in_logs(secret));
        Ok(Configured {
            handler,
            vault_values: values.into(),
            log_secrets: (!secrets.is_empty()).then(|| Arc::new(secrets)),
        })
    }
}

/// Interns the name of a plugin that this node does not have. The leak is bounded, because each name is stored once and
/// the store only accepts names of installed plugins.
fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = names.get(name) {
        return known;
    }
    let name: &'static str = name.to_owned().leak();
    names.insert(name);
    name
}

fn with_schema(plugin: Arc<dyn Plugin>) -> PluginWithSchema {
    let schema = Arc::new(plugin.schema().with_guessed_facts());
    (plugin, schema)
}
