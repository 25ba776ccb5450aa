//! TLS for the Admin API and the Status API. Certificates are loaded before anything starts, so that a bad certificate
//! fails the startup rather than the first handshake. Certificate files, including the proxy's, are reloaded when they
//! are replaced.

use crate::options::{authority_files::CaFiles, part_options};
use anyhow::{Context, Result};
use rustls::ServerConfig;
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};
use troop_gateway::{CertificateExpiry, ClientAuthorities, Gateway, NodeCertificates, api_tls_config};
use troop_runtime::{Shutdown, TaskSet, listen_for_rotation};
use troop_settings::{Listen, Settings};
use troop_stdx::PemSource;

/// How often certificate files are checked for changes. Polling is needed because the tools that renew certificates in
/// Kubernetes cannot send a signal.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// TLS configurations of the APIs that have a listener with TLS.
pub struct ApiTls {
    pub admin: Option<ServerConfig>,
    pub console: Option<ServerConfig>,
    pub status: Option<ServerConfig>,
    certificates: Vec<Arc<NodeCertificates>>,
    authorities: Option<Arc<CaFiles>>,
}

impl ApiTls {
    /// Loads the configured certificates, or generates certificates for listeners that have none configured.
    pub fn read(settings: &Settings) -> Result<Self> {
        let clients = Arc::new(ClientAuthorities::default());
        let authorities = settings.admin_ssl_client_ca.as_ref().map(|path| {
            let source = PemSource::File(settings.data_dir.join(path));
            let clients = Arc::clone(&clients);
            CaFiles::read("admin_ssl_client_ca", (false, vec![source]), move |pem| {
                Ok(clients.replace(pem)?)
            })
        });
        let authorities = authorities.transpose()?;
        let clients = authorities.is_some().then_some(&clients);
        let mut certificates = Vec::new();
        let mut config = |settings_names: &'static str,
                          listens: &[Listen],
                          files: [&[PemSource]; 2],
                          clients: Option<&Arc<ClientAuthorities>>|
         -> Result<Option<ServerConfig>> {
            if !listens.iter().any(|listen| listen.ssl) {
                return Ok(None);
            }
            let options = part_options::tls_options(settings, files);
            let config = api_tls_config(&options, clients);
            let (config, node_certificates) = config.context(settings_names)?;
            certificates.push(node_certificates);
            Ok(Some(config))
        };
        Ok(ApiTls {
            admin: config(
                "admin_listen with ssl: admin_ssl_cert or admin_ssl_cert_key",
                &settings.admin_listen,
                [&settings.admin_ssl_cert, &settings.admin_ssl_cert_key],
                clients,
            )?,
            console: config(
                "admin_gui_listen with ssl: admin_ssl_cert or admin_ssl_cert_key",
                &settings.admin_gui_listen,
                [&settings.admin_ssl_cert, &settings.admin_ssl_cert_key],
                // The console verifies client certificates too, so that users with a certificate need no login.
                clients,
            )?,
            status: config(
                "status_listen with ssl: status_ssl_cert or status_ssl_cert_key",
                &settings.status_listen,
                [&settings.status_ssl_cert, &settings.status_ssl_cert_key],
                None,
            )?,
            certificates,
            authorities,
        })
    }

    /// Starts reloading certificate files and the CA files in `authorities` when they are replaced. SIGHUP reloads them
    /// immediately, and also reopens the access logs. Kong: both happen only on `kong reload`.
    pub fn follow_files(
        &self,
        gateway: &Gateway,
        authorities: &[Arc<CaFiles>],
        (tasks, shutdown): (&TaskSet, &Shutdown),
    ) -> Result<Arc<CertificateExpiry>> {
        let workers = Arc::clone(&gateway.control);
        let mut certificates = self.certificates.clone();
        certificates.extend(gateway.node_certificates.clone());
        let expiry = CertificateExpiry::new(gateway.status(), certificates.clone());
        let logging = shutdown
            .clone()
            .run_until_stopped(Arc::clone(&expiry).log_daily());
        tasks.spawn("certificate expiry", logging);
        let files = Files {
            certificates: certificates.into(),
            authorities: self.authorities.iter().chain(authorities).cloned().collect(),
        };
        let watching = shutdown.clone().run_until_stopped(files.clone().watch());
        tasks.spawn("certificate files", watching);
        let reload = move || {
            workers.reopen_logs();
            files.read_again();
        };
        listen_for_rotation(reload, shutdown.clone(), tasks)?;
        Ok(expiry)
    }
}

#[derive(Clone)]
struct Files {
    certificates: Arc<[Arc<NodeCertificates>]>,
    authorities: Arc<[Arc<CaFiles>]>,
}

impl Files {
    fn read_again(&self) {
        self.certificates.iter().for_each(|source| source.read_again());
        self.authorities.iter().for_each(|source| source.read_again());
    }

    async fn watch(self) {
        loop {
            sleep(POLL_INTERVAL).await;
            let files = self.clone();
            let checked = spawn_blocking(move || {
                files
                    .certificates
                    .iter()
                    .for_each(|source| source.read_if_replaced());
                files
                    .authorities
                    .iter()
                    .for_each(|source| source.read_if_replaced());
            });
            if let Err(error) = checked.await {
                tracing::error!(%error, "cannot look for replaced certificates");
            }
        }
    }
}
