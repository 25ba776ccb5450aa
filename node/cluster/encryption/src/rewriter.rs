//! Drives encryption at rest on this node. At startup, it checks that the configuration can be decrypted. The leader
//! turns encryption on in a new cluster, and after each encryption change rewrites the rows, a few hundred at a time,
//! while the cluster is in use. Any leader can continue that work.

use crate::{
    change::{Change, ChangeError, Step},
    conversion::Conversion,
    key_ring::{Keys, Status, is_decided},
};
use futures_util::future::BoxFuture;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use thiserror::Error;
use tokio::{
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use troop_store::{Outcome, ProposeError, Revision, Store, ViewError, read, store::wait_applied};

/// The pause between two checks for pending work.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two checks in a new cluster. It is short, because the first node waits for encryption to be turned
/// on.
const FIRST_INTERVAL: Duration = Duration::from_millis(20);
/// How long a node of a new cluster waits for encryption to be turned on before it opens the Admin API. The other nodes
/// start during this time.
const FIRST_WAIT: Duration = Duration::from_secs(10);
/// The longest wait until this node has applied its own write, which the next step depends on.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that cannot decrypt its state waits to catch up with the cluster. The newer state may use a key that
/// this node has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// The warning for a key that is set but unused. An operator who only sets the key might believe that it is in use.
const KEY_UNUSED: &str = "encryption_key is set, but the configuration is not encrypted: run `troop encryption on`, or remove the key";

/// The name of a node and the fingerprints of its encryption keys. The list is empty if the node does not respond.
pub type NodeKeys = (String, Vec<String>);

/// The interface that the rewriter needs from the node it runs on.
pub trait Node: Send + Sync + 'static {
    /// Whether this node is the leader and has a quorum. Returns `None` once Raft has stopped.
    fn is_leader(&self) -> Option<bool>;

    /// Returns the key fingerprints of each member and edge. With `ask_again`, unresponsive members are retried
    /// briefly.
    fn keys_of_nodes(&self, ask_again: bool) -> BoxFuture<'_, Result<Vec<NodeKeys>, String>>;

    fn write(&self, step: Step) -> BoxFuture<'_, Result<Outcome, ProposeError>>;
}

/// Why an encryption change could not be started.
#[derive(Debug, Error)]
pub enum BeginError {
    /// The nodes' keys do not allow the change.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Unavailable(String),
}

pub struct Rewriter {
    node: Arc<dyn Node>,
    /// The underlying store, which returns values without decrypting them.
    store: Arc<dyn Store>,
    keys: Arc<Keys>,
    /// Why this leader's encryption work is currently blocked, if it is.
    problem: Mutex<Option<String>>,
}

impl Rewriter {
    /// `store` must be the underlying store, which does not decrypt values. The caller must run [`Rewriter::lead`].
    pub fn new(node: Arc<dyn Node>, store: Arc<dyn Store>, keys: Arc<Keys>) -> Arc<Self> {
        Arc::new(Rewriter {
            node,
            store,
            keys,
            problem: Mutex::default(),
        })
    }

    pub fn status(&self) -> Result<Status, ViewError> {
        read(&*self.store, |view| self.keys.status(view))
    }

    /// Waits until the configuration of a new cluster is encrypted, if this node has a key.
    ///
    /// # Errors
    /// This node cannot read the configuration. The message says what to do.
    pub async fn check(&self) -> Result<(), ViewError> {
        if self.readable().is_err() {
            // An error means that the cluster has no quorum, so the local state decides.
            let _ = self.store.linearize(CATCH_UP_TIMEOUT).await;
            self.readable()?;
        }
        let until = Instant::now() + FIRST_WAIT;
        while self.is_expected()? && Instant::now() < until {
            sleep(FIRST_INTERVAL).await;
        }
        if self.is_key_unused()? {
            tracing::warn!("{KEY_UNUSED}");
        }
        Ok(())
    }

    fn readable(&self) -> Result<(), ViewError> {
        read(&*self.store, |view| self.keys.check(view))
    }

    /// Whether encryption will be turned on without a command: this node has a key, and the cluster was never
    /// configured.
    fn is_expected(&self) -> Result<bool, ViewError> {
        let has_key = !self.keys.fingerprints().is_empty();
        Ok(has_key && self.store.unchanged_since(Revision::ZERO)? && !read(&*self.store, is_decided)?)
    }

    /// Whether this node has an `encryption_key` although the configuration is not encrypted.
    fn is_key_unused(&self) -> Result<bool, ViewError> {
        Ok(self.status()?.operator_key.is_none() && !self.keys.fingerprints().is_empty())
    }

    /// Does the encryption work whenever this node is the leader, until Raft stops.
    pub async fn lead(self: Arc<Self>) {
        let (mut conversion, started) = (Conversion::default(), Instant::now());
        loop {
            let is_first = self.is_expected().unwrap_or(false);
            let is_awaited = is_first && started.elapsed() < FIRST_WAIT;
            sleep(if is_awaited {
                FIRST_INTERVAL
            } else {
                CHECK_INTERVAL
            })
            .await;
            let Some(is_leader) = self.node.is_leader() else {
                return;
            };
            if !is_leader {
                conversion = Conversion::default();
                self.set_problem(None);
                continue;
            }
            if is_first {
                let begun = self.begin(Change::On).await;
                // Do not report errors during the initial wait: the new cluster's first entries may still be missing,
                // or a node may be starting.
                let problem = begun.err().filter(|_| !is_awaited);
                self.set_problem(problem.map(|error| error.to_string()));
                continue;
            }
            let done = self.work(&mut conversion).await;
            self.set_problem(done.err());
        }
    }

    fn set_problem(&self, problem: Option<String>) {
        let mut last = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(reason) = problem.as_ref().filter(|_| *last != problem) {
            tracing::warn!(reason, "encryption of the stored configuration waits; retrying");
        }
        *last = problem;
    }

    async fn work(&self, conversion: &mut Conversion) -> Result<(), String> {
        // Rewrite the rows first, because a change of the operator's key may have to wait for a node.
        self.rewrite(conversion).await?;
        let renewed = read(&*self.store, |view| self.keys.change_operator_key(view));
        if let Some(step) = renewed.map_err(|error| error.to_string())? {
            let lacking = self.nodes_without_key(false).await?.join(", ");
            if !lacking.is_empty() {
                return Err(format!(
                    "these nodes do not respond or do not have the new encryption_key yet: {lacking}"
                ));
            }
            self.apply(step).await?;
        }
        Ok(())
    }

    /// Finishes the remaining steps of the last encryption change.
    async fn rewrite(&self, conversion: &mut Conversion) -> Result<(), String> {
        loop {
            let step = read(&*self.store, |view| self.keys.next_step(view, conversion));
            let Some(step) = step.map_err(|error| error.to_string())? else {
                return Ok(());
            };
            if !step.ops.is_empty() && !self.apply(step).await? {
                // The step was refused, because the key ring was changed concurrently.
                return Ok(());
            }
            conversion.confirm();
            // Yield explicitly, because a step with nothing to write has not awaited anything.
            yield_now().await;
        }
    }

    /// Writes a step and waits until it is applied. Returns false if its conditions did not hold.
    async fn apply(&self, step: Step) -> Result<bool, String> {
        let written = self.node.write(step).await;
        match written.map_err(|error| error.to_string())? {
            Outcome::Applied(revision) => {
                let applied = timeout(APPLY_TIMEOUT, wait_applied(&*self.store, revision)).await;
                let applied = applied.map_err(|_| "this node does not keep up with the log".to_owned())?;
                applied.map_err(|error| error.to_string())?;
                Ok(true)
            }
            Outcome::Refused { .. } => Ok(false),
        }
    }

    /// Starts an encryption change. It returns before the rows have been rewritten.
    pub async fn begin(&self, change: Change) -> Result<(), BeginError> {
        let unavailable = |error: ViewError| BeginError::Unavailable(error.to_string());
        let plan = || read(&*self.store, |view| self.keys.change(view, change));
        let needs_keys = change != Change::Off && matches!(plan(), Ok(Some(_)) | Err(ChangeError::NoKey));
        if needs_keys {
            let lacking = self
                .nodes_without_key(true)
                .await
                .map_err(BeginError::Unavailable)?;
            if !lacking.is_empty() {
                return Err(BeginError::Conflict(format!(
                    "every node needs the same encryption_key, and these do not respond, have none or have another one: {}. Set it there and restart them, or remove them",
                    lacking.join(", ")
                )));
            }
        }
        // Read again: the state may have changed while the nodes were asked.
        let step = plan().map_err(|error| match error {
            ChangeError::View(error) => unavailable(error),
            error => BeginError::Conflict(error.to_string()),
        })?;
        let Some(step) = step else { return Ok(()) };
        if self.apply(step).await.map_err(BeginError::Unavailable)? {
            return Ok(());
        }
        Err(BeginError::Unavailable(
            "nothing was changed, because others changed the configuration with a large file or the keys: try again"
                .to_owned(),
        ))
    }

    /// Returns the names of the members and edges that do not respond, or do not have this node's current key.
    pub async fn nodes_without_key(&self, ask_again: bool) -> Result<Vec<String>, String> {
        let fingerprints = self.keys.fingerprints();
        let current = fingerprints.first();
        let has = |keys: &[String]| current.is_some_and(|current| keys.contains(current));
        let nodes = self.node.keys_of_nodes(ask_again).await?.into_iter();
        let lacking = nodes.filter(|(_, keys)| !has(keys));
        Ok(lacking.map(|(name, _)| name).collect())
    }

    /// Returns the warning about encryption that `troop status` shows, if there is one.
    pub fn warning(&self) -> Option<String> {
        let problem = self.problem.lock().unwrap_or_else(PoisonError::into_inner);
        let problem = problem
            .as_ref()
            .map(|problem| format!("encryption waits: {problem}"));
        match self.is_key_unused() {
            Err(error) => Some(error.to_string()),
            Ok(is_key_unused) => problem.or_else(|| is_key_unused.then(|| KEY_UNUSED.to_owned())),
        }
    }
}
