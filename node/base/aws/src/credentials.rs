//! The AWS credentials of a plugin instance. They come from its configuration or from the node's environment, and can
//! be used to assume an IAM role.

use crate::{
    signature::AwsError,
    sources::{Role, Sources},
};
use aws_credential_types::Credentials;
use std::sync::Arc;
use troop_dependency::{Expiring, OutsideCopy, RETRY_INTERVAL, Source, Tasks};

pub struct CredentialProvider(OutsideCopy<Search>);

struct Search {
    /// The access key from the plugin's configuration, if it has one.
    configured: Option<Credentials>,
    role: Option<Role>,
    sources: Sources,
}

impl CredentialProvider {
    /// Creates the provider. The first argument is the id and the secret of a configured access key.
    pub fn new(
        configured: Option<(&str, &str)>,
        role: Option<Role>,
        sources: Sources,
        background_tasks: &Arc<impl Tasks + ?Sized>,
    ) -> Self {
        let failure = match &role {
            Some(role) => format!("a plugin cannot assume the AWS role {}", role.arn),
            None => "a plugin gets no AWS credentials".to_owned(),
        };
        let search = Search {
            configured: configured
                .map(|(key, secret)| Credentials::new(key, secret, None, None, "configuration")),
            role,
            sources,
        };
        CredentialProvider(OutsideCopy::new(search, failure, background_tasks))
    }

    pub async fn get(&self) -> Result<Credentials, Arc<AwsError>> {
        let search = self.0.source();
        if let (Some(configured), None) = (&search.configured, &search.role) {
            return Ok(configured.clone());
        }
        let found = self.0.get(Expiring::freshness, RETRY_INTERVAL).await;
        let found = found.ok_or(AwsError::NoCredentials)??;
        Ok(found.value.clone())
    }

    /// Takes note of the status with which AWS has answered a signed request. 403 is its answer to credentials that have
    /// expired or were revoked.
    pub fn note_status(&self, status: u16) {
        if status == 403 {
            self.0.note_refusal();
        }
    }
}

impl Source for Search {
    type Value = Expiring<Credentials>;
    type Error = AwsError;

    async fn fetch(&self) -> Result<Self::Value, AwsError> {
        let found = match &self.configured {
            Some(configured) => configured.clone(),
            None => self.sources.find().await?,
        };
        let found = match &self.role {
            Some(role) => self.sources.assume(role, &found).await?,
            None => found,
        };
        let end = found.expiry();
        Ok(Expiring::new(found, end))
    }
}
