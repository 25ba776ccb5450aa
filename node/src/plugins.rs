//! Determines the plugins that can be configured on this node. As in Kong, a plugin's files on the Lua path take
//! precedence over a bundled plugin of the same name. If those files are unusable, the node does not start, because
//! falling back to the bundled plugin would skip the checks that they implement.

pub mod lua_plugins;
pub mod plugin_servers;
mod stored_endpoints;

use self::stored_endpoints::StoredEndpoints;
use crate::options::part_options;
use anyhow::{Error, Result, ensure};
use serde_json::Map;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::task::spawn_blocking;
use troop_admin::{Service, WithPluginEndpoints};
use troop_gateway::Plugins;
use troop_lua::InstallError;
use troop_plugin_api::{AdminEndpoints, Plugin, PluginFiles};
use troop_plugins::{ClusterCounters, Spending};
use troop_schema::{Descriptors, Flavor, Registry};
use troop_settings::{PluginNames, Settings, nearest_name};
use troop_writer::ConfigStore;

/// The plugins that are available on a node, not counting uploaded plugins.
pub struct Allowed {
    pub plugins: Vec<Arc<dyn Plugin>>,
    /// The descriptors of all bundled plugins, including plugins that this node's settings do not enable.
    pub bundled: Descriptors,
    /// The bundled plugins that an uploaded plugin may replace, because no installed files replace them already.
    replaceable: Vec<&'static str>,
    /// The names of the plugin servers that run at least one of these plugins.
    pub servers: BTreeSet<String>,
}

/// Loads the plugins that the `plugins` setting enables: bundled plugins, plugins installed as files, and plugins of
/// plugin servers. Unknown names in the setting are logged, because routes may rely on those plugins.
///
/// # Errors
/// Fails if the files of a plugin cannot be loaded.
pub fn allowed(
    settings: &Settings,
    cluster_counters: &Arc<ClusterCounters>,
    spending: &Arc<Spending>,
    lua: &Arc<troop_lua::Runtime>,
) -> Result<Allowed> {
    let mut plugins = troop_plugins::bundled_with(cluster_counters, spending, &troop_lua::scripts(lua));
    plugins.extend(troop_lua::plugins(lua));
    let names = &settings.plugins;
    let bundled = descriptors(&plugins);
    let overriding_files = overriding_files(names, &bundled, lua)?;
    let Installed {
        plugins: installed,
        missing,
        servers,
    } = installed(settings, &bundled, &overriding_files, lua)?;
    for (plugin, directory) in &overriding_files {
        let directory = directory.display();
        if replaces(names, &bundled, plugin) {
            tracing::info!(plugin, %directory, "these files run instead of the bundled plugin");
        } else {
            tracing::warn!(plugin, %directory, "the bundled plugin runs; name it in `plugins` to run these files");
        }
    }
    for (error, nearest) in missing {
        let suggestion = nearest.map(|nearest| format!("; did you mean {nearest}?"));
        tracing::warn!(
            "{error}; it is named in `plugins`, but cannot be configured{}",
            suggestion.unwrap_or_default()
        );
    }
    let mut replaceable = Vec::from_iter(bundled.iter().map(|(name, _)| name));
    replaceable.retain(|name| {
        bundled.is_replaceable(name) && installed.iter().all(|candidate| candidate.name() != *name)
    });
    let plugins = offered(names, plugins, installed);
    Ok(Allowed {
        plugins,
        bundled,
        replaceable,
        servers,
    })
}

fn descriptors(plugins: &[Arc<dyn Plugin>]) -> Descriptors {
    Descriptors::of(plugins.iter().map(|plugin| plugin.schema()))
}

/// Returns the installed plugins, plus the bundled plugins that are enabled and not replaced by an installed plugin.
fn offered(
    names: &PluginNames,
    mut plugins: Vec<Arc<dyn Plugin>>,
    installed: Vec<Arc<dyn Plugin>>,
) -> Vec<Arc<dyn Plugin>> {
    let is_replaced = |name: &str| installed.iter().any(|candidate| candidate.name() == name);
    plugins.retain(|plugin| names.allows(plugin.name()) && !is_replaced(plugin.name()));
    plugins.extend(installed);
    plugins
}

/// The bundled plugins for which files of the same name exist on the Lua path, each with the directory of those files.
type OverridingFiles = BTreeMap<&'static str, PathBuf>;

fn overriding_files(
    names: &PluginNames,
    bundled: &Descriptors,
    lua: &troop_lua::Runtime,
) -> Result<OverridingFiles> {
    let all = bundled.iter().map(|(name, _)| name);
    let allowed: Vec<_> = all.filter(|name| names.allows(name)).collect();
    let mut found = troop_lua::directories_of(lua, &allowed).map_err(Error::msg)?;
    found.retain(|name, directory| bundled.is_replaceable(name) || !is_part_of_kong(directory));
    Ok(found)
}

/// Returns whether a `kong/plugins/NAME` directory belongs to a Kong installation on the same machine. Such plugins
/// cannot be used, because they depend on Kong's core modules.
fn is_part_of_kong(directory: &Path) -> bool {
    let kong = directory.ancestors().nth(2);
    kong.is_some_and(|kong| kong.join("init.lua").exists())
}

/// Returns whether installed files run instead of the bundled plugin with the same name. Kong: if Kong itself does not
/// bundle that plugin, the files run only if the `plugins` setting names it.
fn replaces(names: &PluginNames, bundled: &Descriptors, name: &str) -> bool {
    !bundled.is_replaceable(name) || names.names.iter().any(|named| named == name)
}

/// Builds the node's full plugin set, which also loads uploaded plugins from the store. `registry` holds the schemas of
/// the plugins in `allowed`.
pub fn with_stored(registry: Arc<Registry>, allowed: Allowed, lua: &Arc<troop_lua::Runtime>) -> Arc<Plugins> {
    let reserved = allowed.bundled.iter().map(|(name, _)| name.to_owned());
    let plugins = Plugins::new(registry, allowed.plugins).with_loader(troop_lua::loader(lua), reserved);
    Arc::new(plugins.with_replaceable(allowed.replaceable))
}

/// Compiles the uploaded plugins that have changed since the last refresh.
pub async fn refresh(plugins: &Arc<Plugins>, store: &Arc<ConfigStore>) -> Result<()> {
    let (plugins, store) = (Arc::clone(plugins), Arc::clone(store));
    Ok(spawn_blocking(move || plugins.refresh(&*store)).await??)
}

/// Wraps the Admin API service so that it also serves the endpoints of bundled and uploaded plugins.
pub fn with_endpoints(plugins: &Arc<Plugins>, admin: Arc<dyn Service>) -> Arc<dyn Service> {
    let local_plugins = plugins.own();
    let stored: Arc<dyn AdminEndpoints> = Arc::new(StoredEndpoints(Arc::clone(plugins)));
    let endpoints = local_plugins.iter().filter_map(|plugin| plugin.admin_endpoints());
    endpoints.chain([stored]).fold(admin, |admin, endpoints| {
        WithPluginEndpoints::new(admin, endpoints)
    })
}

/// The error for a plugin whose files were not found, and the name of a bundled plugin that may have been meant
/// instead.
type Missing = (InstallError, Option<String>);

struct Installed {
    plugins: Vec<Arc<dyn Plugin>>,
    missing: Vec<Missing>,
    /// The names of the plugin servers that run at least one of these plugins.
    servers: BTreeSet<String>,
}

fn installed(
    settings: &Settings,
    bundled: &Descriptors,
    overriding_files: &OverridingFiles,
    lua: &Arc<troop_lua::Runtime>,
) -> Result<Installed> {
    let names = &settings.plugins;
    let unknown = unknown(names, bundled);
    let mut wanted: Vec<_> = unknown.iter().map(|(name, _)| *name).collect();
    let with_files = overriding_files.keys().copied();
    wanted.extend(with_files.filter(|name| replaces(names, bundled, name)));
    let (mut plugins, mut errors) = troop_lua::installed(lua, &wanted);
    let servers = plugin_servers::supply(&settings.plugin_servers, lua, &mut plugins, &mut errors);
    let (mut missing, mut invalid) = (Vec::new(), Vec::new());
    for error in errors {
        match &error {
            InstallError::Missing { name, .. } | InstallError::Invalid { name, .. }
                if overriding_files.contains_key(&**name) =>
            {
                let directory = overriding_files[&**name].display();
                invalid.push(format!(
                    "{error}\nTo run the bundled plugin '{name}' instead, remove {directory}"
                ));
            }
            InstallError::Missing { name, .. } => {
                let nearest = unknown.iter().find(|(unknown_name, _)| unknown_name == name);
                missing.push((error.clone(), nearest.and_then(|(_, nearest)| nearest.clone())));
            }
            InstallError::Invalid { .. } => invalid.push(error.to_string()),
        }
    }
    ensure!(invalid.is_empty(), "{}", invalid.join("\n"));
    Ok(Installed {
        plugins,
        missing,
        servers,
    })
}

/// Returns all bundled plugins, set up without a running node, for example to read their schemas.
pub fn bundled() -> Vec<Arc<dyn Plugin>> {
    let lua = troop_lua::Runtime::new(troop_lua::Options::default());
    let mut plugins =
        troop_plugins::bundled_with(&Arc::default(), &Arc::default(), &troop_lua::scripts(&lua));
    plugins.extend(troop_lua::plugins(&lua));
    plugins
}

/// Returns the schemas of all entities, and of the plugins that a node with these `settings` would have. Without
/// settings, the bundled plugins are used.
///
/// # Errors
/// Fails if the files of a plugin cannot be loaded.
pub fn registry(flavor: Flavor, settings: Option<&Settings>) -> Result<Registry> {
    let mut plugins = bundled();
    let bundled = descriptors(&plugins);
    if let Some(settings) = settings {
        let lua = troop_lua::Runtime::new(offline_options(settings));
        let overriding_files = overriding_files(&settings.plugins, &bundled, &lua)?;
        let installed = installed(settings, &bundled, &overriding_files, &lua)?;
        plugins = offered(&settings.plugins, plugins, installed.plugins);
    }
    Ok(Registry::of_flavor(flavor, troop_plugins::schemas(&plugins))?.with_descriptors(&bundled))
}

/// Returns the Lua runtime options that a node with these settings would have, for CLI commands that load plugins
/// without running a node.
pub fn offline_options(settings: &Settings) -> troop_lua::Options {
    let node = troop_lua::Options::default().node;
    part_options::lua_options(settings, Map::new(), node)
}

/// Returns the schemas of all entities, of the bundled plugins, and of the plugins whose files are in `code`.
///
/// # Errors
/// Returns a message that says which plugin cannot be loaded, and why.
pub fn registry_with(flavor: Flavor, code: &BTreeMap<String, PluginFiles>) -> Result<Registry, String> {
    let registry = registry(flavor, None).map_err(|error| error.to_string())?;
    if code.is_empty() {
        return Ok(registry);
    }
    let loader = troop_lua::loader(&troop_lua::Runtime::new(troop_lua::Options::default()));
    let mut schemas = Vec::new();
    for (name, files) in code {
        match loader.schema(name, files) {
            Ok(schema) => schemas.push(schema),
            // A plugin that is installed on the nodes may need Lua modules that only the nodes have. Skip it unless it
            // defines entities, because records can be read without it.
            Err(_) if !files.contains_key("handler.lua") && !files.contains_key("daos.lua") => {}
            Err(reason) => return Err(format!("plugin '{name}' cannot be loaded: {reason}")),
        }
    }
    registry.with_plugins(schemas).map_err(|error| error.to_string())
}

/// Returns the names in the `plugins` setting that are not bundled plugins, each with a bundled name that it may be a
/// misspelling of.
fn unknown<'a>(names: &'a PluginNames, bundled: &Descriptors) -> Vec<(&'a str, Option<String>)> {
    let known = || bundled.iter().map(|(name, _)| name.to_owned());
    let named = names.names.iter().map(String::as_str);
    named
        .filter(|name| known().all(|known| known != *name))
        .map(|name| (name, nearest_name(name, known())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bundled_plugin_has_a_descriptor() {
        let all = descriptors(&bundled());
        assert_eq!(all.iter().count(), bundled().len());
        for name in ["exit-transformer", "post-function", "pre-function"] {
            assert!(all.get(name).is_privileged(), "{name}");
        }
        assert!(all.is_replaceable("exit-transformer"));
    }

    #[test]
    fn unknown_plugin_names_are_found_with_the_nearest_known_one() {
        let names = PluginNames {
            bundled: true,
            names: ["key-auth", "my-own-plugin", "key_auth"]
                .map(str::to_owned)
                .to_vec(),
        };
        let unknown = unknown(&names, &descriptors(&bundled()));
        let meant = Some("key-auth".to_owned());
        assert_eq!(unknown, [("my-own-plugin", None), ("key_auth", meant)]);
    }
}
