//! The AWS credentials of a plugin instance, a vault or the bucket of the backups. They come from a plugin's configuration or
//! from the node's environment, and can be used to assume an IAM role.

use crate::{
    signature::AwsError,
    sources::{Role, Sources},
};
use aws_credential_types::Credentials;
use std::sync::Arc;
use troop_dependency::{Expiring, OutsideCopy, OwnedTasks, RETRY_INTERVAL, Source, Tasks};

pub struct CredentialProvider(OutsideCopy<Search>);

struct Search {
    /// The access key from the plugin's configuration, if it has one.
    configured: Option<Credentials>,
    role: Option<Role>,
    sources: Sources,
}

impl CredentialProvider {
    /// Creates the provider for a plugin. The first argument is the id and the secret of a configured access key.
    pub fn new(
        configured: Option<(&str, &str)>,
        role: Option<Role>,
        sources: Sources,
        background_tasks: &Arc<impl Tasks + ?Sized>,
    ) -> Self {
        let search = Search {
            configured: configured
                .map(|(key, secret)| Credentials::new(key, secret, None, None, "configuration")),
            role,
            sources,
        };
        let failure = search.failure("a plugin");
        CredentialProvider(OutsideCopy::new(search, failure, background_tasks))
    }

    /// Creates a provider of the node's own credentials. `user` names their user in the status, as in `a vault`.
    pub fn for_node(user: &str, role: Option<Role>, sources: Sources) -> Self {
        let search = Search {
            configured: None,
            role,
            sources,
        };
        let failure = search.failure(user);
        CredentialProvider(OutsideCopy::new(
            search,
            failure,
            &Arc::new(OwnedTasks::default()),
        ))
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
            self.note_refusal();
        }
    }

    /// Drops the credentials because AWS has refused them, so that the next call gets new ones.
    pub fn note_refusal(&self) {
        self.0.note_refusal();
    }
}

impl Search {
    fn failure(&self, user: &str) -> String {
        match &self.role {
            Some(role) => format!("{user} cannot assume the AWS role {}", role.arn),
            None => format!("{user} gets no AWS credentials"),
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
