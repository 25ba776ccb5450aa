//! Finds the credentials for the bucket when the settings have none. They are looked up in the same places as the AWS
//! tools use, and are renewed shortly before they expire.

use async_trait::async_trait;
use object_store::aws::AwsCredential;
use std::{fmt, sync::Arc};
use troop_aws::{Environment, credentials::CredentialProvider, sources::Sources};

pub(crate) struct FoundCredentials(CredentialProvider);

impl FoundCredentials {
    pub(crate) fn new(sources: Sources) -> Self {
        FoundCredentials(CredentialProvider::for_node(
            "the bucket of the backups",
            None,
            sources,
        ))
    }

    async fn find(&self) -> Result<AwsCredential, String> {
        if let Some(reason) = Environment::of_process().contradiction() {
            return Err(reason);
        }
        let found = self.0.get().await.map_err(|error| error.to_string())?;
        Ok(AwsCredential {
            key_id: found.access_key_id().to_owned(),
            secret_key: found.secret_access_key().to_owned(),
            token: found.session_token().map(str::to_owned),
        })
    }
}

impl fmt::Debug for FoundCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FoundCredentials").finish_non_exhaustive()
    }
}

#[async_trait]
impl object_store::CredentialProvider for FoundCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.find().await.map_err(|reason| object_store::Error::Generic {
            store: "S3",
            source: format!(
                "there are no credentials for the bucket: set backup_s3_access_key and backup_s3_secret_key, or the \
                 variables AWS_* ({reason})"
            )
            .into(),
        })?;
        Ok(Arc::new(found))
    }
}
