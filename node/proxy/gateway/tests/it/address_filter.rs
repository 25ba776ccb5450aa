//! A plugin for TCP and UDP sessions.

use serde_json::Value;
use std::{
    net::IpAddr,
    sync::{Arc, Mutex},
};
use troop_plugin_api::{
    Action, Handler, Misconfigured, Phases, Plugin, PluginError, Reply, Session, SessionRecord, Setup,
};
use troop_schema::{Field, PluginSchema, typedef};

/// Logged sessions: status, bytes from and to the client.
pub type Records = Arc<Mutex<Vec<(u16, u64, u64)>>>;

/// A plugin that rejects one client address and records all sessions.
pub struct AddressFilter(pub Records);

struct AddressFilterHandler {
    address: IpAddr,
    records: Records,
}

impl Plugin for AddressFilter {
    fn name(&self) -> &'static str {
        "address-filter"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("address-filter", vec![("address", Field::string())]).protocols(typedef::PROTOCOLS)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let address = setup.config.get("address").and_then(Value::as_str);
        Ok(Arc::new(AddressFilterHandler {
            address: address.expect("an address").parse().expect("an address"),
            records: Arc::clone(&self.0),
        }))
    }
}

impl Handler for AddressFilterHandler {
    fn phases(&self) -> Phases {
        Phases::PREREAD | Phases::SESSION_LOG
    }

    fn preread(&self, session: &Session<'_>) -> Result<Action, PluginError> {
        if session.client.address.ip() == Some(self.address) {
            return Ok(Reply::error(403, "not you").into());
        }
        Ok(Action::Continue)
    }

    fn session_log(&self, record: &SessionRecord<'_>) {
        let entry = (record.status, record.received_bytes, record.sent_bytes);
        self.records.lock().expect("a list").push(entry);
    }
}
