//! Finds the credentials for the bucket when the settings have none. They are looked up in the same places as the AWS
//! tools use, and are cached until shortly before they expire.

use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};
use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::sync::Mutex;
use troop_aws::{Environment, sources::Sources};

/// Credentials are renewed this long before they expire, because that is the longest that a request may take.
const MARGIN: Duration = Duration::from_secs(300);

pub(crate) struct FoundCredentials {
    sources: Sources,
    /// The cached credentials. The lock is held during a lookup, so that the requests of one backup share a single
    /// lookup.
    known: Mutex<Option<CachedCredentials>>,
}

struct CachedCredentials {
    credential: Arc<AwsCredential>,
    ends: Option<SystemTime>,
}

impl FoundCredentials {
    pub(crate) fn new(sources: Sources) -> Self {
        FoundCredentials {
            sources,
            known: Mutex::default(),
        }
    }

    async fn find(&self) -> Result<CachedCredentials, String> {
        if let Some(reason) = Environment::of_process().contradiction() {
            return Err(reason);
        }
        let found = self.sources.find().await.map_err(|error| error.to_string())?;
        let credential = AwsCredential {
            key_id: found.access_key_id().to_owned(),
            secret_key: found.secret_access_key().to_owned(),
            token: found.session_token().map(str::to_owned),
        };
        Ok(CachedCredentials {
            credential: Arc::new(credential),
            ends: found.expiry(),
        })
    }
}

impl fmt::Debug for FoundCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FoundCredentials").finish_non_exhaustive()
    }
}

#[async_trait]
impl CredentialProvider for FoundCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut known = self.known.lock().await;
        let lasts = |known: &&CachedCredentials| {
            known
                .ends
                .is_none_or(|ends| ends > troop_stdx::clock::now() + MARGIN)
        };
        if let Some(known) = known.as_ref().filter(lasts) {
            return Ok(Arc::clone(&known.credential));
        }
        let found = self.find().await.map_err(|reason| object_store::Error::Generic {
            store: "S3",
            source: format!(
                "there are no credentials for the bucket: set backup_s3_access_key and backup_s3_secret_key, or the \
                 variables AWS_* ({reason})"
            )
            .into(),
        })?;
        Ok(Arc::clone(&known.insert(found).credential))
    }
}
