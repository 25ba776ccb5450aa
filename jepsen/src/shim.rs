//! Failing, slow and hanging disks and wrong clocks for a single node, without touching the machine's disk or clock.
//!
//! A small C library (`shim/shim.c`) is loaded into each node before the C library. It passes calls on unless
//! memory that it shares with this process says otherwise. It is C because our crates forbid `unsafe`, and is
//! compiled when a run starts. Without a compiler these faults are left out. After a failed sync the unsynced
//! data is lost, as with a real disk.

use anyhow::{Context as _, Result, ensure};
use rand::RngExt as _;
use std::{
    fs::{self, File},
    io,
    ops::RangeInclusive,
    os::unix::fs::FileExt as _,
    path::{self, Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

const SOURCE: &str = include_str!("shim/shim.c");
/// Number of counters in the shared memory, eight bytes each.
const NUMBERS: usize = 10;
/// In seconds: from a leap second or a manual correction to a wrong time zone.
pub const JUMP_SECONDS: RangeInclusive<i64> = 1..=3_600;

/// Positions in the shared memory. The library counts what it did, which proves that a fault happened.
#[derive(Clone, Copy, Debug)]
enum MemoryIndex {
    Syncs = 0,
    Writes = 1,
    Ahead = 2,
    Refused = 3,
    Shifted = 4,
    Loaded = 5,
    Slower = 6,
    Slowed = 7,
    Hanging = 8,
    Hung = 9,
}

/// The call that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailingCall {
    /// A sync, with `EIO`.
    Sync,
    /// A write, with `ENOSPC`.
    Write,
}

/// The calls that do not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HangingCalls {
    None = 0,
    Syncs = 1,
    SyncsAndWrites = 2,
}

#[derive(Clone, Debug)]
pub struct Shim {
    library: PathBuf,
}

impl Shim {
    /// Checks for a C compiler.
    pub fn is_possible() -> Result<(), String> {
        let mut compiler = Command::new("cc");
        compiler
            .arg("--version")
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        match compiler.status() {
            Ok(status) if status.success() => Ok(()),
            _ => Err("I/O and clock faults need the program `cc`".into()),
        }
    }

    pub fn build(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory).with_context(|| format!("making {}", directory.display()))?;
        let (source, library) = (directory.join("shim.c"), directory.join("shim.so"));
        fs::write(&source, SOURCE).with_context(|| format!("writing {}", source.display()))?;
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O2", "-o"]);
        compiler.arg(&library).arg(&source).arg("-ldl");
        let output = compiler.output().context("running `cc`")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "compiling {}: {errors}",
            source.display()
        );
        let library = library.canonicalize().context("the path of the library")?;
        Ok(Shim { library })
    }

    /// Creates the shared memory of one node, without any fault.
    pub fn shared_memory(&self, path: &Path) -> Result<SharedMemory> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path);
        let file = file.with_context(|| format!("making {}", path.display()))?;
        file.set_len((NUMBERS * size_of::<i64>()) as u64)
            .context("the size of the shared memory")?;
        Ok(SharedMemory {
            file,
            path: path.to_owned(),
            library: self.library.clone(),
        })
    }
}

/// The memory that is shared with one node.
#[derive(Debug)]
pub struct SharedMemory {
    file: File,
    path: PathBuf,
    library: PathBuf,
}

impl SharedMemory {
    /// Loads the library into a node with this data directory.
    pub fn preload(&self, command: &mut Command, data_dir: &Path) {
        command
            .env("LD_PRELOAD", &self.library)
            .env("JEPSEN_SHIM_PAGE", &self.path)
            // The kernel reports open files with absolute paths.
            .env(
                "JEPSEN_SHIM_ROOT",
                path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()),
            );
    }

    /// Makes the next call of this kind fail.
    pub fn refuse_one(&self, what: FailingCall) -> io::Result<()> {
        self.set(index_of(what), 1)
    }

    pub fn refuse_none(&self) -> io::Result<()> {
        self.set(MemoryIndex::Syncs, 0)?;
        self.set(MemoryIndex::Writes, 0)
    }

    /// Number of calls that failed so far.
    pub fn refused(&self) -> i64 {
        self.get(MemoryIndex::Refused)
    }

    /// Makes each sync take this much longer; zero ends it.
    pub fn slow_syncs(&self, longer: Duration) -> io::Result<()> {
        let nanos = i64::try_from(longer.as_nanos()).unwrap_or(i64::MAX);
        self.set(MemoryIndex::Slower, nanos)
    }

    /// Number of syncs that took longer so far.
    pub fn slowed(&self) -> i64 {
        self.get(MemoryIndex::Slowed)
    }

    /// Blocks these calls, and lets all others continue.
    pub fn hang(&self, calls: HangingCalls) -> io::Result<()> {
        self.set(MemoryIndex::Hanging, calls as i64)
    }

    /// Number of calls that were blocked so far.
    pub fn hung(&self) -> i64 {
        self.get(MemoryIndex::Hung)
    }

    /// Shifts the node's wall clock by this many seconds.
    pub fn shift_clock(&self, seconds: i64) -> io::Result<()> {
        self.set(
            MemoryIndex::Ahead,
            seconds * Duration::from_secs(1).as_nanos() as i64,
        )
    }

    /// Number of shifted clock readings so far.
    pub fn shifted(&self) -> i64 {
        self.get(MemoryIndex::Shifted)
    }

    /// Whether any process has loaded the library. Programs without a C library do not.
    pub fn is_loaded(&self) -> bool {
        self.get(MemoryIndex::Loaded) > 0
    }

    fn set(&self, index: MemoryIndex, value: i64) -> io::Result<()> {
        self.file.write_all_at(&value.to_ne_bytes(), at(index))
    }

    fn get(&self, index: MemoryIndex) -> i64 {
        let mut bytes = [0; size_of::<i64>()];
        // 0 means that there is no proof, and then the fault did not happen.
        self.file
            .read_exact_at(&mut bytes, at(index))
            .map_or(0, |()| i64::from_ne_bytes(bytes))
    }
}

fn at(index: MemoryIndex) -> u64 {
    (index as usize * size_of::<i64>()) as u64
}

fn index_of(what: FailingCall) -> MemoryIndex {
    match what {
        FailingCall::Sync => MemoryIndex::Syncs,
        FailingCall::Write => MemoryIndex::Writes,
    }
}

/// The length of a clock jump. All orders of magnitude and both directions are equally likely.
pub fn jump(random: &mut impl rand::Rng, seconds: RangeInclusive<i64>) -> i64 {
    let (least, most) = ((*seconds.start() as f64).ln(), (*seconds.end() as f64).ln());
    let seconds = random.random_range(least..=most).exp().round() as i64;
    if random.random_bool(0.5) {
        seconds
    } else {
        -seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{SeedableRng as _, rngs::StdRng};
    use std::time::Instant;

    #[test]
    fn jumps_go_both_ways_and_stay_within_an_hour() {
        let mut random = StdRng::seed_from_u64(1);
        let jumps: Vec<i64> = (0..1_000).map(|_| jump(&mut random, JUMP_SECONDS)).collect();
        assert!(jumps.iter().all(|jump| JUMP_SECONDS.contains(&jump.abs())));
        let counted = |wanted: fn(i64) -> bool| jumps.iter().filter(|jump| wanted(**jump)).count();
        assert!(counted(|jump| jump > 0) > 400 && counted(|jump| jump < 0) > 400);
        assert!(counted(|jump| jump.abs() < 60) > 300 && counted(|jump| jump.abs() > 60) > 300);
    }

    #[test]
    fn a_hanging_call_returns_only_when_it_is_released() {
        if Shim::is_possible().is_err() {
            // Runs on such a machine leave these faults out, too.
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::build(dir.path()).unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        let log = dir.path().join("raft/000001.log");
        for (calls, written) in [(HangingCalls::Syncs, 512), (HangingCalls::SyncsAndWrites, 0)] {
            let shared_memory = shim.shared_memory(&dir.path().join("page")).unwrap();
            shared_memory.hang(calls).unwrap();
            let mut command = Command::new("dd");
            shared_memory.preload(&mut command, dir.path());
            command.args(["if=/dev/zero", "count=1", "conv=fsync", "status=none"]);
            let mut copy = command.arg(format!("of={}", log.display())).spawn().unwrap();
            while shared_memory.hung() == 0 {
                assert_eq!(copy.try_wait().unwrap(), None, "{calls:?} did not hang");
                std::thread::sleep(Duration::from_millis(5));
            }
            assert_eq!(fs::metadata(&log).unwrap().len(), written);
            assert_eq!(copy.try_wait().unwrap(), None);
            shared_memory.hang(HangingCalls::None).unwrap();
            assert!(copy.wait().unwrap().success());
        }
    }

    /// Uses `dd` to write a log file and `date` to read the clock.
    #[test]
    fn the_library_injects_and_counts_the_requested_faults() {
        if Shim::is_possible().is_err() {
            // Runs on such a machine leave these faults out, too.
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let shared_memory = Shim::build(dir.path())
            .unwrap()
            .shared_memory(&dir.path().join("page"))
            .unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        let run = |program: &str, argument: String| {
            let mut command = Command::new(program);
            shared_memory.preload(&mut command, dir.path());
            command.arg(argument).output().unwrap()
        };
        let log = format!("of={}", dir.path().join("raft/000001.log").display());
        let copy = || {
            let mut command = Command::new("dd");
            shared_memory.preload(&mut command, dir.path());
            let arguments = ["if=/dev/zero", "count=1", "conv=fsync", &log];
            command.args(arguments).output().unwrap().status.success()
        };
        assert!(copy() && shared_memory.is_loaded() && shared_memory.refused() == 0);
        shared_memory.refuse_one(FailingCall::Sync).unwrap();
        assert!(!copy() && shared_memory.refused() == 1);
        assert!(copy(), "it is refused once");
        shared_memory.refuse_one(FailingCall::Write).unwrap();
        assert!(!copy() && shared_memory.refused() == 2);
        shared_memory.refuse_one(FailingCall::Write).unwrap();
        shared_memory.refuse_none().unwrap();
        assert!(copy());
        let (longer, started) = (Duration::from_millis(300), Instant::now());
        shared_memory.slow_syncs(longer).unwrap();
        assert!(copy() && started.elapsed() >= longer && shared_memory.slowed() == 1);
        shared_memory.slow_syncs(Duration::ZERO).unwrap();
        assert!(copy() && shared_memory.slowed() == 1);

        let clock = || -> i64 {
            let output = run("date", "+%s".into()).stdout;
            String::from_utf8(output).unwrap().trim().parse().unwrap()
        };
        let before = clock();
        assert_eq!(shared_memory.shifted(), 0);
        shared_memory.shift_clock(-3_000).unwrap();
        assert!((clock() - before + 3_000).abs() < 100 && shared_memory.shifted() > 0);
    }
}
