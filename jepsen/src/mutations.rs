//! Bugs for testing the test suite: each replaces a few lines in a copy of the source, from which the program
//! is built. The program itself has no switch for them. A test fails when a bug no longer matches the source.

mod bug;
pub mod simulated;

pub use bug::{Bug, Edit};

use anyhow::{Context as _, Result, bail, ensure};
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Log entries between two snapshots, and kept behind one, for bugs that need frequent snapshots.
pub const FREQUENT_SNAPSHOTS: (u64, u64) = (5, 100);

pub const BUGS: [Bug; 19] = [
    Bug {
        name: "acknowledge-before-sync",
        about: "entries count as durable before they are synced",
        faults: &["power-majority", "power-all"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/log.rs",
            good: "        self.flusher.call_back(callback)\n",
            bad: "        callback.io_completed(Ok(()));\n        Ok(())\n",
        }],
    },
    Bug {
        name: "read-without-quorum",
        about: "a leader answers reads without asking whether it still leads",
        faults: &["pause-leader", "leader-alone"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/store/leader.rs",
            good: "        match raft.get_read_log_id(LinearizerOption::new(None, true)).await {\n",
            bad: "        let status = self.status();\n        if status.leader == Some(self.node_id()) {\n            \
                  return Ok(status.applied_index);\n        }\n        \
                  match raft.get_read_log_id(LinearizerOption::new(None, true)).await {\n",
        }],
    },
    Bug {
        name: "dropped-apply",
        about: "one node sometimes skips a log entry",
        faults: &["none"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/state_machine.rs",
            good: "            let response = apply_one(&mut batch, &entry.log_id, &entry.payload, txn.as_ref())?;\n",
            bad: "            let drops = entry.log_id.index % 101 == 0 && std::env::args().any(|word| word == \"node-2\");\n            \
                  let response = if drops { ApplyResponse(None) } else { apply_one(&mut batch, &entry.log_id, &entry.payload, txn.as_ref())? };\n",
        }],
    },
    Bug {
        name: "applied-twice",
        about: "after a kill the last entries are applied again, and repeated requests are not recognized",
        faults: &["kill-one", "kill-all"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[
            Edit {
                file: "raft-store/src/state_machine.rs",
                good: "        write_meta(&mut batch, APPLIED, &StoredLogId::from(last))?;\n",
                bad: "        if last.index % 16 == 0 {\n            \
                      write_meta(&mut batch, APPLIED, &StoredLogId::from(last))?;\n        }\n",
            },
            Edit {
                file: "raft-store/txn/src/state_machine.rs",
                good: "    if let Some(recorded) = recorded_outcome(batch, txn)? {\n        return Ok(recorded);\n    }\n",
                bad: "",
            },
            Edit {
                file: "raft-store/txn/src/state_machine.rs",
                good: "    debug_assert!(\n        index > before.revision.get(),\n        \
                       \"entries are applied in order, each once\"\n    );\n",
                bad: "",
            },
        ],
    },
    Bug {
        name: "duplicate-write-applied",
        about: "a request retried after the loss of a leader is applied again",
        faults: &["kill-leader", "pause-leader", "leader-alone", "loss"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/txn/src/state_machine.rs",
            good: "    if let Some(recorded) = recorded_outcome(batch, txn)? {\n        return Ok(recorded);\n    }\n",
            bad: "",
        }],
    },
    Bug {
        name: "unique-check-not-atomic",
        about: "unique names are not checked when a write is applied",
        faults: &["none"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "node/config/catalog/src/unique.rs",
            good: "                None => prepared.guards.push(Guard::Absent(key.clone())),\n",
            bad: "                None => {}\n",
        }],
    },
    Bug {
        name: "event-lost-on-install",
        about: "a node that receives a snapshot lacks an event",
        faults: &["kill-one", "replace"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/stream.rs",
            good: "        self.state.load(table, pairs)\n",
            bad: "        let lost = usize::from(table == Table::Events);\n        \
                  self.state.load(table, pairs.into_iter().skip(lost).collect())\n",
        }],
    },
    Bug {
        name: "summary-lost-on-install",
        about: "a node that receives a snapshot does not know its revision",
        faults: &["kill-one", "replace"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/stream.rs",
            good: "        self.state.load(table, pairs)\n",
            bad: "        let kept = pairs.into_iter().filter(|(key, _)| key[..] != *b\"machine\");\n        \
                  self.state.load(table, kept.collect())\n",
        }],
    },
    Bug {
        name: "outcomes-lost-on-snapshot",
        about: "a node that takes a snapshot forgets the outcomes of requests",
        faults: &["kill-leader", "pause-leader", "leader-alone", "loss"],
        frequent_snapshots: true,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/state.rs",
            good: "        let frozen = SnapshotDir::temporary(path);\n",
            bad: "        let frozen = SnapshotDir::temporary(path);\n        \
                  let _ = now.db.delete_range_cf(now.family(Table::Sessions), [0_u8], [u8::MAX]);\n",
        }],
    },
    Bug {
        name: "failed-sync-ignored",
        about: "a failed sync counts as successful",
        faults: &["fsync-fails", "fsync-fails-leader"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/synced.rs",
            good: "            .map_err(|e| io::Error::other(format!(\"syncing the log: {e}\")))?;\n",
            bad: "            .ok();\n",
        }],
    },
    Bug {
        name: "rollback-loses-write",
        about: "a rollback also undoes what was written after its client looked",
        faults: &["none"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "node/control/admin/src/history/rollback.rs",
            good: "            if later.is_none() && planned.contains(&(schema.as_str(), id)) {\n",
            bad: "            if later.is_none() && planned.contains(&(schema.as_str(), id)) && id.is_nil() {\n",
        }],
    },
    Bug {
        name: "backup-lacks-record",
        about: "some records are missing in backups",
        faults: &["none"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/backup.rs",
            good: "                pairs.retain(|(key, _)| (self.includes_row)(&Key::from_bytes(key.clone())));\n",
            bad: "                let mut count = 0;\n                \
                  pairs.retain(|(key, _)| {\n                    count += 1;\n                    \
                  count % 10 != 0 && (self.includes_row)(&Key::from_bytes(key.clone()))\n                });\n",
        }],
    },
    Bug {
        name: "removed-node-accepted",
        about: "members still talk to a node that was removed",
        faults: &["removed-returns"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "node/cluster/members/src/transport/require_member.rs",
            good: "            Ok(None) => Ok(AuthenticatedPeer {\n",
            bad: "            Ok(_) => Ok(AuthenticatedPeer {\n",
        }],
    },
    Bug {
        name: "edge-goes-back",
        about: "an edge serves changes that are not on its disk",
        faults: &["edge-alone"],
        frequent_snapshots: false,
        lasting: false,
        edits: &[Edit {
            file: "raft-store/src/disk/log.rs",
            good: "        self.flusher.call_back(callback)\n",
            bad: "        callback.io_completed(Ok(()));\n        Ok(())\n",
        }],
    },
    Bug {
        name: "full-leader-stays",
        about: "a leader whose disk is nearly full does not hand over",
        faults: &["disk-low"],
        frequent_snapshots: false,
        lasting: true,
        edits: &[Edit {
            file: "node/cluster/members/src/maintenance.rs",
            good: "            Leadership(&self.cluster).transfer_if_disk_is_full().await;\n",
            bad: "",
        }],
    },
    Bug {
        name: "writable-without-quorum",
        about: "a node without a quorum says that it is writable",
        faults: &["lost-majority"],
        frequent_snapshots: false,
        lasting: true,
        edits: &[Edit {
            file: "node/cluster/health/src/tolerance.rs",
            good: "        return Some(no_quorum(seen).failing(&[Writable]));\n",
            bad: "        return Some(no_quorum(seen));\n",
        }],
    },
    Bug {
        name: "ready-for-ever",
        about: "a configuration that was confirmed once never gets stale",
        faults: &["leader-alone"],
        frequent_snapshots: false,
        lasting: true,
        edits: &[Edit {
            file: "node/cluster/members/src/state/own_report.rs",
            good: "self.0.freshness.confirmed_at().map(|at| at.elapsed())",
            bad: "self.0.freshness.confirmed_at().map(|_| Duration::ZERO)",
        }],
    },
    Bug {
        name: "complete-at-once",
        about: "a wait for all nodes is complete whatever they serve",
        faults: &["write-hangs"],
        frequent_snapshots: false,
        lasting: true,
        edits: &[Edit {
            file: "node/cluster/members/src/membership/members.rs",
            good: "        let edges = async {\n",
            bad: "        let revision = revision.min(Revision::ZERO);\n        let edges = async {\n",
        }],
    },
    Bug {
        name: "hanging-disk-unnamed",
        about: "the verdict does not name a disk that hangs",
        faults: &["fsync-hangs-leader"],
        frequent_snapshots: false,
        lasting: true,
        edits: &[Edit {
            file: "node/cluster/health/src/self_report.rs",
            good: "    if let Some(age) = state.disk_hangs_for {\n",
            bad: "    if let Some(age) = state.disk_hangs_for.filter(|_| false) {\n",
        }],
    },
];

/// Bugs that only the endurance test finds.
pub const LEAKS: [Bug; 1] = [Bug {
    name: "leak-per-request",
    about: "each request leaks 100 bytes",
    faults: &["none"],
    frequent_snapshots: false,
    lasting: false,
    edits: &[Edit {
        file: "node/proxy/gateway/src/proxy.rs",
        good: "    client.request_started();\n",
        bad: "    client.request_started();\n    std::hint::black_box(Box::leak(Box::new([1_u8; 100])));\n",
    }],
}];

fn all() -> impl Iterator<Item = &'static Bug> {
    BUGS.iter().chain(&LEAKS).chain(&simulated::BUGS)
}

pub fn by_name(name: &str) -> Option<&'static Bug> {
    all().find(|bug| bug.name == name)
}

/// Builds the program with the bug and returns its path. The build has its own target directory, so it never
/// replaces the correct program.
pub fn build(bug: &Bug, program: &str) -> Result<PathBuf> {
    let root = root();
    ensure!(
        root.join("Cargo.toml").is_file(),
        "there is no source tree at {}",
        root.display()
    );
    let exe = env::current_exe().context("this program's own path")?;
    let target = exe
        .ancestors()
        .nth(2)
        .context("cargo puts programs two directories deep")?
        .join("planted");
    let tree = target.join("tree");
    copy_tree(&root, &tree)?;
    plant(bug, &tree)?;
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "--locked", "-p", "troop", "--examples"])
        .args(["-p", program, "--bin", program])
        .current_dir(&tree)
        .env("CARGO_TARGET_DIR", &target);
    // It contains the location of RocksDB's archive, and git does not list it.
    let config = root.join(".cargo/config.toml");
    if config.is_file() {
        cargo.arg("--config").arg(config);
    }
    let built = cargo.status().context("running cargo")?;
    ensure!(
        built.success(),
        "the program with the bug {} does not build",
        bug.name
    );
    Ok(target.join("debug").join(program))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Copies the files of the working tree that git does not ignore. Unchanged ones keep their modification time, so
/// little is rebuilt.
fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    let listed = Command::new("git")
        .arg("-C")
        .arg(from)
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .output()
        .context("running git")?;
    ensure!(
        listed.status.success(),
        "git does not know the tree {}",
        from.display()
    );
    let listed = String::from_utf8(listed.stdout).context("names of files")?;
    for name in listed.split('\0').filter(|name| !name.is_empty()) {
        let (source, copy) = (from.join(name), to.join(name));
        // Deleted, but still in the index.
        let Ok(bytes) = fs::read(&source) else { continue };
        if fs::read(&copy).is_ok_and(|present| present == bytes) {
            continue;
        }
        let directory = copy.parent().context("a file lies in a directory")?;
        fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        fs::write(&copy, bytes).with_context(|| format!("writing {}", copy.display()))?;
    }
    Ok(())
}

fn plant(bug: &Bug, tree: &Path) -> Result<()> {
    for edit in bug.edits {
        let path = tree.join(edit.file);
        let text = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        fs::write(&path, exchanged(bug, edit, &text)?)
            .with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

fn exchanged(bug: &Bug, edit: &Edit, text: &str) -> Result<String> {
    match text.matches(edit.good).count() {
        1 => Ok(text.replace(edit.good, edit.bad)),
        count => bail!(
            "the bug {} no longer matches the source: its text occurs {count} times in {}",
            bug.name,
            edit.file
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Kind;

    #[test]
    fn every_bug_matches_the_source() {
        for bug in all() {
            for edit in bug.edits {
                let text = fs::read_to_string(root().join(edit.file)).unwrap();
                exchanged(bug, edit, &text).unwrap();
            }
        }
    }

    #[test]
    fn every_bug_names_existing_faults() {
        for fault in BUGS.iter().flat_map(|bug| bug.faults) {
            assert!(*fault == "none" || Kind::from_name(fault).is_some(), "{fault}");
        }
    }
}
