//! Keeps the cluster's feature level, which locks out older nodes, above the base level while any stored entity needs
//! that ([`level_marks`]). The log entry that writes the first such entity also raises the level, so an older node stops
//! before it applies that entity. Later writes have the level as a precondition, and the entry that lowers the level
//! checks that no such entity is left.

use crate::request_ids::RequestIds;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::time::timeout;
use troop_catalog::{decode, former_tags, level_marks};
use troop_schema::{Descriptors, feature_level::needed_by, former_tags::LEVEL as LEVEL_OF_FIELDS};
use troop_stdx::clock::now_ms;
use troop_store::{
    Key, Op, ProposeError, ReadView, Revision, Txn, ViewError, WritableStore,
    feature_level::{self, BASE_LEVEL, FeatureLevel, level_guard, read_level},
    read, stage,
    store::wait_applied,
};
use uuid::Uuid;

/// How long a write waits for the feature level to be lowered afterwards. The write itself has already succeeded at
/// that point.
const LOWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The names of the other nodes that are not known to support a given feature level.
#[derive(Clone, Debug, Default)]
pub struct LackingNodes {
    pub older: Vec<String>,
    /// The nodes that did not respond, so their version is unknown.
    pub silent: Vec<String>,
}

/// Queries the other nodes of the cluster for the feature levels that they support.
pub trait NodeVersions: Send + Sync + 'static {
    fn lacking(&self, level: u32) -> BoxFuture<'_, Result<LackingNodes, String>>;
}

pub(crate) struct NoOtherNodes;

impl NodeVersions for NoOtherNodes {
    fn lacking(&self, _: u32) -> BoxFuture<'_, Result<LackingNodes, String>> {
        Box::pin(std::future::ready(Ok(LackingNodes::default())))
    }
}

pub(crate) struct Levels<'a> {
    pub store: &'a dyn WritableStore,
    pub nodes: &'a dyn NodeVersions,
    pub request_ids: &'a RequestIds,
    pub plugins: &'a Descriptors,
}

/// The feature level that a transaction requires, and the reason for it.
struct Need {
    level: u32,
    /// A description, for error messages, of the feature that requires the level.
    what: String,
}

impl Levels<'_> {
    /// Makes the transaction raise or check the feature level that it needs. Returns whether the cluster may need a
    /// lower level after the transaction.
    pub async fn require(&self, txn: &mut Txn, within: Duration) -> Result<bool, ProposeError> {
        if let Some(need) = needed_for(txn, self.plugins) {
            self.require_level(txn, &need, within).await?;
        }
        Ok(txn.ops.iter().any(may_remove_mark))
    }

    /// Returns `ops` with [tags in place of their fields](former_tags), if they have such fields and the cluster cannot store
    /// them now. Customers and the Kubernetes controller cause these writes, so a rolling upgrade must not refuse them.
    pub async fn at_level_9(&self, ops: &[Op]) -> Option<Vec<Op>> {
        let now = read(self.store, read_level).ok()?;
        if now.level >= LEVEL_OF_FIELDS {
            return None;
        }
        let rewritten = former_tags::rewrite_all(ops, self.plugins)?;
        let need = Need {
            level: LEVEL_OF_FIELDS,
            what: String::new(),
        };
        self.check_nodes(now, &need).await.is_err().then_some(rewritten)
    }

    /// Lowers the feature level after `revision` is applied, if nothing needs it any more. A failure is only logged,
    /// because a level that stays too high merely prevents a downgrade until the next entity that needed it is deleted.
    pub async fn lower_after(&self, revision: Revision) {
        let lowered = timeout(LOWER_TIMEOUT, self.try_to_lower(revision)).await;
        if let Err(error) = lowered.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            tracing::warn!(error, "feature level not lowered, although nothing may need it");
        }
    }

    /// Adds a precondition on the feature level to the transaction, and an operation that raises the level if it is too
    /// low.
    async fn require_level(&self, txn: &mut Txn, need: &Need, within: Duration) -> Result<(), ProposeError> {
        let level = need.level;
        let current = || {
            let found = read(self.store, |view| {
                Ok::<_, ViewError>((read_level(view)?, level_guard(view)?))
            });
            found.map_err(|error| ProposeError::Refused(error.to_string()))
        };
        if current()?.0.level < level {
            // Catch up with the leader first. If another node has just raised the level, there is no need to query the
            // nodes' versions.
            let linearized = self.store.linearize(within).await;
            linearized.map_err(|error| ProposeError::Refused(error.to_string()))?;
        }
        let (now, guard) = current()?;
        if now.level < level {
            self.check_nodes(now, need).await?;
            txn.ops.retain(|op| raised_level(op).is_none());
            txn.ops.insert(0, FeatureLevel { level, ..now }.put());
        }
        // Append this precondition at the end, because callers identify their own preconditions by index.
        txn.guards.push(guard);
        Ok(())
    }

    async fn check_nodes(&self, now: FeatureLevel, need: &Need) -> Result<(), ProposeError> {
        let (level, what) = (need.level, &need.what);
        let needs = format!("{what} needs feature level {level}");
        if now.at_most.is_some_and(|most| most < level) {
            return Err(ProposeError::FeatureLevel(format!(
                "{needs}, and the cluster is prepared for an older version; `troop downgrade --cancel` ends that"
            )));
        }
        let LackingNodes { older, silent } =
            self.nodes.lacking(level).await.map_err(ProposeError::Refused)?;
        if !older.is_empty() {
            let text = format!("{needs}: upgrade {} first", older.join(", "));
            return Err(ProposeError::FeatureLevel(text));
        }
        if !silent.is_empty() {
            return Err(ProposeError::Refused(format!(
                "{needs}, and the version of these nodes is unknown because they do not respond: {}",
                silent.join(", ")
            )));
        }
        Ok(())
    }

    async fn try_to_lower(&self, revision: Revision) -> Result<(), String> {
        let applied = wait_applied(self.store, revision).await;
        applied.map_err(|error| error.to_string())?;
        let lowering = read(self.store, |view| self.lowering(view));
        if let Some(txn) = lowering.map_err(|error| error.to_string())? {
            let outcome = self.store.propose(txn, LOWER_TIMEOUT).await;
            outcome.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Builds the transaction that lowers the feature level. Returns `None` if the level is already low or is still
    /// needed.
    fn lowering(&self, view: &dyn ReadView) -> Result<Option<Txn>, ViewError> {
        let now = read_level(view)?;
        if !level_marks::LEVELS.contains(&now.level) || level_marks::any(view, now.level)? {
            return Ok(None);
        }
        let mut level = BASE_LEVEL;
        for lower in BASE_LEVEL + 1..now.level {
            if level_marks::any(view, lower)? {
                level = lower;
            }
        }
        Ok(Some(Txn {
            request: self.request_ids.next(),
            guards: vec![level_guard(view)?],
            ops: vec![FeatureLevel { level, ..now }.put()],
            ensures: vec![level_marks::none(level + 1)],
            stamped_at_ms: now_ms(),
            actor: "feature level".to_owned(),
        }))
    }
}

/// Returns an operation that raises the feature level to what `change` needs, for a change that is stored without being
/// applied. Otherwise older nodes would serve a roll-out without its new fields.
pub(crate) fn raise_for(view: &dyn ReadView, change: &[Op]) -> Result<Option<Op>, ViewError> {
    let now = read_level(view)?;
    let needed = highest_mark(change).map(|(level, ..)| level);
    let higher = needed.filter(|level| *level > now.level);
    Ok(higher.map(|level| FeatureLevel { level, ..now }.put()))
}

/// Returns the highest feature level mark that `ops` write, as the level with the entity type and id that need it.
pub(crate) fn highest_mark(ops: &[Op]) -> Option<(u32, &str, Uuid)> {
    let marks = ops.iter().filter_map(|op| match op {
        Op::Put { key, .. } => level_marks::marked(key),
        _ => None,
    });
    // Reverse the order so that `max_by_key` picks the first of several equal marks.
    marks.rev().max_by_key(|(level, ..)| *level)
}

fn needed_for(txn: &Txn, plugins: &Descriptors) -> Option<Need> {
    let unnamed = || "this change".to_owned();
    let raised = txn.ops.iter().find_map(raised_level);
    let Some((level, entity, id)) = highest_mark(&txn.ops).filter(|(level, ..)| Some(*level) >= raised)
    else {
        return Some(Need {
            level: raised?,
            what: unnamed(),
        });
    };
    let record = Key::record(entity, id.as_bytes());
    let what = txn.ops.iter().find_map(|op| match op {
        Op::Put { key, value } if *key == record => {
            needed_by(entity, &decode(entity, value).ok()?, plugins, false)
        }
        _ => None,
    });
    Some(Need {
        level,
        what: what.unwrap_or_else(unnamed),
    })
}

fn may_remove_mark(op: &Op) -> bool {
    match op {
        // Deleting staged chunks counts too. A chunked write raises the level before its final entry, and if that entry
        // never arrives, only the chunks are deleted.
        Op::Delete { key } => {
            level_marks::marked(key).is_some() || key.strip_prefix(&stage::all_chunks()).is_some()
        }
        Op::Unstage { .. } => true,
        _ => false,
    }
}

fn raised_level(op: &Op) -> Option<u32> {
    let level = feature_level::written_by(op)?.level;
    (level > BASE_LEVEL).then_some(level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigStore;
    use std::{future::ready, sync::Arc};
    use troop_store::{MemoryStore, Outcome, feature_level::KNOWN_LEVEL};

    impl NodeVersions for LackingNodes {
        fn lacking(&self, _: u32) -> BoxFuture<'_, Result<LackingNodes, String>> {
            Box::pin(ready(Ok(self.clone())))
        }
    }

    /// Commits one operation and returns the resulting feature level.
    async fn write(store: &ConfigStore, op: Op) -> Result<u32, ProposeError> {
        let txn = store.txn("test", Vec::new(), vec![op]);
        let outcome = store.propose(txn, Duration::from_secs(60)).await?;
        assert!(matches!(outcome, Outcome::Applied(_)));
        Ok(read(store, read_level).expect("a level").level)
    }

    fn store(older: &[&str], silent: &[&str]) -> Arc<ConfigStore> {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let (older, silent) = (names(older), names(silent));
        ConfigStore::new(
            Arc::new(MemoryStore::new()),
            Arc::new(LackingNodes { older, silent }),
            None,
            Descriptors::default(),
        )
    }

    #[tokio::test]
    async fn the_level_is_high_from_the_first_mark_to_the_last() {
        let (store, [one, other]) = (store(&[], &[]), [1, 2].map(Uuid::from_u128));
        assert_eq!(
            write(&store, level_marks::put(KNOWN_LEVEL, "a", one)).await,
            Ok(KNOWN_LEVEL)
        );
        assert_eq!(
            write(&store, level_marks::put(KNOWN_LEVEL, "b", other)).await,
            Ok(KNOWN_LEVEL)
        );
        assert_eq!(
            write(&store, level_marks::delete(KNOWN_LEVEL, "a", one)).await,
            Ok(KNOWN_LEVEL)
        );
        assert_eq!(
            write(&store, level_marks::delete(KNOWN_LEVEL, "b", other)).await,
            Ok(BASE_LEVEL)
        );
    }

    #[tokio::test]
    async fn the_level_falls_again_when_the_chunks_of_a_dropped_upload_are_deleted() {
        let (store, key) = (store(&[], &[]), troop_store::StageId::new(0, 1).chunk_key(0));
        let (level, at_most) = (KNOWN_LEVEL, None);
        assert_eq!(
            write(&store, FeatureLevel { level, at_most }.put()).await,
            Ok(KNOWN_LEVEL)
        );
        assert_eq!(write(&store, Op::Delete { key }).await, Ok(BASE_LEVEL));
    }

    #[tokio::test]
    async fn nothing_is_marked_while_a_node_is_older_or_silent() {
        for (store, expected) in [
            (store(&["n2"], &[]), "needs feature level 10: upgrade n2 first"),
            (store(&[], &["n3"]), "they do not respond: n3"),
        ] {
            let refused = write(&store, level_marks::put(KNOWN_LEVEL, "a", Uuid::nil())).await;
            assert!(refused.unwrap_err().to_string().ends_with(expected));
            assert!(!read(&*store, |view| level_marks::any(view, KNOWN_LEVEL)).unwrap());
        }
    }
}
