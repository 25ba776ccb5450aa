//! Bugs that show only in a short window or after a long story, which the simulation reaches and the fault runs do not.

use super::bug::{Bug, Edit};

const fn bug(name: &'static str, about: &'static str, edits: &'static [Edit]) -> Bug {
    Bug {
        name,
        about,
        faults: &[],
        frequent_snapshots: false,
        lasting: false,
        edits,
    }
}

pub const BUGS: [Bug; 10] = [
    bug(
        "removal-before-promotion",
        "a replacement begins with the old voter's tombstone, and the next leader only removes that voter",
        &[
            Edit {
                file: "node/cluster/members/src/membership/voter_steps.rs",
                good: "        let stored = self.store_intent(intent).await?;\n        \
                       self.change_membership(&intent.change).await?;\n",
                bad: "        let leaving = intent.change.demote.iter().filter(|_| intent.change.remove);\n        \
                      let tombstones = leaving.map(|id| Tombstone::new(now_ms(), None).put(*id));\n        \
                      self.write_step(Vec::new(), tombstones.collect()).await?;\n        \
                      self.change_membership(&intent.change).await?;\n        \
                      let stored = self.store_intent(intent).await?;\n",
            },
            Edit {
                file: "node/cluster/members/src/maintenance.rs",
                good: "            if voter {\n",
                bad: "            if voter && id == self.cluster.node_id() {\n",
            },
        ],
    ),
    bug(
        "recovery-bans-only-known-ids",
        "a recovered node refuses only the members that it has heard of",
        &[
            Edit {
                file: "raft-store/src/epoch.rs",
                good: "    if is_after_recovery(local_term, caller_term) {\n",
                bad: "    if is_after_recovery(local_term, caller_term) && local_term == 0 {\n",
            },
            Edit {
                file: "node/cluster/members/src/records/epoch.rs",
                good: "    if store.address_of(id).is_some() {\n",
                bad: "    if id > 0 {\n",
            },
        ],
    ),
    bug(
        "commit-index-not-synced",
        "a member answers a write before it knows on disk that the write is committed",
        &[Edit {
            file: "raft-store/src/store/forward.rs",
            good: "    if store.is_edge() || is_only_voter ||",
            bad: "    if store.node_id() > 0 || is_only_voter ||",
        }],
    ),
    bug(
        "copied-voter-votes",
        "a voter that was restored from a copy of its files votes on what it has forgotten",
        &[Edit {
            file: "raft-store/src/store/elections.rs",
            good: " || !self.demand.borrow().is_met_by(last)",
            bad: " || (last.is_none() && !self.demand.borrow().is_met_by(last))",
        }],
    ),
    bug(
        "document-applied-in-parts",
        "a part of a document is written as a change of its own instead of being staged",
        &[Edit {
            file: "node/config/writer/src/plan/staging.rs",
            good: "        let stage = self.stage.chunks();\n",
            bad: "        let early = Vec::from_iter(self.ops.drain(..self.ops.len().min(1)));\n        \
                  self.propose(self.txn(Vec::new(), early), CHUNK_TIMEOUT).await?;\n        \
                  let stage = self.stage.chunks();\n",
        }],
    ),
    bug(
        "guard-ends-before-its-undo",
        "a guard is ended by one entry, and its change is undone by the next",
        &[Edit {
            file: "node/control/admin/src/guards/ending.rs",
            good: "    read(&*api.whole_store, |view| {\n        \
                   let (pending, ops) = guard.end(view, GuardState::Undone, one_line(&reason))?;\n        \
                   plan.require([pending]);\n        plan.add(view, ops)\n    })?;\n",
            bad: "    keep(api, guard, (GuardState::Undone, &reason), ACTOR).await?;\n    plan.require([]);\n",
        }],
    ),
    bug(
        "rotation-skips-indexes",
        "a new data key is not applied to the rows of indexes, and the former key is deleted",
        &[Edit {
            file: "node/cluster/encryption/src/conversion.rs",
            good: "        Key::space(Space::Index),\n",
            bad: "        Key::space(Space::Record),\n",
        }],
    ),
    bug(
        "directory-not-synced",
        "a small file, such as the identity of a node, gets its name without a sync of its directory",
        &[Edit {
            file: "node/cluster/members/src/credentials/durable.rs",
            good: "    fs::rename(&temporary, path)?;\n    sync_directory_of(path)\n",
            bad: "    fs::rename(&temporary, path)\n",
        }],
    ),
    bug(
        "snapshot-begins-anew",
        "the receiver of a snapshot does not tell the next sender what it has",
        &[Edit {
            file: "raft-store/src/network/transfer/outgoing_snapshot.rs",
            good: "progress.content == header.content",
            bad: "progress.content.is_empty() && header.content.is_empty()",
        }],
    ),
    bug(
        "folded-share-counted-twice",
        "a row of the ledger takes a share again that it has already folded",
        &[Edit {
            file: "node/cluster/ledger/src/row.rs",
            good: "Err(at) if share.writer.day >= self.folded_before =>",
            bad: "Err(at) =>",
        }],
    ),
];
