//! Applies the declarative configuration named in the settings. It is validated before anything starts, and applied
//! before the proxy listens. With `database = off` it is applied at every start, on SIGHUP, and when it changes
//! (`declarative_config_watch`); otherwise only if the cluster has no configuration. In a multi-node cluster, a start
//! applies it only if it has changed since the node's last start. An invalid reload changes nothing, and
//! neither does a watched file that needs consent, which SIGHUP gives.
//! `declarative_config_rollout` makes changes to a running cluster staged rollouts.

use crate::plugins;
use anyhow::{Context, Result, bail};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};
use troop_admin::Admin;
use troop_api_types::guards::GuardState;
use troop_cli::StartDocument;
use troop_cluster::{durable, member_records};
use troop_gateway::Plugins;
use troop_runtime::{Reloads, Shutdown, TaskSet};
use troop_schema::Registry;
use troop_settings::{Database, Settings};
use troop_stdx::clock::now_ms;
use troop_store::{Revision, read};
use troop_telemetry::background;
use troop_writer::{
    AccessCheck, ChangeError, ConfigStore, DocumentResult, DocumentWriter,
    guards::{StoredGuard, WATCH_TIMES},
};

/// How long one attempt to apply the file waits for a leader. This is longer than an election takes. A node that has a
/// stored configuration continues its startup after one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between attempts that fail at once.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often a watched file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// For this long after a file's rollout was aborted, other nodes that get the same file do not start it again.
/// Kubernetes updates the files of different pods up to two minutes apart.
const SAME_FILE_MS: u64 = 300_000;
/// The author name that the history records for these changes.
const ACTOR: &str = "declarative_config";
/// The file in the data directory that holds the fingerprint of the declarative configuration this node last used.
const LAST_FILE: &str = "declarative-config";
/// The failure that the node's health status reports until a later attempt succeeds.
const NOT_APPLIED: &str = "declarative_config is not applied";

pub struct DeclarativeConfig {
    source: StartDocument,
    /// The text of the configuration as it was read and validated at startup.
    text: String,
    /// Whether the configuration passed validation with only the locally installed plugins, before uploaded plugins
    /// were available.
    is_valid: bool,
    /// Whether the file replaces any existing configuration, which is the case with `database = off`.
    always: bool,
    last: PathBuf,
    /// The version of the file when it was read, or `None` if the file is not watched.
    watched: Option<FileVersion>,
    /// If set, changes are applied as staged rollouts, and this is the duration of each stage.
    rollout: Option<Duration>,
}

/// A file's device, inode number, size, and modification time in seconds and nanoseconds. At least one of them differs
/// after any change to the file.
type FileVersion = [i128; 5];

impl DeclarativeConfig {
    /// Reads and validates the declarative configuration named in the settings, if there is one.
    ///
    /// # Errors
    /// Returns all validation errors of the document, with their line numbers.
    pub fn read(settings: &Settings) -> Result<Option<Self>> {
        let Some(source) = StartDocument::of(settings) else {
            return Ok(None);
        };
        if settings.declarative_config_watch && settings.database != Some(Database::Off) {
            tracing::warn!("declarative_config_watch has no effect without database = off");
        }
        if settings.declarative_config.is_some() && settings.declarative_config_string.is_some() {
            tracing::warn!("declarative_config_string is ignored, because declarative_config is set");
        }
        let rollout = Some(settings.declarative_config_rollout).filter(|stage| !stage.is_zero());
        if rollout
            .is_some_and(|stage| !WATCH_TIMES.contains(&stage) || settings.database != Some(Database::Off))
        {
            bail!("declarative_config_rollout needs database = off, and a time from 5s to 30m");
        }
        let watched = version(&source).filter(|_| settings.declarative_config_watch);
        let text = read_source(&source)?;
        let registry = plugins::registry(settings.router_flavor, Some(settings))?;
        let is_valid = match validate(&source.name(), &text, &registry) {
            Ok(()) => true,
            // Validate again later, because the file may use uploaded plugins, and the store that holds them is not
            // open yet.
            Err(_) if may_have_store(settings) => false,
            Err(error) => return Err(error),
        };
        Ok(Some(DeclarativeConfig {
            source,
            text,
            is_valid,
            always: settings.database == Some(Database::Off),
            last: settings.data_dir.join(LAST_FILE),
            watched,
            rollout,
        }))
    }

    /// Applies the document at startup. If there is no quorum, a node with a stored configuration starts with that
    /// configuration, and the returned [`Reloader`] applies the document later. `is_new` is true if this node is
    /// joining the cluster with this start. `admin` creates the Admin API that checks the changes of a watched file.
    ///
    /// # Errors
    /// Fails if the document cannot be applied and a later retry would not help.
    pub async fn apply(
        self,
        store: &Arc<ConfigStore>,
        plugins: &Arc<Plugins>,
        is_new: bool,
        admin: impl FnOnce() -> Arc<Admin>,
    ) -> Result<Option<Reloader>> {
        let name = self.source.name();
        // Listen for SIGHUP now, so that a signal during startup causes a reload afterwards.
        let reloads = self.always.then(Reloads::listen).transpose()?;
        let writer = DocumentWriter {
            store: store.clone(),
            catalog: plugins.catalog().clone(),
            read_timeout: ATTEMPT_TIMEOUT,
            actor: ACTOR,
            only_first: !self.always,
            rollout: None,
        };
        let known = writer.known(&self.text)?;
        let catalog = plugins.catalog().load();
        if !self.is_valid
            && let Err(error) = validate(&name, &self.text, catalog.registry())
        {
            // If an earlier release already applied this file, stricter validation in this release must not keep the
            // node from starting.
            if known.is_none()
                || StartDocument::validate(&self.text, &catalog.registry().without_last_checks()?).is_err()
            {
                return Err(error);
            }
            tracing::warn!(%error, "declarative_config cannot be applied again; starting with the stored configuration");
        }
        let last = durable::read_line(&self.last).with_context(|| self.last.display().to_string())?;
        // A file that is unchanged since the last start, or that a joining node brings, is not applied to a cluster.
        // Otherwise restarting a node with an old file would revert a newer configuration on all nodes.
        let is_old = is_new || last == DocumentWriter::fingerprint(&self.text);
        // Use the stored member records, because Raft's own membership list is still empty right after the process
        // starts.
        let has_others = read(&**store, member_records::nodes)?.len() > 1;
        let mut pending = None;
        if let Some(known) = known {
            report(&name, known);
        } else if self.always && has_others && is_old && writer.has_configuration()? {
            tracing::warn!(
                file = name,
                "declarative_config not applied: the cluster has another configuration. SIGHUP applies the file to all nodes"
            );
        } else if self.rollout.is_some() && has_others && writer.has_configuration()? {
            // Leave the file to the reloader, so that restarting nodes with a new file does not bypass its rollout.
            pending = Some(self.text.clone());
        } else {
            while let Some(error) = apply_once(&writer, &name, &self.text, None).await? {
                if writer.has_configuration()? {
                    tracing::warn!(%error, "declarative_config not applied yet; starting with the stored configuration");
                    pending = Some(self.text.clone());
                    break;
                }
                tracing::info!(%error, "waiting to apply declarative_config");
                sleep(RETRY_PAUSE).await;
                plugins::refresh(plugins, store).await?;
            }
        }
        if pending.is_none() {
            remember(&self.last, &self.text)?;
        }
        Ok(reloads.map(|reloads| Reloader {
            source: self.source,
            last: self.last,
            writer: DocumentWriter {
                rollout: self.rollout,
                ..writer
            },
            rolled_out: None,
            is_requested_by_signal: false,
            has_consent: true,
            admin: self.watched.is_some().then(admin),
            reloads,
            watched: self.watched,
            pending,
        }))
    }
}

/// Returns whether this node may have a store with uploaded plugins, either from an earlier run or from the cluster
/// that it joins.
fn may_have_store(settings: &Settings) -> bool {
    let mut files = fs::read_dir(&settings.data_dir).into_iter().flatten().flatten();
    !settings.join.is_empty() || files.any(|file| file.file_name() != troop_cli::LOG_FILE)
}

/// Validates a declarative configuration and logs its warnings.
///
/// # Errors
/// Returns all validation errors of the document, with their line numbers.
fn validate(name: &str, text: &str, registry: &Registry) -> Result<()> {
    match StartDocument::validate(text, registry) {
        Ok(document) => {
            for warning in document.warnings() {
                tracing::warn!(file = name, %warning, "declarative_config: probably wrong value");
            }
            Ok(())
        }
        Err(error) => bail!("{name} is invalid: {}", error.report()),
    }
}

/// Returns the current version of the configuration file. Returns `None` if the configuration is given inline in the
/// settings, or if the file does not exist.
fn version(source: &StartDocument) -> Option<FileVersion> {
    let StartDocument::File(path) = source else {
        return None;
    };
    let file = fs::metadata(path).ok()?;
    Some([
        file.dev().into(),
        file.ino().into(),
        file.size().into(),
        file.mtime().into(),
        file.mtime_nsec().into(),
    ])
}

fn read_source(source: &StartDocument) -> Result<String> {
    let text = source.read();
    text.with_context(|| format!("declarative_config {} cannot be read", source.name()))
}

fn remember(last: &Path, text: &str) -> Result<()> {
    let written = durable::write_line(last, &DocumentWriter::fingerprint(text));
    written.with_context(|| format!("{} cannot be written", last.display()))
}

/// Makes one attempt to apply the document. Returns `Some` with a temporary error if the attempt should be retried, and
/// `None` if it is done. `check` is set if nobody has consented to the document.
async fn apply_once(
    writer: &DocumentWriter,
    name: &str,
    text: &str,
    check: Option<Arc<dyn AccessCheck>>,
) -> Result<Option<ChangeError>> {
    let is_checked = check.is_some();
    match writer.apply_checked(text.to_owned(), check).await {
        Ok(DocumentResult::Invalid(error)) => bail!("{name} is invalid: {}", error.report()),
        Ok(result) => {
            report(name, result);
            Ok(None)
        }
        Err(error) if error.is_temporary() => Ok(Some(error)),
        Err(ChangeError::Conflict(reason)) if is_checked => {
            bail!("{name}: {reason}. If that is intended, send SIGHUP to the node")
        }
        Err(error) => Err(error).with_context(|| format!("{name} cannot be applied")),
    }
}

fn report(file: &str, result: DocumentResult) {
    match result {
        DocumentResult::Changed(revision) => {
            tracing::info!(file, revision = revision.get(), "declarative_config applied");
        }
        DocumentResult::RollsOut(revision) => {
            tracing::info!(file, rollout = revision.get(), "declarative_config is rolled out");
        }
        DocumentResult::Unchanged => tracing::info!(file, "declarative_config applied; nothing changed"),
        DocumentResult::NotFirst { same_text: true } => {
            tracing::info!(
                file,
                "declarative_config not applied again: it was applied before"
            );
        }
        DocumentResult::NotFirst { same_text: false } | DocumentResult::Invalid(_) => tracing::warn!(
            file,
            "declarative_config not applied: the cluster has a configuration. Use `troop config apply`, or set database = off"
        ),
    }
}

/// Reapplies the declarative configuration file on SIGHUP and, if the file is watched, whenever it changes.
pub struct Reloader {
    source: StartDocument,
    last: PathBuf,
    writer: DocumentWriter,
    reloads: Reloads,
    watched: Option<FileVersion>,
    /// The text of a configuration that could not be applied yet and will be retried.
    pending: Option<String>,
    /// The revision of the file's pending rollout, if there is one.
    rolled_out: Option<Revision>,
    /// Whether SIGHUP triggered this attempt. If so, a file whose rollout was aborted is rolled out again.
    is_requested_by_signal: bool,
    /// Whether an operator has asked for this attempt, with SIGHUP or by starting the node.
    has_consent: bool,
    /// Checks the changes of a watched file. It is `None` if the file is not watched.
    admin: Option<Arc<Admin>>,
}

impl Reloader {
    pub fn spawn(self, shutdown: Shutdown, tasks: &TaskSet) {
        tasks.spawn("declarative config", shutdown.run_until_stopped(self.run()));
    }

    async fn run(mut self) {
        let name = self.source.name();
        loop {
            if self.pending.is_none() {
                self.wait().await;
            }
            if let Err(error) = self.apply(&name).await {
                let error = format!("{error:#}");
                background::failed(NOT_APPLIED, &error);
                tracing::error!(
                    error,
                    "declarative_config not applied; keeping the running configuration"
                );
            }
        }
    }

    /// Waits for SIGHUP or for a change of the watched file.
    async fn wait(&mut self) {
        let mut seen = self.watched;
        self.has_consent = false;
        loop {
            tokio::select! {
                () = self.reloads.next() => {
                    self.is_requested_by_signal = true;
                    self.has_consent = true;
                    return;
                }
                () = sleep(POLL_INTERVAL), if self.watched.is_some() || self.rolled_out.is_some() => {}
            }
            self.follow_rollout();
            if self.watched.is_none() {
                continue;
            }
            let source = self.source.clone();
            let found = spawn_blocking(move || version(&source)).await.ok().flatten();
            if found.is_none() {
                background::retrying(
                    "the watched declarative_config cannot be found",
                    &self.source.name(),
                );
            }
            // Wait until two consecutive checks see the same version, because a file that has just changed may still be
            // being written.
            if found.is_some() && found == seen && found != self.watched {
                return;
            }
            seen = found;
        }
    }

    /// Checks whether the file's rollout has ended. If it was aborted, reports the failure in the node's health status.
    fn follow_rollout(&mut self) {
        let Some(revision) = self.rolled_out else { return };
        // Ignore a read error, because the next check tries again.
        let Ok(found) = read(&*self.writer.store, |view| {
            StoredGuard::find_latest(view, revision)
        }) else {
            return;
        };
        let Some(guard) = found.filter(|guard| !guard.is_pending()) else {
            return;
        };
        self.rolled_out = None;
        if guard.row.state == GuardState::Undone {
            let error = format!("roll-out {revision} was withdrawn: {}", guard.row.reason);
            background::failed(NOT_APPLIED, &error);
            tracing::error!(
                error,
                "declarative_config not applied; keeping the running configuration"
            );
        }
    }

    /// Returns whether a rollout of this same file already exists, possibly started by another node. If so, this node
    /// follows that rollout instead of starting a new one.
    fn joins_rollout(&mut self, text: &str) -> Result<bool> {
        if self.writer.rollout.is_none() {
            return Ok(false);
        }
        let counts = |guard: &StoredGuard| {
            let is_recent = now_ms().saturating_sub(guard.row.at_ms + guard.row.elapsed_ms) < SAME_FILE_MS;
            guard.is_pending()
                || (guard.row.state == GuardState::Undone && is_recent && !self.is_requested_by_signal)
        };
        self.rolled_out = self
            .writer
            .last_rollout_of(text)?
            .filter(counts)
            .map(|guard| guard.revision);
        Ok(self.rolled_out.is_some())
    }

    async fn apply(&mut self, name: &str) -> Result<()> {
        let text = match self.pending.take() {
            Some(text) => text,
            None => {
                let (source, catalog) = (self.source.clone(), self.writer.catalog.load());
                let reading = spawn_blocking(move || {
                    let (version, text) = (version(&source), read_source(&source));
                    // Validate only to log the warnings, which name ignored parts of the file. Errors are reported when
                    // the file is applied.
                    if let Ok(text) = &text {
                        let _ = validate(&source.name(), text, catalog.registry());
                    }
                    (version, text)
                });
                let (version, text) = reading.await?;
                self.watched = self.watched.map(|old| version.unwrap_or(old));
                text?
            }
        };
        if !self.joins_rollout(&text)? {
            let admin = self.admin.as_ref().filter(|_| !self.has_consent);
            let check = admin.map(|admin| admin.access_check());
            let applied = apply_once(&self.writer, name, &text, check).await;
            // Check again, to find the rollout that this attempt started or that another node started first.
            if !self.joins_rollout(&text)?
                && let Some(error) = applied?
            {
                tracing::warn!(%error, "declarative_config not applied yet; will retry");
                background::retrying(NOT_APPLIED, &error);
                self.pending = Some(text);
                sleep(RETRY_PAUSE).await;
                return Ok(());
            }
        }
        self.is_requested_by_signal = false;
        background::succeeded(NOT_APPLIED);
        remember(&self.last, &text)
    }
}
