//! The disks. Files are real, and a sync only notes how long its file is, or which names its directory has. A crash
//! copies the data directory. A power failure leaves a random part of what each file has gained since its last sync, and may
//! lose the names that were not synced. The rest of a write-ahead log is cut off, or reads as zeros.
//!
//! Every sync that a node makes is a durable step, whichever code makes it. A machine can be set to crash after one.

use super::{
    directories::{self, FileId, SyncedNames, id_of},
    machine::{MACHINES_MAX, Machine, Power, locked},
    trace,
};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    os::fd::RawFd,
    path::{Path, PathBuf},
    sync::Mutex,
    time::Duration,
};
use troop_raft_store::{SimulatedDisk, disk::copy_mark};

/// An idle node syncs this file to test its disk, which is no step of an operation.
const PROBE_FILE: &str = "PROBE";
/// The unit in which a disk writes, or fails to.
const SECTOR_BYTES: u64 = 512;

/// RocksDB's background threads sync before they delete a file, so they delete nothing new while this is locked.
static SYNCED: Mutex<Synced> = Mutex::new(Synced {
    bytes: BTreeMap::new(),
    names: SyncedNames::NEW,
});
static DISKS: Mutex<[State; MACHINES_MAX]> = Mutex::new([const { State::NEW }; MACHINES_MAX]);

struct Synced {
    bytes: BTreeMap<FileId, u64>,
    names: SyncedNames,
}

/// What a crash leaves of that which was not synced.
#[derive(Clone, Copy)]
struct Survival {
    /// The share of the end of each file.
    share: f64,
    keeps_names: bool,
    /// Whether a write-ahead log keeps its length, with zeros in the sectors that did not reach the disk.
    is_torn: bool,
}

impl Survival {
    const ALL: Survival = Survival {
        share: 1.0,
        keeps_names: true,
        is_torn: false,
    };

    fn of_power_failure() -> Survival {
        Survival {
            share: if rand::random_ratio(2, 3) {
                0.0
            } else {
                rand::random()
            },
            keeps_names: rand::random_ratio(1, 3),
            is_torn: rand::random(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kill,
    PowerFailure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Working,
    /// Each sync of the log takes this long.
    Slow(Duration),
    /// The free space is below the reserve.
    NearlyFull,
    /// Each sync fails for lack of space.
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The node can notice that its files are copies.
    AsFiles,
    AsDisk,
}

struct State {
    condition: Condition,
    /// The number of the data directory. A crash leaves a copy with the next number.
    generation: u32,
    steps: u32,
    crash_after: Option<(u32, Crash)>,
    crashed: Option<Crash>,
    has_failed: bool,
}

impl State {
    const NEW: State = State {
        condition: Condition::Working,
        generation: 0,
        steps: 0,
        crash_after: None,
        crashed: None,
        has_failed: false,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Disk(pub Machine);

impl Disk {
    /// The path is relative, so that messages which name it are the same in each run.
    pub fn data_dir(self) -> PathBuf {
        let generation = self.with(|disk| disk.generation);
        PathBuf::from(format!("{}/{generation}", self.0))
    }

    /// Whether the machine has created a cluster, or was admitted to one.
    pub fn has_identity(self) -> bool {
        self.data_dir().join("identity/node.json").exists()
    }

    pub fn set_condition(self, condition: Condition) {
        self.with(|disk| disk.condition = condition);
    }

    /// Whether the running process has seen a sync fail.
    pub fn has_failed(self) -> bool {
        self.with(|disk| disk.has_failed)
    }

    /// Returns the number of durable steps since the last call.
    pub fn take_steps(self) -> u32 {
        self.with(|disk| std::mem::take(&mut disk.steps))
    }

    /// Halts the machine after this many more durable steps. `None` cancels that.
    pub fn crash_after(self, point: Option<(u32, Crash)>) {
        self.with(|disk| disk.crash_after = point.map(|(steps, crash)| (disk.steps + steps, crash)));
    }

    /// Halts the machine. From now on its data directory is what this crash leaves.
    pub fn crash(self, crash: Crash) -> io::Result<()> {
        self.0.set_power(Power::Halted);
        let from = self.data_dir();
        self.with(|disk| {
            (disk.crashed, disk.has_failed) = (Some(crash), false);
            disk.generation += 1;
        });
        let survival = if crash == Crash::Kill {
            Survival::ALL
        } else {
            Survival::of_power_failure()
        };
        copy(&from, &self.data_dir(), survival, &mut locked(&SYNCED))?;
        self.keep_birth_time(&from)
    }

    /// Returns how the machine has crashed, once.
    pub fn take_crash(self) -> Option<Crash> {
        self.with(|disk| disk.crashed.take())
    }

    pub fn save_image(self, image: &Path) -> io::Result<()> {
        copy(&self.data_dir(), image, Survival::ALL, &mut locked(&SYNCED))
    }

    /// No process may run on the machine.
    pub fn restore_image(self, image: &Path, way: Restored) -> io::Result<()> {
        let before = self.data_dir();
        self.wipe();
        copy(image, &self.data_dir(), Survival::ALL, &mut locked(&SYNCED))?;
        match way {
            Restored::AsFiles => Ok(()),
            Restored::AsDisk => self.keep_birth_time(&before),
        }
    }

    /// No process may run on the machine.
    pub fn wipe(self) {
        self.with(|disk| disk.generation += 1);
    }

    /// A node tells by the time of birth of one file whether its directory is a copy. Only a link keeps that time.
    fn keep_birth_time(self, original_dir: &Path) -> io::Result<()> {
        let copied = self.data_dir().join(copy_mark::FILE_NAME);
        if !copied.exists() {
            return Ok(());
        }
        fs::remove_file(&copied)?;
        fs::hard_link(original_dir.join(copy_mark::FILE_NAME), copied)?;
        locked(&SYNCED).names.record(&self.data_dir())
    }

    fn with<T>(self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut locked(&DISKS)[self.0.0])
    }
}

impl SimulatedDisk for Disk {
    fn free_bytes(&self) -> u64 {
        match self.with(|disk| disk.condition) {
            Condition::Working | Condition::Slow(_) => 100 << 30,
            Condition::NearlyFull => 20 << 20,
            Condition::Full => 0,
        }
    }

    fn sync_time(&self) -> Duration {
        match self.with(|disk| disk.condition) {
            Condition::Slow(time) => time,
            _ => Duration::from_millis(rand::random_range(1..=8)),
        }
    }
}

/// Stands in for a sync. `by` is the machine whose turn it is, unless a background thread of RocksDB calls.
pub fn sync(file: RawFd, by: Option<Machine>) -> io::Result<()> {
    let disk = by.filter(|machine| machine.power() == Power::On).map(Disk);
    if let Some(disk) = disk.filter(|disk| disk.with(|disk| disk.condition == Condition::Full)) {
        disk.with(|disk| disk.has_failed = true);
        // After ENOSPC, RocksDB would recover on a thread of its own, at a real time that no seed determines.
        return Err(io::Error::from_raw_os_error(libc::EIO));
    }
    let link = PathBuf::from(format!("/proc/self/fd/{file}"));
    let metadata = fs::metadata(&link)?;
    if metadata.is_dir() {
        locked(&SYNCED).names.record(&link)?;
    } else {
        locked(&SYNCED).bytes.insert(id_of(&metadata), metadata.len());
    }
    let Some(disk) = disk.filter(|_| !fs::read_link(&link).is_ok_and(|path| path.ends_with(PROBE_FILE)))
    else {
        return Ok(());
    };
    let due = disk.with(|disk| {
        disk.steps += 1;
        disk.crash_after.filter(|(step, _)| *step == disk.steps)
    });
    let Some((_, crash)) = due else { return Ok(()) };
    trace::note(format_args!("{crash:?} after a sync"));
    disk.crash(crash)
}

/// Copies a directory with what survives of it. All of the copy counts as synced.
fn copy(from: &Path, to: &Path, survival: Survival, synced: &mut Synced) -> io::Result<()> {
    let mut source = match File::open(from) {
        // RocksDB has deleted a file that it no longer needs, or the node has not made its directory yet.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let metadata = source.metadata()?;
    if metadata.is_dir() {
        fs::create_dir_all(to)?;
        let names = if survival.keeps_names {
            directories::present(from)?
        } else {
            synced.names.of(from)?
        };
        for (name, path) in names {
            copy(&path, &to.join(name), survival, synced)?;
        }
        return synced.names.record(to);
    }
    let durable = synced
        .bytes
        .get(&id_of(&metadata))
        .map_or(0, |bytes| metadata.len().min(*bytes));
    let mut kept = durable + ((metadata.len() - durable) as f64 * survival.share) as u64;
    let mut length = kept;
    if survival.is_torn && to.extension().is_some_and(|extension| extension == "log") {
        length = metadata.len();
        kept = length.min((kept + 1).next_multiple_of(SECTOR_BYTES));
    }
    let mut target = File::create(to)?;
    io::copy(&mut (&mut source).take(kept), &mut target)?;
    target.set_len(length)?;
    target.set_permissions(metadata.permissions())?;
    synced.bytes.insert(id_of(&target.metadata()?), length);
    Ok(())
}
