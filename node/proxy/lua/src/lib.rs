//! Lua plugins: LuaJIT, Kong's plugin development kit, OpenResty's `ngx`, and the modules behind `require`.
//!
//! Each worker has a VM of its own, so scripts of different workers share nothing but dictionaries
//! (`ngx.shared`), caches and events. A script sees the request that its worker handles at this moment: the
//! gateway lends it for one call, and nothing is copied before the script asks for it.
//!
//! | file | content, each using only those below it |
//! |---|---|
//! | `functions.rs`, `exit_transformer.rs` | the plugins `pre-function`, `post-function` and `exit-transformer` |
//! | `installed.rs`, `distributed.rs` | plugins in files and in the store |
//! | `plugin_server.rs` | the handler of a plugin that runs in another process |
//! | `instance.rs`, `route_records.rs`, `late_log.rs` | one instance of a plugin in the phases of a request |
//! | `scripts.rs` | Lua in the configuration of other plugins |
//! | `sandbox.rs` | what scripts of the configuration may do |
//! | `call.rs` | runs a function of a plugin in a phase |
//! | `vm.rs`, `limits.rs` | the VM of a worker, and what ends scripts that run too long |
//! | `globals.rs`, `pdk.rs`, `nginx.rs` | the globals `kong` and `ngx` |
//! | `headers.rs`, `stage.rs`, `state.rs`, `facts.rs`, `records.rs` | the request as scripts see it |
//! | `mirrored.rs`, `kept.rs`, `plain.rs` | values that outlive a call, or go from one VM to another |
//! | `events.rs` | events between workers and nodes |
//! | `database.rs` | records, for `kong.db` and `kong.cache` |
//! | `modules.rs` | what needs no request |
//! | `runtime.rs`, `watchdog.rs`, `trust.rs` | what all workers share |

mod call;
mod context;
mod database;
mod distributed;
mod events;
mod exit_transformer;
mod facts;
mod functions;
mod globals;
mod headers;
mod installed;
mod instance;
mod kept;
mod late_log;
mod limits;
mod mirrored;
mod modules;
mod nginx;
mod pdk;
mod pem;
mod phase;
mod plain;
mod plugin_server;
mod records;
mod route_records;
mod runtime;
mod sandbox;
mod scripts;
mod session;
mod shown;
mod signal;
mod stage;
mod state;
mod trust;
mod vm;
mod watchdog;

#[cfg(test)]
mod tests;

pub use database::{ReadOver, Records, caches::forget_cached};
pub use installed::{
    Checked, Finding, InstallError, admin_endpoints, check, directories_of, installed, loader, served,
};
pub use modules::{define_dictionary, dictionary_sizes, report_metrics};
pub use runtime::{Connection, Limits, Options, Runtime, UntrustedLua};
pub use scripts::scripts;

use std::sync::Arc;
use troop_plugin_api::Plugin;

/// The plugins that run scripts of their configuration.
pub fn plugins(runtime: &Arc<Runtime>) -> Vec<Arc<dyn Plugin>> {
    vec![
        Arc::new(functions::Functions::pre(runtime)),
        Arc::new(functions::Functions::post(runtime)),
        Arc::new(exit_transformer::ExitTransformer(Arc::clone(runtime))),
    ]
}
