//! What the clients were told about their changes, and what the nodes have shown of them. Each state that a node reaches is
//! compared with that.

use super::shop::{self, ROUTE, Shop};
use anyhow::{Context as _, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use troop_api_types::guards::GuardState;
use troop_store::{Key, ReadView, Revision, Space, Store, feature_level::read_level, read, store::scan_all};
use troop_writer::guards::StoredGuard;

/// The entities that the clients let expire or revoke. None of them is ever created twice.
const REVOCABLE: [&str; 2] = ["keyauth_credentials", "caller_blocks"];
/// The level that a route with `allow_ambiguous_paths` needs.
pub const RAISED_LEVEL: u32 = 10;
const ROWS_PER_READ: usize = 256;

#[derive(Default)]
pub struct Ledger {
    /// The Admin tokens, by the names of their roles. It is empty in a case that makes no such changes.
    pub tokens: BTreeMap<&'static str, String>,
    last_number: u16,
    /// The version of the document at each revision for which a client or a node has told it.
    versions: BTreeMap<Revision, u16>,
    /// The versions whose commit was refused, or was never asked for.
    unwritten_versions: BTreeSet<u16>,
    /// The revisions at which documents were acknowledged and that were not rolled back yet.
    pub documents: Vec<Revision>,
    seen: Seen,
}

/// What the latest state that any node has reached had, and what came before it.
#[derive(Default)]
struct Seen {
    revision: Revision,
    ended_guards: BTreeMap<Revision, (GuardState, Revision)>,
    undone: BTreeSet<String>,
    revocable: BTreeSet<Key>,
    revoked: BTreeSet<Key>,
}

impl Ledger {
    /// Returns a number that no change has had. It serves as a version, a port or a name.
    pub fn next_number(&mut self) -> u16 {
        self.last_number += 1;
        self.last_number + 1_000
    }

    pub fn set_may_be_written(&mut self, version: u16, may_be_written: bool) {
        match may_be_written {
            true => self.unwritten_versions.remove(&version),
            false => self.unwritten_versions.insert(version),
        };
    }

    pub fn record_version(&mut self, revision: Revision, version: u16) -> Result<()> {
        let known = *self.versions.entry(revision).or_insert(version);
        ensure!(
            known == version,
            "the document has both version {known} and {version} at revision {revision}"
        );
        ensure!(
            !self.unwritten_versions.contains(&version),
            "version {version} of the document was not committed"
        );
        Ok(())
    }

    /// A recovery may lose changes, and so bring back what they had ended.
    pub fn begin_epoch(&mut self) {
        (self.seen, self.versions, self.documents) = Default::default();
    }

    /// Checks the state that a node has now.
    pub fn check(&mut self, records: &dyn Store) -> Result<()> {
        if self.last_number == 0 {
            return Ok(());
        }
        read(records, |view| {
            self.record_version(view.revision(), shop::document_version(view)?)?;
            // All nodes have the same rows at a revision, so the rest is checked once for each.
            if view.revision() > self.seen.revision {
                check_level(view)?;
                self.seen.check_guards(view)?;
                self.seen.check_undos(view)?;
                self.seen.check_revocations(view)?;
                self.seen.revision = view.revision();
            }
            Ok(())
        })
    }
}

impl Seen {
    /// A guard ends once. A change that was undone is not in effect, and neither is a roll-out before its commit.
    fn check_guards(&mut self, view: &dyn ReadView) -> Result<()> {
        let port = Shop::read(view)?.map(|shop| shop.port.to_string());
        for guard in StoredGuard::pending(view)?
            .into_iter()
            .chain(StoredGuard::ended(view)?)
        {
            let (name, now) = (guard.revision, (guard.row.state, guard.modified));
            let before = self.ended_guards.get(&name).copied();
            ensure!(
                before.is_none_or(|before| before == now),
                "the guard of revision {name} has ended as {before:?}, and is {now:?}"
            );
            self.ended_guards
                .extend((!guard.is_pending()).then_some((name, now)));
            let is_excluded =
                now.0 == GuardState::Undone || (guard.is_pending() && guard.row.rollout.is_some());
            ensure!(
                !is_excluded || guard.row.comment != port,
                "the change of revision {name} is in effect, although its guard is {:?}",
                now.0
            );
        }
        Ok(())
    }

    fn check_undos(&mut self, view: &dyn ReadView) -> Result<()> {
        let (history, mut after) = (view.history(), self.revision);
        while let Some(revision) = history.revision_from(Revision::new(after.get() + 1))? {
            let comment = history
                .note(revision)?
                .and_then(|note| note.comment)
                .unwrap_or_default();
            if let Some((undo, _)) = comment
                .split_once(':')
                .filter(|_| comment.starts_with("undo revision"))
            {
                ensure!(
                    self.undone.insert(undo.to_owned()),
                    "there is a second \"{undo}\" at revision {revision}"
                );
            }
            after = revision;
        }
        Ok(())
    }

    fn check_revocations(&mut self, view: &dyn ReadView) -> Result<()> {
        let present = revocable(view)?;
        if let Some(key) = present.intersection(&self.revoked).next() {
            anyhow::bail!("{key:?} had expired or was revoked, and is back");
        }
        self.revoked.extend(self.revocable.difference(&present).cloned());
        self.revocable = present;
        Ok(())
    }
}

/// Returns the keys of the credentials and blocks that are stored, also of those that have expired.
pub fn revocable(view: &dyn ReadView) -> Result<BTreeSet<Key>> {
    let mut keys = BTreeSet::new();
    for entity in REVOCABLE {
        for row in scan_all(view, &Key::record(entity, &[]), ROWS_PER_READ) {
            keys.insert(row?.0);
        }
    }
    Ok(keys)
}

fn check_level(view: &dyn ReadView) -> Result<()> {
    let needs_level =
        shop::record(view, "routes", ROUTE)?.is_some_and(|route| route["allow_ambiguous_paths"] == true);
    let level = read_level(view)?.level;
    ensure!(
        !needs_level || level >= RAISED_LEVEL,
        "the route needs a higher feature level than {level}"
    );
    Ok(())
}

/// Checks that a node has the keys for all rows and for the whole history.
pub fn check_readable(records: &dyn Store) -> Result<()> {
    read(records, |view| {
        for space in [Space::Record, Space::Index, Space::System] {
            scan_all(view, &Key::space(space), ROWS_PER_READ)
                .try_for_each(|row| row.map(drop))
                .context("a row cannot be read")?;
        }
        let history = view.history();
        let events = history.from(history.floor()?, 0, usize::MAX);
        events.map(drop).context("the history cannot be read")
    })
}
