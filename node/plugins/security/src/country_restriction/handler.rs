//! Compares the client's country with `deny`, then with `allow`, and passes it on to the service and the logs.

use super::database::{Country, Database, UNKNOWN};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    AccessResult, Action, ClientAddr, Exchange, Handler, Misconfigured, Phases, PluginError, Reason, Reply,
    Session,
};
use troop_plugins_shared::config::wrong;

#[derive(Deserialize)]
pub(super) struct Options {
    pub(super) database: String,
    allow: Vec<String>,
    deny: Vec<String>,
    header_name: String,
    status: u16,
    message: String,
}

pub(super) struct CountryCheck {
    options: Options,
    header: HeaderName,
    database: Arc<Database>,
}

impl CountryCheck {
    pub(super) fn configure(options: Options, database: Arc<Database>) -> Result<Self, Misconfigured> {
        let header = HeaderName::try_from(&options.header_name)
            .map_err(|_| wrong("header_name", "not a header name"))?;
        Ok(CountryCheck {
            options,
            header,
            database,
        })
    }

    fn country(&self, client: ClientAddr) -> Result<Country, PluginError> {
        match client {
            ClientAddr::Ip(address) => self
                .database
                .country(address.to_canonical())
                .map_err(PluginError::new),
            _ => Ok(UNKNOWN),
        }
    }

    fn check(&self, country: Country) -> Action {
        let Options {
            allow,
            deny,
            status,
            message,
            ..
        } = &self.options;
        let within = |list: &[String]| list.iter().any(|code| code.as_bytes() == country);
        match !within(deny) && (allow.is_empty() || within(allow)) {
            true => Action::Continue,
            false => Reply::error(*status, message.clone()).into(),
        }
    }
}

impl Handler for CountryCheck {
    /// The gateway keeps the log fields for the access log only if a handler has the `log` phase.
    fn phases(&self) -> Phases {
        Phases::ACCESS | Phases::PREREAD | Phases::LOG
    }

    fn logs_details(&self) -> bool {
        false
    }

    fn identity_headers(&self) -> &[HeaderName] {
        std::slice::from_ref(&self.header)
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(self.country(exchange.info.client.address).map(|country| {
            let value = HeaderValue::from_bytes(&country).expect("invariant: a country is two capitals");
            exchange.request.set_header(&self.header, value);
            exchange
                .shared
                .log_field("country", String::from_utf8_lossy(&country).into_owned());
            let action = self.check(country);
            if matches!(action, Action::Respond(_)) {
                exchange.shared.explain_refusal(Reason::AddressDenied);
            }
            action
        }))
    }

    fn preread(&self, session: &Session<'_>) -> Result<Action, PluginError> {
        Ok(self.check(self.country(session.client.address)?))
    }
}
