//! Backups in a bucket of S3 or of a server that speaks its protocol. An object appears when it is complete.

use crate::{
    http_client::Client,
    pipe::{self, Piece, PipeReader},
};
use futures_util::StreamExt as _;
use object_store::{
    ObjectStore, ObjectStoreExt as _, RetryConfig, StaticCredentialProvider, WriteMultipart,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential},
    path::Path,
};
use std::{io, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};
use troop_client::read_authorities;
use troop_settings::Settings;

/// S3 takes 10,000 parts of at least 5 MiB. At most two are in memory.
const PART_BYTES: usize = 8 << 20;
const PARTS_AT_ONCE: usize = 1;
/// How long a request is repeated after errors of the server or the network.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRIES_MAX: usize = 5;
/// Longest pause in an object that is read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Paths of the EC2 instance metadata service, which is asked for credentials if there are no others.
const MACHINE_PATHS: [&str; 2] = ["/latest/api/token", "/latest/meta-data/"];

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    store: Arc<AmazonS3>,
    prefix: Path,
}

impl Bucket {
    /// # Errors
    /// The settings contradict each other, or a file that they name cannot be read.
    pub(crate) fn new(name: &str, prefix: &str, settings: &Settings) -> io::Result<Self> {
        let trusted = settings.trusted_certificates.below(&settings.data_dir);
        let authorities = read_authorities(trusted.system, &trusted.sources)?;
        // Credentials that are not in the settings come from the environment, as for the tools of AWS.
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(name)
            .with_region(&settings.backup_s3_region)
            // Not every server has the request that deletes several objects.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_FOR,
                ..RetryConfig::default()
            })
            .with_http_connector(Client::new(&authorities)?);
        if let Some(endpoint) = &settings.backup_s3_endpoint {
            let is_plain = endpoint.starts_with("http://");
            // `with_endpoint` would give precedence to the variable AWS_ENDPOINT_URL_S3.
            builder = builder
                .with_config(AmazonS3ConfigKey::S3Endpoint, endpoint.trim_end_matches('/'))
                .with_allow_http(is_plain);
        }
        match (&settings.backup_s3_access_key, &settings.backup_s3_secret_key) {
            (Some(id), Some(key)) => {
                // As a whole: the environment may have a session token, which belongs to another key.
                let credential = AwsCredential {
                    key_id: id.clone(),
                    secret_key: key.expose().to_owned(),
                    token: None,
                };
                builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(credential)));
            }
            (None, None) => {}
            _ => {
                return Err(io::Error::other(
                    "set both backup_s3_access_key and backup_s3_secret_key, or neither",
                ));
            }
        }
        Ok(Bucket {
            store: Arc::new(builder.build().map_err(io::Error::other)?),
            prefix: Path::from(prefix),
        })
    }

    pub(crate) async fn write(&self, name: &str, pieces: &mut mpsc::Receiver<Piece>) -> io::Result<()> {
        let upload = self.store.put_multipart(&self.path(name)).await?;
        let mut writer = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        while let Some(piece) = pieces.recv().await {
            let written = match piece {
                Ok(piece) => {
                    writer.put(piece);
                    writer
                        .wait_for_capacity(PARTS_AT_ONCE + 1)
                        .await
                        .map_err(io::Error::from)
                }
                Err(error) => Err(error),
            };
            if let Err(error) = written {
                // The first error counts. Parts that stay are removed by a rule of the bucket, if it has one.
                let _ = writer.abort().await;
                return Err(error);
            }
        }
        writer.finish().await?;
        Ok(())
    }

    pub(crate) async fn open(&self, name: &str) -> io::Result<PipeReader> {
        let found = self.store.get(&self.path(name)).await?;
        let mut stream = found.into_stream();
        let (pieces, reader) = pipe::reader();
        // Ends when the reader is dropped.
        tokio::spawn(async move {
            loop {
                let piece = match timeout(READ_TIMEOUT, stream.next()).await {
                    Ok(None) => return,
                    Ok(Some(piece)) => piece.map_err(io::Error::from),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                };
                let is_last = piece.is_err();
                if pieces.send(piece).await.is_err() || is_last {
                    return;
                }
            }
        });
        Ok(reader)
    }

    pub(crate) async fn list(&self) -> io::Result<Vec<(String, u64)>> {
        // Not `list`, which reads everything below: the bucket may have millions of other objects.
        let found = self.store.list_with_delimiter(Some(&self.prefix)).await?;
        let names = found.objects.into_iter().filter_map(|object| {
            let mut below = object.location.prefix_match(&self.prefix)?;
            let name = below.next()?.as_ref().to_owned();
            below.next().is_none().then_some((name, object.size))
        });
        Ok(names.collect())
    }

    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        Ok(self.store.delete(&self.path(name)).await?)
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }
}

/// Says what to do if there are no credentials. The error itself names an address that is in no settings.
pub(crate) fn explained(error: io::Error) -> io::Error {
    let text = error.to_string();
    if !MACHINE_PATHS.iter().any(|path| text.contains(path)) {
        return error;
    }
    let text = format!(
        "there are no credentials for the bucket: set backup_s3_access_key and backup_s3_secret_key, or the variables AWS_* ({text})"
    );
    io::Error::new(error.kind(), text)
}
