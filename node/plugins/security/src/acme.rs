//! `acme`: obtains certificates from an ACME certificate authority, such as Let's Encrypt.
//! The account and the certificates are stored in the cluster. One node orders a certificate, and all nodes respond to
//! its challenge and serve it.

mod advice;
mod authority;
mod backoff;
mod configured_key;
mod connection;
mod dns;
mod endpoints;
mod failed_orders;
mod fields;
mod handler;
mod instance;
mod known;
mod local_ca;
mod on_demand;
mod order_polling;
mod renewal;
mod storage;
mod worker;

use bytes::Bytes;
use std::sync::Arc;
use troop_plugin_api::{AdminEndpoints, CertificateSource, Handler, Misconfigured, Plugin, Setup};
use troop_schema::{Category, Descriptor, Effect, Meaning, PluginSchema, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Transforms)
    .summary("Certificates come from a CA such as Let's Encrypt.")
    .fields(&[
        ("local_domains", Meaning::ServerName),
        ("domains", Meaning::ServerName),
        ("dns_01.provider", Meaning::CloudIdentity("route53")),
        ("allow_any_domain", Meaning::AnyServerName),
    ])
    .essential("account_email tos_accepted domains api_uri")
    .properties(&[Property::AffectsHandshakes]);

#[derive(Default)]
pub struct Acme {
    known: Arc<known::AcmeState>,
}

impl Plugin for Acme {
    fn name(&self) -> &'static str {
        storage::PLUGIN
    }

    fn priority(&self) -> i32 {
        1705
    }

    fn schema(&self) -> PluginSchema {
        fields::schema().described(DESCRIPTOR)
    }

    fn admin_endpoints(&self) -> Option<Arc<dyn AdminEndpoints>> {
        Some(Arc::new(endpoints::AcmeEndpoints {
            known: Arc::clone(&self.known),
        }))
    }

    fn certificate_source(&self) -> Option<Arc<dyn CertificateSource>> {
        Some(Arc::clone(&self.known) as Arc<dyn CertificateSource>)
    }

    fn receive(&self, message: Option<&Bytes>) {
        self.known.receive(message);
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        let instance = Arc::new(instance::Instance::configure(
            setup.config,
            setup.background_tasks,
        )?);
        worker::start(&self.known, setup.background_tasks);
        self.known.add(&instance);
        Ok(Arc::new(handler::Challenges {
            known: Arc::clone(&self.known),
            _instance: instance,
        }))
    }
}

#[cfg(test)]
mod tests;
