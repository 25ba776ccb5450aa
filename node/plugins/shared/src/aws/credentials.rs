//! The AWS credentials of a plugin instance. They come from its configuration or from the node's environment, and can
//! be used to assume an IAM role.

use crate::renewed::{Expiring, RefreshingCache};
use aws_credential_types::Credentials;
use std::sync::Arc;
use troop_aws::{
    AwsError,
    sources::{Role, Sources},
};
use troop_plugin_api::BackgroundTasks;

pub struct CredentialProvider {
    /// The access key from the plugin's configuration, if it has one.
    configured: Option<Credentials>,
    role: Option<Role>,
    sources: Arc<Sources>,
    found: RefreshingCache<Credentials, AwsError>,
}

impl CredentialProvider {
    /// Creates the provider. The first argument is the id and the secret of a configured access key.
    pub fn new(
        configured: Option<(&str, &str)>,
        role: Option<Role>,
        sources: Sources,
        background_tasks: &Arc<dyn BackgroundTasks>,
    ) -> Self {
        CredentialProvider {
            configured: configured
                .map(|(key, secret)| Credentials::new(key, secret, None, None, "configuration")),
            role,
            sources: Arc::new(sources),
            found: RefreshingCache::new("a plugin gets no AWS credentials", background_tasks),
        }
    }

    pub async fn get(&self) -> Result<Credentials, Arc<AwsError>> {
        if let (Some(configured), None) = (&self.configured, &self.role) {
            return Ok(configured.clone());
        }
        let fetch = || {
            let (configured, role, sources) = (
                self.configured.clone(),
                self.role.clone(),
                Arc::clone(&self.sources),
            );
            async move {
                let value = find(configured, role, &sources).await?;
                let ends = value.expiry();
                Ok(Expiring { value, ends })
            }
        };
        let found = self.found.get(fetch).await;
        found.unwrap_or_else(|| Err(Arc::new(AwsError::NoCredentials)))
    }

    /// Takes note of the status with which AWS has answered a signed request. 403 is its answer to credentials that have
    /// expired or were revoked.
    pub fn note_status(&self, status: u16) {
        if status == 403 {
            self.found.note_refusal();
        }
    }
}

async fn find(
    configured: Option<Credentials>,
    role: Option<Role>,
    sources: &Sources,
) -> Result<Credentials, AwsError> {
    let found = match configured {
        Some(configured) => configured,
        None => sources.find().await?,
    };
    match role {
        Some(role) => sources.assume(&role, &found).await,
        None => Ok(found),
    }
}
