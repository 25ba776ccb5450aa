//! Takes plugins from plugin servers. As in Kong, a server is asked only for plugins that have no files in Lua.

use std::{collections::BTreeSet, sync::Arc};
use troop_health::PluginServerDown;
use troop_lua::InstallError;
use troop_plugin_api::Plugin;
use troop_plugin_server::{Offer, Supervisor, query};
use troop_settings::PluginServers;

/// Adds the plugins that `errors` calls missing and a server has. Of the others, the error then says what the servers
/// answered. Returns the names of the servers that are needed.
pub fn supply(
    servers: &PluginServers,
    lua: &Arc<troop_lua::Runtime>,
    plugins: &mut Vec<Arc<dyn Plugin>>,
    errors: &mut Vec<InstallError>,
) -> BTreeSet<String> {
    let mut needed = BTreeSet::new();
    if !errors
        .iter()
        .any(|error| matches!(error, InstallError::Missing { .. }))
    {
        return needed;
    }
    let (offers, answers) = ask(servers);
    errors.retain_mut(|error| {
        let InstallError::Missing { name, reason } = error else {
            return true;
        };
        // Kong: the last server with this plugin runs it.
        let Some(offer) = offers.iter().rfind(|offer| offer.name == *name) else {
            reason.push_str(&answers);
            return true;
        };
        match troop_lua::served(lua, offer) {
            Ok(plugin) => {
                plugins.push(plugin);
                needed.insert(offer.server.clone());
                false
            }
            Err(invalid) => {
                *error = invalid;
                true
            }
        }
    });
    needed
}

/// The plugins of all servers, and the end of a message that lists them.
fn ask(servers: &PluginServers) -> (Vec<Offer>, String) {
    let (mut offers, mut answers) = (Vec::new(), String::new());
    for server in &servers.0 {
        let answer = match query(server) {
            Ok(own) => {
                let names: Vec<&str> = own.iter().map(|offer| offer.name.as_str()).collect();
                let answer = format!("it has the plugins {names:?}");
                offers.extend(own);
                answer
            }
            Err(error) => error.to_string(),
        };
        answers.push_str(&format!("; plugin server '{}': {answer}", server.name));
    }
    (offers, answers)
}

pub fn down(supervisor: &Supervisor) -> Vec<PluginServerDown> {
    let unreachable = supervisor.unreachable().into_iter();
    let down = unreachable.map(|server| PluginServerDown {
        name: server.server,
        error: server.error,
        has_accepted: server.has_accepted,
    });
    down.collect()
}
