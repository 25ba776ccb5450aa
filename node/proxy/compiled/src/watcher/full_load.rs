//! Builds the configuration from the whole state. One thread reads and compiles the records, while a second one builds
//! the model from them.

use super::{ConfigWatcher, Written};
use crate::{
    builder::ConfigBuilder,
    config::CompiledConfig,
    first_reads::{FirstReads, may_need_a_read},
    records::CONFIG_ENTITIES,
};
use std::{
    iter, mem, panic,
    sync::{atomic::Ordering::Relaxed, mpsc},
    thread,
    time::Instant,
};
use tokio::{runtime::Handle, sync::oneshot};
use troop_entities::Typed;
use troop_model::{Model, Subject};
use troop_store::{Key, ReadView, Revision, Row, ViewError, read, scan_all};
use uuid::Uuid;

/// The number of rows that are read at a time, and passed to the other thread together.
const BATCH_ROWS: usize = 256;
/// How many batches may wait for the model. They take about 10 MiB.
const BATCHES_MAX: usize = 16;

type Batch = Vec<(Subject, Row, Typed)>;

impl ConfigWatcher {
    /// Builds the configuration from the whole state and publishes it, if the load guard allows that. Returns the
    /// revision of the state. This call blocks, so it must run on a blocking thread of the control runtime.
    pub fn load_all(&self) -> Result<Revision, ViewError> {
        let (started, generation) = (Instant::now(), self.store.generation());
        let (compiled, plugins, revision) = read(&*self.store, |view| {
            let plugins = self.plugins.load(view)?;
            if !self.guard.begin_load(view)? {
                return Ok((None, plugins, view.revision()));
            }
            let empty = CompiledConfig {
                generation,
                ..CompiledConfig::default()
            };
            let mut builder = ConfigBuilder::new(empty, self.plugin_registry_of(&plugins));
            let rest = self.build_in_parallel(view, &mut builder)?;
            Ok::<_, ViewError>((Some((builder, rest)), plugins, view.revision()))
        })?;
        let Some((mut builder, rest)) = compiled else {
            self.lookup_cache.invalidate_all();
            self.plugins.publish(&plugins);
            return Ok(revision);
        };
        let reads = FirstReads::of_records(builder.vaults(), rest.iter().map(|(_, row)| &row.value[..]));
        Handle::current().block_on(reads.wait());
        for ((schema, id), row) in &rest {
            self.apply_record(&mut builder, schema, *id, Some(&row.value), row.modified);
        }
        self.lookup_cache.invalidate_all();
        self.publish(builder, revision, &Written::new());
        self.plugins.publish(&plugins);
        self.guard.end_load();
        self.announce(revision);
        self.metrics.build.observe(started.elapsed());
        Ok(revision)
    }

    /// Reads the private keys that the start has deferred. Returns only if one of them is unusable. A full load then
    /// names that certificate and its problem.
    pub(super) async fn find_unusable_keys(&self) {
        let (certificates, (found, result)) =
            (self.committed.load().certificates.clone(), oneshot::channel());
        tokio::task::spawn_blocking(move || {
            if certificates
                .read_deferred()
                .take_while(|_| !found.is_closed())
                .any(|is_usable| !is_usable)
            {
                let _ = found.send(());
            }
        });
        if result.await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the records that are left, because they need the model or a secret, or cannot be read.
    fn build_in_parallel(
        &self,
        view: &dyn ReadView,
        builder: &mut ConfigBuilder,
    ) -> Result<Vec<(Subject, Row)>, ViewError> {
        let mut model = Model::new(self.plugins.catalog().load().registry().descriptors().clone());
        let (batches, received) = mpsc::sync_channel::<Batch>(BATCHES_MAX);
        let modelling = thread::spawn(move || {
            for ((schema, id), row, typed) in received.into_iter().flatten() {
                model.apply_parsed(schema, id, Some((&row.value, &Ok(typed))), row.modified.get());
            }
            model
        });
        let is_start = !self.is_following.load(Relaxed);
        let (mut batch, mut rest) = (Batch::new(), Vec::new());
        for schema in CONFIG_ENTITIES {
            for row in interleaved(scan_all(view, &Key::record(schema, &[]), BATCH_ROWS)) {
                let (key, row) = row?;
                let id = key
                    .as_record()
                    .and_then(|(_, id)| Uuid::from_slice(id).ok())
                    .unwrap_or_default();
                let typed = Typed::read(schema, id, &row.value).ok();
                let needs_model = matches!(&typed, Some(Typed::Route(route)) if !route.backends().is_empty());
                let needs_secret = schema != "vaults" && may_need_a_read(&row.value);
                let Some(typed) = typed.filter(|_| !needs_model && !needs_secret) else {
                    rest.push(((schema, id), row));
                    continue;
                };
                let is_deferred = is_start && builder.defer(&typed);
                if !is_deferred && builder.put_or_note(schema, id, &typed).is_err() {
                    self.records_skipped.fetch_add(1, Relaxed);
                }
                batch.push(((schema, id), row, typed));
                if batch.len() == BATCH_ROWS {
                    // Sending fails only after a panic, which `join` passes on.
                    let _ = batches.send(mem::take(&mut batch));
                }
            }
        }
        drop((batches.send(batch), batches));
        builder.set_model(
            modelling
                .join()
                .unwrap_or_else(|error| panic::resume_unwind(error)),
        );
        Ok(rest)
    }
}

/// Yields every second row of each batch first, and then the others. Rows arrive in the order of their ids, which would leave each
/// node of a map by id half empty. The second half of a batch fills those nodes.
fn interleaved<T>(mut rows: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let batches = iter::from_fn(move || {
        let mut batch = Vec::from_iter(rows.by_ref().take(BATCH_ROWS).enumerate());
        batch.sort_by_key(|(at, _)| at % 2);
        (!batch.is_empty()).then_some(batch)
    });
    batches.flatten().map(|(_, row)| row)
}
