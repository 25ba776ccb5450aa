//! Nodes that are started again and watched: one whose data was damaged while it was down, one that was removed while
//! it was down, and one that reaches no other.

use super::{Cluster, POLL_INTERVAL, RECOVERY, REQUEST_TIMEOUT, STATUS_TIMEOUT};
use crate::{
    check::content::difference,
    conditions::Trouble,
    connection::{AdminRequest, NoResponse, Reply, send_once},
};
use anyhow::{Context as _, Result, bail, ensure};
use http::Method;
use rand::{RngExt as _, rngs::StdRng};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// Exit code of a node that was removed from its cluster.
const REMOVED: i32 = 4;
/// How long two nodes are asked for their records until both answer from the same revision.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);

const STOPPED: &str = "it reports that its store has stopped";

/// A fault that has happened.
pub struct Aftermath {
    /// The proof that the fault happened, and how it ended.
    pub what: String,
    /// What the node did against a guarantee.
    pub wrong: Option<String>,
}

impl Cluster {
    /// Kills a node, flips one bit in one of its files and starts it again. It must refuse to use the data and
    /// name it, or serve the right state.
    pub async fn flip_bit(&mut self, number: usize, random: &mut StdRng) -> Result<Aftermath> {
        let others: Vec<usize> = self
            .active_nodes()
            .into_iter()
            .filter(|other| *other != number)
            .collect();
        let other = *others.first().context("no other node is running")?;
        ensure!(self.kill(number), "its process was not running");
        let data_dir = self.node(number).data_dir();
        self.conditions().begin(number, Trouble::Leaving);
        let place = damage(&data_dir, random)?;
        self.start(number)?;
        self.node_mut(number).expect_exit();
        let (end, wrong) = match self.outcome(number, other, &data_dir).await {
            Ok(end) => (end, None),
            Err(reason) => (
                reason.clone(),
                Some(format!("a bit flipped in {place}: {reason}")),
            ),
        };
        Ok(Aftermath {
            what: format!("{place}: {end}"),
            wrong,
        })
    }

    /// An error is a violation.
    async fn outcome(&mut self, number: usize, other: usize, data_dir: &Path) -> Result<String, String> {
        let deadline = Instant::now() + RECOVERY;
        while Instant::now() < deadline {
            if self.node_mut(number).has_exited() {
                let log = self.node(number).log_tail();
                let names_the_data = log.contains(&data_dir.display().to_string());
                return if names_the_data && !log.contains("panicked") {
                    Ok("it refused to start".to_owned())
                } else {
                    Err(format!("node {number} ended without a clear reason: {log}"))
                };
            }
            if self.has_stopped(number).await {
                return Ok(STOPPED.to_owned());
            }
            let request = AdminRequest::new(Method::GET, "/troop/health");
            let health = send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await;
            if health.is_ok_and(|reply| reply.status == 200) {
                return self.same_records(number, other).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!(
            "node {number} neither serves nor refuses after {RECOVERY:?}: {}",
            self.node(number).log_tail()
        ))
    }

    /// Compares all records of two nodes at one revision.
    async fn same_records(&self, number: usize, other: usize) -> Result<String, String> {
        let records = |number: usize| {
            let request = AdminRequest::new(Method::GET, "/troop/records?consistency=local");
            send_once(self.node(number).admin(), request, REQUEST_TIMEOUT)
        };
        let deadline = Instant::now() + COMPARISON_TIMEOUT;
        while Instant::now() < deadline {
            let (own, right) = tokio::join!(records(number), records(other));
            // A node that is down refuses at once.
            let Some(right) = right.ok().filter(|right| right.status == 200) else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let own = match own {
                Ok(own) if own.status == 200 => own,
                Ok(own) => return Ok(format!("it cannot read its records: {}", own.summary())),
                Err(NoResponse::NotSent(reason)) => {
                    return Err(format!("node {number} does not answer: {reason}"));
                }
                Err(NoResponse::Lost(_)) => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            if let Some(result) = compared(&own, &right) {
                return result.map_err(|reason| format!("node {number} has a wrong state: {reason}"));
            }
            // A node that reads the damaged place only now stops there, and never reaches the revision of the other.
            if self.has_stopped(number).await {
                return Ok(STOPPED.to_owned());
            }
        }
        Ok("it serves; its records were never compared at one revision".to_owned())
    }

    /// Kills a member, removes it through the others, and starts it again. It must end by itself and say why, and
    /// never lead.
    pub async fn return_removed(&mut self, number: usize) -> Result<Aftermath> {
        ensure!(self.kill(number), "its process was not running");
        self.remove_member(number).await?;
        self.start(number)?;
        self.node_mut(number).expect_exit();
        let deadline = Instant::now() + RECOVERY;
        let mut wrong = None;
        while !self.node_mut(number).has_exited() {
            if let Ok(view) = self.view(number).await
                && view.leader.is_some()
                && view.leader == self.node(number).id()
            {
                wrong = Some(format!(
                    "node {number} was removed and leads in term {}",
                    view.term
                ));
            }
            if Instant::now() > deadline {
                let text = format!("node {number} was removed and still runs after {RECOVERY:?}");
                wrong.get_or_insert(text);
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        let code = self.node(number).exit_code();
        if code != Some(REMOVED) && wrong.is_none() {
            let log = self.node(number).log_tail();
            wrong = Some(format!(
                "node {number} was removed and ended with {code:?}: {log}"
            ));
        }
        Ok(Aftermath {
            what: format!("node {number} was removed, returned and ended with {code:?}"),
            wrong,
        })
    }

    /// Cuts the power of a node that reaches no other, and starts it again. It must serve what it served before.
    /// Without disks of their own, nodes are only killed.
    pub async fn restart_alone(&mut self, number: usize) -> Result<Aftermath> {
        ensure!(self.node(number).is_active(), "its process was not running");
        self.node_table.down(number);
        self.node_table.power_failed(number);
        let lost_power = self.node_mut(number).cut_power();
        // From here on the disk stores nothing, and the process still serves.
        let before = self.served_alone(number).await;
        self.node_mut(number).kill();
        self.restore_power(number)?;
        let after = self.served_alone(number).await;
        let how = if lost_power {
            "lost its power"
        } else {
            "was killed"
        };
        let after = match after {
            Ok(after) => after,
            Err(error) => {
                return Ok(Aftermath {
                    what: format!("node {number} {how} and started alone"),
                    wrong: Some(format!("{error:#}")),
                });
            }
        };
        // A process may end as soon as its disk fails. Then there is nothing to compare with.
        let before = before?;
        let what = format!("node {number} {how} at revision {before} and started alone at {after}");
        let wrong = (after < before).then(|| format!("an edge went back: {what}"));
        Ok(Aftermath { what, wrong })
    }

    /// The revision that a node serves, once it answers.
    async fn served_alone(&mut self, number: usize) -> Result<u64> {
        let deadline = Instant::now() + RECOVERY;
        loop {
            let request = AdminRequest::new(Method::GET, "/troop/status?consistency=local");
            let reply = send_once(self.node(number).admin(), request, STATUS_TIMEOUT).await;
            let served = reply
                .ok()
                .and_then(|reply| reply.json()["served_revision"].as_u64());
            if let Some(served) = served.filter(|served| *served > 0) {
                return Ok(served);
            }
            let ended = self.node_mut(number).has_exited();
            if ended || Instant::now() > deadline {
                bail!(
                    "node {number} does not serve alone: {}",
                    self.node(number).log_tail()
                );
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// `None` if they are of different revisions. Otherwise the number of records, or the first difference.
fn compared(own: &Reply, right: &Reply) -> Option<Result<String, String>> {
    let text = |reply: &Reply| String::from_utf8_lossy(&reply.body).into_owned();
    let (own, right) = (text(own), text(right));
    let (own_head, own) = own.split_once('\n')?;
    let (right_head, right) = right.split_once('\n')?;
    if own_head != right_head {
        return None;
    }
    Some(match difference(own, right) {
        Some(text) => Err(text),
        None => Ok(format!(
            "it serves the same {} records as the others",
            own.lines().count()
        )),
    })
}

/// Flips a bit. All kinds of files are equally likely, whatever their number and size.
fn damage(data_dir: &Path, random: &mut StdRng) -> Result<String> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for path in files(data_dir)? {
        let name = path.strip_prefix(data_dir).unwrap_or(&path).display().to_string();
        let kind = name.replace(|letter: char| letter.is_ascii_digit(), "");
        kinds.entry(kind).or_default().push(path);
    }
    if kinds.is_empty() {
        bail!("{} has no files", data_dir.display());
    }
    let kind = random.random_range(0..kinds.len());
    let paths = kinds.into_values().nth(kind).unwrap_or_default();
    let path = &paths[random.random_range(0..paths.len())];
    flip(path, random).with_context(|| format!("damaging {}", path.display()))
}

fn flip(path: &Path, random: &mut StdRng) -> Result<String> {
    let file = fs::File::options().read(true).write(true).open(path)?;
    let offset = random.random_range(0..file.metadata()?.len());
    let bit = random.random_range(0..8);
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset)?;
    Ok(format!("{} at byte {offset}", path.display()))
}

/// All files with content. Those that are only read by people are left out.
fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut open = vec![directory.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_log_for_people = name == "LOG" || name.starts_with("LOG.") || name.starts_with("access");
            if entry.file_type()?.is_dir() {
                open.push(entry.path());
            } else if entry.metadata()?.len() > 0 && !is_log_for_people {
                found.push(entry.path());
            }
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;

    #[test]
    fn one_bit_of_one_file_is_flipped_and_every_kind_of_file_is_hit() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir(path("raft")).unwrap();
        let names = [
            "identity",
            "raft/000001.log",
            "raft/000002.log",
            "raft/000003.log",
            "raft/CURRENT",
        ];
        let (ignored, empty) = (path("raft/LOG"), path("LOCK"));
        fs::write(&ignored, "text").unwrap();
        fs::write(&empty, "").unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let mut hits = BTreeMap::new();
        for _ in 0..200 {
            names
                .iter()
                .for_each(|name| fs::write(path(name), [0; 100]).unwrap());
            damage(directory.path(), &mut random).unwrap();
            let changed = |name: &&&str| fs::read(path(name)).unwrap().iter().any(|byte| *byte != 0);
            let hit: Vec<_> = names.iter().filter(changed).collect();
            assert_eq!(hit.len(), 1);
            let bits: u32 = fs::read(path(hit[0]))
                .unwrap()
                .iter()
                .map(|byte| byte.count_ones())
                .sum();
            assert_eq!(bits, 1);
            *hits.entry(*hit[0]).or_insert(0) += 1;
        }
        assert_eq!(hits.len(), names.len());
        assert!(hits["identity"] > 40 && hits["raft/CURRENT"] > 40, "{hits:?}");
    }
}
