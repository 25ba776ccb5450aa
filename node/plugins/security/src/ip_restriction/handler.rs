//! Compares the client's address with the ranges in `deny`, then with those in `allow`.

use ipnet::IpNet;
use serde::Deserialize;
use std::net::IpAddr;
use troop_plugin_api::{
    AccessResult, Action, ClientAddr, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Reply,
    Session,
};
use troop_plugins_shared::config::ranges;

/// Kong: a client without an address gets this message, whatever is configured.
const NO_ADDRESS: &str = "Cannot identify the client IP address, unix domain sockets are not supported.";

#[derive(Deserialize)]
pub(super) struct Options {
    allow: Vec<String>,
    deny: Vec<String>,
    status: Option<u16>,
    message: Option<String>,
}

pub(super) struct AddressCheck {
    /// The allowed address ranges. An empty list allows all addresses.
    allow: Vec<IpNet>,
    deny: Vec<IpNet>,
    status: u16,
    message: Option<String>,
}

impl AddressCheck {
    pub fn configure(config: Options) -> Result<Self, Misconfigured> {
        Ok(AddressCheck {
            allow: ranges(&config.allow, "allow")?,
            deny: ranges(&config.deny, "deny")?,
            status: config.status.unwrap_or(403),
            message: config.message,
        })
    }

    fn check(&self, client: ClientAddr) -> Action {
        let ClientAddr::Ip(address) = client else {
            return Reply::error(403, NO_ADDRESS).into();
        };
        let address = address.to_canonical();
        if self.admits(address) {
            return Action::Continue;
        }
        let message = match &self.message {
            Some(message) => message.clone(),
            None => format!("IP address not allowed: {address}"),
        };
        Reply::error(self.status, message).into()
    }

    fn admits(&self, address: IpAddr) -> bool {
        let within = |list: &[IpNet]| list.iter().any(|range| range.contains(&address));
        !within(&self.deny) && (self.allow.is_empty() || within(&self.allow))
    }
}

impl Handler for AddressCheck {
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::PREREAD
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let action = self.check(exchange.info.client.address);
        if matches!(action, Action::Respond(_)) {
            exchange.shared.explain_refusal(Reason::AddressDenied);
        }
        AccessResult::Done(Ok(action))
    }

    fn preread(&self, session: &Session<'_>) -> Result<Action, PluginError> {
        Ok(self.check(session.client.address))
    }
}

#[cfg(test)]
mod tests;
