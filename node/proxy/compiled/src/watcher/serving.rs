//! Selects the configuration that requests use: the committed one, or the one with a roll-out's pending change.
//!
//! This runs on the task that follows the events, so when a revision is announced, both configurations include it.

use super::ConfigWatcher;
use crate::{
    config::CompiledConfig,
    first_reads::FirstReads,
    overlay::Overlay,
    plugin_set::Plugins,
    rollout::{Attempt, Phase, RolloutStage},
};
use std::sync::{Arc, MutexGuard, PoisonError};
use tokio::{runtime::Handle, task::spawn_blocking};
use troop_store::{EventPage, ViewError, read};

impl ConfigWatcher {
    /// Updates the roll-out state for these events. Returns whether the caller must then call [`ConfigWatcher::serve`].
    pub(super) fn review_rollout(&self, page: &EventPage) -> bool {
        let Some(context) = self.rollouts.get() else {
            return false;
        };
        let mut attempt = self.attempt();
        let summary = |attempt: &Attempt| (attempt.status(), attempt.stage.percent);
        let before = attempt.as_ref().map(summary);
        if let Some(overlay) = attempt.as_ref().and_then(Attempt::overlay) {
            overlay.lookup.invalidate_after(&page.events);
        }
        if let Err(error) = read(&*self.store, |view| context.review(&mut attempt, view, page))
            && let Some(attempt) = &mut *attempt
        {
            attempt.fail(unreadable(error));
        }
        before != attempt.as_ref().map(summary)
    }

    /// Stops serving the pending change when this node is missing events, because one of them may revoke something in
    /// that change.
    pub(super) fn leave_rollout(&self) {
        if let Some(attempt) = &mut *self.attempt() {
            attempt.fail("it cannot follow the committed configuration".to_owned());
        }
        self.serve();
    }

    /// Compiles and serves the pending change, if a roll-out has just reached this node. Later events wait meanwhile,
    /// as they do for any change.
    pub(super) async fn begin_rollout(self: &Arc<Self>) {
        let stage = match &*self.attempt() {
            Some(attempt) if matches!(attempt.phase, Phase::Loading) => attempt.stage,
            _ => return,
        };
        let watcher = Arc::clone(self);
        let loaded = spawn_blocking(move || watcher.load_overlay(stage)).await;
        let mut rebuilt = Vec::new();
        if let Some(attempt) = &mut *self.attempt() {
            match loaded {
                Ok(Ok(None)) => {}
                Ok(Ok(Some(overlay))) => {
                    tracing::info!(revision = %stage.revision, percent = stage.percent, "serving the change of a roll-out");
                    rebuilt.clone_from(&overlay.upstreams);
                    attempt.phase = Phase::Serving(overlay);
                }
                Ok(Err(reason)) => attempt.fail(reason),
                Err(_) => attempt.fail("compiling the change ended in a panic".to_owned()),
            }
        }
        self.serve();
        self.start_upstreams(&rebuilt);
    }

    /// Recompiles the pending change, if any, and serves the result. Call this after the committed configuration or a
    /// secret has changed.
    pub(super) fn recompile_and_serve(&self) {
        let mut rebuilt = Vec::new();
        if let Some(attempt) = &mut *self.attempt()
            && let Phase::Serving(overlay) = &mut attempt.phase
        {
            match self.compile_overlay(overlay) {
                Ok(()) => rebuilt.clone_from(&overlay.upstreams),
                Err(reason) => attempt.fail(reason),
            }
        }
        self.serve();
        self.start_upstreams(&rebuilt);
    }

    pub(super) fn serve(&self) {
        let (attempt, committed) = (self.attempt(), self.committed.load_full());
        let overlay = attempt.as_ref().and_then(Attempt::overlay);
        let mut config = match overlay.zip(attempt.as_ref().map(|attempt| attempt.stage.percent)) {
            None => committed,
            Some((overlay, 100..)) => Arc::clone(&overlay.config),
            Some((overlay, percent)) => Arc::new(CompiledConfig {
                share: Some((percent, Arc::clone(&overlay.config))),
                ..CompiledConfig::clone(&committed)
            }),
        };
        let blocks_ahead = self.blocks_ahead.load();
        if !blocks_ahead.is_empty() {
            Arc::make_mut(&mut config).add_blocks(&blocks_ahead);
        }
        let before = self.config.load_full();
        config.vaults.serve_after(&before.vaults);
        if let Some(context) = self.rollouts.get().filter(|_| config.rollout != before.rollout) {
            let change = config
                .rollout
                .and(overlay)
                .map(|overlay| Arc::clone(&overlay.change));
            context.options.source.set_served(change);
        }
        self.config.store(config);
        if overlay.is_some() || before.pending().is_some() {
            self.plugins
                .run_with(overlay.and_then(|overlay| overlay.plugins.as_deref()));
        }
        let retired = &self.plugin_registry.load().retired;
        if let Some((_, pending)) = &before.share {
            retired.keep(Arc::clone(pending));
        }
        if !Arc::ptr_eq(&before, &self.config.load()) {
            retired.keep(before);
        }
        if let Some(on_publish) = self.on_publish.get() {
            on_publish();
        }
        if let Some(context) = self.rollouts.get() {
            let status = attempt.as_ref().map(Attempt::status);
            context
                .status
                .send_if_modified(|published| std::mem::replace(published, status) != *published);
        }
    }

    /// Reads and compiles the pending change of a roll-out. Returns `None` if the roll-out has already ended. This call
    /// blocks.
    fn load_overlay(&self, stage: RolloutStage) -> Result<Option<Overlay>, String> {
        let Some(context) = self.rollouts.get() else {
            return Ok(None);
        };
        context.note(stage.id)?;
        let found = read(&*self.store, |view| {
            let Some(change) = context.options.source.change(view, stage.revision)? else {
                return Ok(None);
            };
            Ok::<_, ViewError>(Some((change.conflict(view)?, change)))
        });
        let mut overlay = match found.map_err(unreadable)? {
            None => return Ok(None),
            Some((Some(conflict), _)) => return Err(conflict),
            Some((None, change)) => Overlay::new(change, stage.revision, &context.lookup),
        };
        let catalog = self.plugins.catalog().load();
        // Listeners and plugin entities cannot apply to only some requests, because ports and script caches are shared
        // by the whole node.
        let is_of_node = |entity: &&str| *entity == "listeners" || catalog.registry().is_of_plugin(entity);
        if stage.percent < 100
            && let Some(entity) = overlay.entities().find(is_of_node)
        {
            return Err(format!(
                "{entity} cannot differ between the requests of one node; use a guard for this change"
            ));
        }
        if !self.guard.has_room_for(&overlay.page.events) {
            return Err(
                "memory_limit has no room for the change beside the committed configuration".to_owned(),
            );
        }
        if overlay.page.events.iter().any(Plugins::changes_code) {
            let plugins = self.plugins.after(&overlay.page.events);
            if let Some(error) = plugins.error_at(stage.revision) {
                return Err(error);
            }
            overlay.plugins = Some(plugins);
        }
        let reads = FirstReads::of_events(&self.committed.load().vaults, &overlay.page);
        Handle::current().block_on(reads.wait());
        self.compile_overlay(&mut overlay)?;
        Ok(Some(overlay))
    }

    fn compile_overlay(&self, overlay: &mut Overlay) -> Result<(), String> {
        overlay.compile(
            &self.committed.load_full(),
            self.plugin_registry.load_full(),
            &self.resolver,
        )
    }

    fn attempt(&self) -> MutexGuard<'_, Option<Attempt>> {
        self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unreadable(error: ViewError) -> String {
    format!("its store cannot be read: {error}")
}
