//! Where the API server is and how troop proves its identity: from a kubeconfig, or else from the pod's service
//! account. Files with a token or a client certificate are read for each use, so they may be replaced.

use super::{error::ApiError, kubeconfig};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::future::BoxFuture;
use http::HeaderValue;
use rustls::{crypto::aws_lc_rs::default_provider, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{
    env, io,
    path::{Path, PathBuf},
};
use troop_client::CertificateSource;
use uuid::Uuid;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

pub struct Credentials {
    /// The URL of the API server, without a trailing `/`.
    pub server: String,
    /// The CA certificates that verify the API server, in PEM. `None` means that the system's CAs are used. They are
    /// read once, so troop must be restarted if the API server's CA changes.
    pub ca_certificates: Option<String>,
    pub verifies: bool,
    pub token: Option<Material>,
    pub certificate: Option<ClientCertificate>,
}

pub enum Material {
    File(PathBuf),
    Bytes(Vec<u8>),
}

pub struct ClientCertificate {
    chain: Material,
    key: Material,
}

impl Credentials {
    pub fn of_pod() -> Result<Self, String> {
        let (Ok(host), Ok(port)) = (
            env::var("KUBERNETES_SERVICE_HOST"),
            env::var("KUBERNETES_SERVICE_PORT"),
        ) else {
            return Err(
                "KUBERNETES_SERVICE_HOST is not set; outside a pod, set `kubernetes_kubeconfig`".to_owned(),
            );
        };
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        let directory = Path::new(SERVICE_ACCOUNT);
        let ca_certificates = Material::File(directory.join("ca.crt")).text();
        let hint = "the pod needs the token of its service account (`automountServiceAccountToken`)";
        Ok(Credentials {
            server: format!("https://{host}:{port}"),
            ca_certificates: Some(ca_certificates.map_err(|error| format!("{error}; {hint}"))?),
            verifies: true,
            token: Some(Material::File(directory.join("token"))),
            certificate: None,
        })
    }

    pub fn of_kubeconfig(path: &Path) -> Result<Self, String> {
        Credentials::of_current_context(path).map_err(|error| format!("{}: {error}", path.display()))
    }

    fn of_current_context(path: &Path) -> Result<Self, String> {
        let (cluster, user) = kubeconfig::read(path)?;
        let server = cluster.server.ok_or("the cluster has no `server`")?;
        let file = |name: Option<PathBuf>| name.map(|name| Material::File(path.with_file_name(name)));
        let token = user.token.map(|token| Material::Bytes(token.into()));
        let ca_certificates = Material::decode("certificate-authority", cluster.certificate_authority_data)?
            .or(file(cluster.certificate_authority));
        let chain = Material::decode("client-certificate", user.client_certificate_data)?
            .or(file(user.client_certificate));
        let key = Material::decode("client-key", user.client_key_data)?.or(file(user.client_key));
        Ok(Credentials {
            server: server.trim_end_matches('/').to_owned(),
            ca_certificates: ca_certificates.map(|pem| pem.text()).transpose()?,
            verifies: cluster.insecure_skip_tls_verify != Some(true),
            token: file(user.token_file).or(token),
            certificate: chain
                .zip(key)
                .map(|(chain, key)| ClientCertificate { chain, key }),
        })
    }
}

impl Material {
    /// Decodes the base64 value of the kubeconfig field `{name}-data`.
    fn decode(name: &str, encoded: Option<String>) -> Result<Option<Self>, String> {
        let Some(encoded) = encoded else { return Ok(None) };
        let bytes = STANDARD.decode(encoded.trim());
        let bytes = bytes.map_err(|_| format!("`{name}-data` is not base64"))?;
        Ok(Some(Material::Bytes(bytes)))
    }

    /// Reads the token and returns it as the value of an `Authorization: Bearer` header.
    pub async fn bearer(&self) -> Result<HeaderValue, ApiError> {
        let token = self.read().await;
        let token = token.map_err(|error| ApiError::Credentials(error.to_string()))?;
        let value = HeaderValue::from_bytes(&[b"Bearer ", token.trim_ascii()].concat());
        let mut value =
            value.map_err(|_| ApiError::Credentials("the token is not one line of text".to_owned()))?;
        value.set_sensitive(true);
        Ok(value)
    }

    fn text(&self) -> Result<String, String> {
        match self {
            Material::File(path) => {
                troop_text::read_value(path).map_err(|error| unreadable(path, &error).to_string())
            }
            Material::Bytes(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        }
    }

    async fn read(&self) -> io::Result<Vec<u8>> {
        match self {
            Material::File(path) => {
                let bytes = tokio::fs::read(path).await;
                let text = bytes.and_then(|bytes| Ok(troop_text::decode(&bytes)?.into_owned()));
                text.map(String::into_bytes)
                    .map_err(|error| unreadable(path, &error))
            }
            Material::Bytes(bytes) => Ok(bytes.clone()),
        }
    }
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
}

impl CertificateSource for ClientCertificate {
    fn id(&self) -> Uuid {
        Uuid::nil()
    }

    fn read(&self) -> BoxFuture<'_, io::Result<CertifiedKey>> {
        Box::pin(async {
            let (chain, key) = (self.chain.read().await?, self.key.read().await?);
            let chain = CertificateDer::pem_slice_iter(&chain)
                .filter_map(Result::ok)
                .collect();
            let key = PrivateKeyDer::from_pem_slice(&key);
            let key = key.map_err(|_| io::Error::other("the client key of the kubeconfig is not in PEM"))?;
            CertifiedKey::from_der(chain, key, &default_provider()).map_err(io::Error::other)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(directory: &Path, user: &str) -> Result<Credentials, String> {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
             clusters: [{{name: k, cluster: {{server: 'https://api.test:6443/'}}}}]\nusers: [{{name: u, user: {user}}}]\n"
        );
        std::fs::write(directory.join("config"), text).expect("a file");
        Credentials::of_kubeconfig(&directory.join("config"))
    }

    #[tokio::test]
    async fn a_token_file_is_read_for_each_request() {
        let directory = tempfile::tempdir().unwrap();
        let credentials = read(directory.path(), "{tokenFile: token}").unwrap();
        assert_eq!(credentials.server, "https://api.test:6443");
        for token in ["first", "second"] {
            std::fs::write(directory.path().join("token"), format!("{token}\n")).unwrap();
            let header = credentials.token.as_ref().unwrap().bearer().await.unwrap();
            assert_eq!(header, format!("Bearer {token}"));
        }
    }

    #[test]
    fn errors_name_what_is_unsupported_and_quote_no_token() {
        let directory = tempfile::tempdir().unwrap();
        let error = |user| read(directory.path(), user).err().unwrap();
        assert!(error("{exec: {command: aws}}").contains("`exec` is not supported"));
        assert!(error("{token: [hunter2").ends_with("config: not a valid kubeconfig"));
    }
}
