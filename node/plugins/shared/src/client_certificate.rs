//! The client certificate that the gateway presents to a server, from a `certificates` entity.
//! The entity is read for each request, so that a renewed certificate is used immediately.

use futures_util::future::BoxFuture;
use rustls::{crypto::aws_lc_rs::default_provider, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{io, sync::Arc};
use troop_client::CertificateSource;
use troop_plugin_api::BackgroundTasks;
use troop_schema::Record;
use uuid::Uuid;

pub struct ClientCertificate {
    pub id: Uuid,
    pub tasks: Arc<dyn BackgroundTasks>,
}

impl CertificateSource for ClientCertificate {
    fn id(&self) -> Uuid {
        self.id
    }

    fn read(&self) -> BoxFuture<'_, io::Result<CertifiedKey>> {
        Box::pin(async move {
            let record = self.tasks.record("certificates", self.id).await;
            let record = record.map_err(io::Error::other)?;
            let key = match &record {
                Some(record) => certified_key(record),
                None => Err("there is no such certificate"),
            };
            key.map_err(|reason| io::Error::other(format!("client certificate {}: {reason}", self.id)))
        })
    }
}

fn certified_key(record: &Record) -> Result<CertifiedKey, &'static str> {
    let text = |field: &str| {
        let text = record.get(field).and_then(|value| value.as_str());
        troop_text::with_line_feeds(text.unwrap_or_default())
    };
    let chain: Vec<_> = CertificateDer::pem_slice_iter(text("cert").as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| "not a certificate in PEM")?;
    if chain.is_empty() {
        return Err("not a certificate in PEM");
    }
    let key =
        PrivateKeyDer::from_pem_slice(text("key").as_bytes()).map_err(|_| "not a private key in PEM")?;
    let key = default_provider().key_provider.load_private_key(key);
    Ok(CertifiedKey::new(chain, key.map_err(|_| "unknown type of key")?))
}
