//! `tls-handshake-modifier`: asks clients for a certificate, for other plugins to read. The certificate is neither
//! required nor verified.

use std::sync::Arc;
use troop_plugin_api::{CertificateRequest, Handler, Misconfigured, Phases, Plugin, Setup};
use troop_plugins_shared::config::refuse_foreign;
use troop_schema::{Category, Descriptor, Effect, Field, PluginSchema, Property};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Security, Effect::Transforms)
    .summary("Clients are asked for any TLS certificate.")
    .replaceable()
    .properties(&[Property::FailsClosed, Property::AffectsHandshakes]);

pub struct TlsHandshakeModifier;

impl Plugin for TlsHandshakeModifier {
    fn name(&self) -> &'static str {
        "tls-handshake-modifier"
    }

    fn priority(&self) -> i32 {
        997
    }

    fn schema(&self) -> PluginSchema {
        let mode = Field::string().default("REQUEST").one_of(["REQUEST"]).describe(
            "With `REQUEST`, clients are asked for a certificate in the TLS handshake, but the \
                 certificate is neither required nor verified.",
        );
        // Kong also allows the protocol `tls`, but troop's stream routes cannot ask for a client certificate.
        PluginSchema::new(self.name(), vec![("tls_client_certificate", mode)])
            .protocols(["grpcs", "https"])
            .without_consumer()
            .described(DESCRIPTOR)
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        refuse_foreign(setup.config, self)?;
        Ok(Arc::new(AnyCertificate(CertificateRequest::new(
            Vec::new(),
            false,
        ))))
    }
}

struct AnyCertificate(CertificateRequest);

impl Handler for AnyCertificate {
    fn phases(&self) -> Phases {
        Phases::NONE
    }

    fn certificate_request(&self) -> Option<&CertificateRequest> {
        Some(&self.0)
    }
}
