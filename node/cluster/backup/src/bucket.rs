//! Stores backups in a bucket of S3 or an S3-compatible server. An object becomes visible only when it is complete.

use crate::{
    bucket_access::BucketAccess,
    pipe::{self, Piece, PipeReader},
};
use futures_util::StreamExt as _;
use object_store::{
    MultipartId, ObjectStore, ObjectStoreExt as _, PutPayload, PutPayloadMut,
    multipart::{MultipartStore as _, PartId},
    path::Path,
};
use std::{io, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::timeout};
use troop_settings::Settings;

/// The size of each part of a multipart upload. S3 allows 10,000 parts of at least 5 MiB. One part is in memory at a
/// time.
const PART_BYTES: usize = 8 << 20;
/// The longest wait for more data while an object is being downloaded.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub(crate) struct Bucket {
    access: Arc<BucketAccess>,
    prefix: Path,
}

impl Bucket {
    /// Creates a client for the bucket `name`, whose backups are under `prefix`.
    ///
    /// # Errors
    /// Fails if the settings contradict each other, or if a file that they name cannot be read.
    pub(crate) fn new(name: &str, prefix: &str, settings: &Settings) -> io::Result<Self> {
        // Commands that read backups do not start a node, which would apply this setting.
        let proxy = settings.forward_proxy.as_ref().map(|proxy| proxy.expose());
        troop_client::set_forward_proxy(proxy).map_err(io::Error::other)?;
        Ok(Bucket {
            access: Arc::new(BucketAccess::new(name, settings)?),
            prefix: Path::from(prefix),
        })
    }

    pub(crate) async fn write(&self, name: &str, pieces: &mut mpsc::Receiver<Piece>) -> io::Result<()> {
        let path = &self.path(name);
        let upload = &self
            .access
            .request(|store| async move { store.create_multipart(path).await })
            .await?;
        let written = self.write_parts(path, upload, pieces).await;
        if written.is_err() {
            // Report the original error and ignore a failed abort. Leftover parts are removed by the bucket's lifecycle
            // rule, if it has one.
            let aborting = self
                .access
                .request(|store| async move { store.abort_multipart(path, upload).await });
            let _ = aborting.await;
        }
        written
    }

    /// Uploads the data in parts of exactly `PART_BYTES`, because some servers require all parts but the last to have
    /// the same size.
    async fn write_parts(
        &self,
        path: &Path,
        upload: &MultipartId,
        pieces: &mut mpsc::Receiver<Piece>,
    ) -> io::Result<()> {
        let (mut parts, mut next) = (Vec::new(), PutPayloadMut::new());
        while let Some(piece) = pieces.recv().await {
            let mut piece = piece?;
            while !piece.is_empty() {
                next.push(piece.split_to(piece.len().min(PART_BYTES - next.content_length())));
                if next.content_length() == PART_BYTES {
                    let full = std::mem::take(&mut next).freeze();
                    parts.push(self.write_part(path, upload, parts.len(), &full).await?);
                }
            }
        }
        if !next.is_empty() || parts.is_empty() {
            parts.push(self.write_part(path, upload, parts.len(), &next.freeze()).await?);
        }
        let parts = &parts;
        self.access
            .request(|store| async move { store.complete_multipart(path, upload, parts.clone()).await })
            .await
            .map(drop)
    }

    async fn write_part(
        &self,
        path: &Path,
        upload: &MultipartId,
        index: usize,
        content: &PutPayload,
    ) -> io::Result<PartId> {
        let store = self.access.store_for(content)?;
        Ok(store.put_part(path, upload, index, content.clone()).await?)
    }

    pub(crate) async fn open(&self, name: &str) -> io::Result<PipeReader> {
        let path = &self.path(name);
        let found = self
            .access
            .request(|store| async move { store.get(path).await })
            .await?;
        let mut stream = found.into_stream();
        let (pieces, reader) = pipe::reader();
        // This task ends when the reader is dropped.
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
        // `list` is not used, because it is recursive, and the bucket may have millions of other objects.
        let prefix = Some(&self.prefix);
        let found = self
            .access
            .request(|store| async move { store.list_with_delimiter(prefix).await })
            .await?;
        let names = found.objects.into_iter().filter_map(|object| {
            let mut below = object.location.prefix_match(&self.prefix)?;
            let name = below.next()?.as_ref().to_owned();
            below.next().is_none().then_some((name, object.size))
        });
        Ok(names.collect())
    }

    pub(crate) async fn remove(&self, name: &str) -> io::Result<()> {
        let path = &self.path(name);
        self.access
            .request(|store| async move { store.delete(path).await })
            .await
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }
}
