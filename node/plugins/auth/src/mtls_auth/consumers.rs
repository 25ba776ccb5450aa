//! Maps a verified client certificate to a consumer. Kong: the order is a credential bound to one of the certificate's
//! CAs, a credential for any CA, a consumer that matches one of the certificate's names, and finally the default
//! consumer.

use super::subject::Subject;
use crate::{
    authentication::{admit_consumer, admit_owner, admit_without_consumer, find_consumer},
    openid::subject::{ConsumerField, find_consumer_by},
};
use http::HeaderName;
use serde::Deserialize;
use std::sync::Arc;
use troop_plugin_api::{
    Consumer, Credential, Exchange, Groups, LookupError, Misconfigured, PluginError, keys,
};
use troop_plugins_shared::config::wrong;
use troop_schema::{Record, pki::attribute_id};
use uuid::Uuid;

pub(super) const CLIENT_DN: HeaderName = HeaderName::from_static("x-client-cert-dn");
pub(super) const CLIENT_SAN: HeaderName = HeaderName::from_static("x-client-cert-san");

/// The UUID namespace for the ids of credentials that are not stored entities.
const IDS: Uuid = Uuid::from_u128(0x8f4b_27d1_6c3a_4e59_b0d7_51a9_e3c6_2f80);

#[derive(Deserialize)]
pub(super) struct Consumers {
    consumer_by: Vec<ConsumerField>,
    default_consumer: Option<String>,
    /// The attributes to match in a directory name. `configure` replaces their names with OIDs.
    san_dirname_matcher: Vec<String>,
    skip_consumer_lookup: bool,
    authenticated_group_by: String,
}

impl Consumers {
    pub fn configure(mut self) -> Result<Self, Misconfigured> {
        for name in &mut self.san_dirname_matcher {
            let id = attribute_id(name).map(str::to_owned);
            *name = id.ok_or_else(|| wrong("san_dirname_matcher", "unknown attribute"))?;
        }
        Ok(self)
    }

    /// Authenticates the client, or returns `false` if the certificate matches no consumer. `authorities` are the ids
    /// of the configured CAs in its chain.
    pub async fn admit(
        &self,
        exchange: &mut Exchange<'_>,
        subject: &Subject,
        authorities: &[Uuid],
    ) -> Result<bool, PluginError> {
        if self.skip_consumer_lookup {
            self.admit_any(exchange, subject);
            return Ok(true);
        }
        let attributes = self.san_dirname_matcher.as_slice();
        for authority in authorities.iter().copied().map(Some).chain([None]) {
            for name in subject.names(attributes) {
                let found = exchange.lookup().certificate_credential(name, authority).await;
                if let Some(credential) = found.map_err(failed)? {
                    let identifier = credential.id_text.clone();
                    return admit_owner(exchange, credential, identifier).await;
                }
            }
        }
        for name in subject.names(attributes) {
            let found = find_consumer_by(&self.consumer_by, name, exchange).await;
            if let Some(consumer) = found.map_err(failed)? {
                admit_as(exchange, consumer, name);
                return Ok(true);
            }
        }
        let Some(name) = &self.default_consumer else {
            return Ok(false);
        };
        let consumer = find_consumer(exchange, name).await.map_err(failed)?;
        let consumer =
            consumer.ok_or_else(|| PluginError::new(format!("default consumer '{name}' does not exist")))?;
        admit_as(
            exchange,
            consumer,
            subject.names(attributes).next().unwrap_or(&subject.name),
        );
        Ok(true)
    }

    fn admit_any(&self, exchange: &mut Exchange<'_>, subject: &Subject) {
        let names: Vec<_> = subject
            .alternative_names
            .iter()
            .flatten()
            .map(|name| &*name.text)
            .collect();
        let names = names.join(",");
        // The credential's name includes the alternative names, because the subject of a certificate may be empty.
        admit_without_consumer(
            exchange,
            credential(Uuid::nil(), &format!("{} {names}", subject.name)),
            None,
        );
        for (header, text) in [(CLIENT_DN, &subject.name), (CLIENT_SAN, &names)] {
            if let Some(value) = troop_stdx::header_value(text.as_bytes())
                .ok()
                .filter(|value| !value.is_empty())
            {
                exchange.request.set_header(header, value);
            }
        }
        let group = match &*self.authenticated_group_by {
            "DN" => Some(&subject.name),
            _ => subject.common_name.as_ref(),
        };
        // The client needs a group, because `acl` refuses a client without groups even if only a `deny` list is
        // configured.
        if let Some(group) = group {
            exchange
                .shared
                .set(keys::LOGIN_GROUPS, Groups::new(vec![group.clone()]));
        }
    }
}

fn admit_as(exchange: &mut Exchange<'_>, consumer: Arc<Consumer>, name: &str) {
    let credential = credential(consumer.id, name);
    admit_consumer(
        exchange,
        consumer,
        credential,
        troop_stdx::header_value(name).ok(),
    );
}

/// Builds a credential whose id is derived from `name`, so that rate limits keyed by credential count each certificate
/// holder separately.
fn credential(consumer: Uuid, name: &str) -> Arc<Credential> {
    let record = Record::from_iter([("subject_name".to_owned(), name.trim().into())]);
    Arc::new(Credential::new(
        Uuid::new_v5(&IDS, name.as_bytes()),
        consumer,
        record,
    ))
}

fn failed(error: LookupError) -> PluginError {
    PluginError::caused_by("the holder of a certificate cannot be looked up", error)
}
