//! A measured process: starts it with a log file, reads its CPU time and memory, and ends it.
//!
//! CPU time is summed per thread in nanoseconds from the kernel's `schedstat`. `times` only has a resolution
//! of 10 ms.

use crate::machine;
use anyhow::{Context, Result, bail, ensure};
use nix::time::ClockId;
use rustix::{
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid},
    thread::{CpuSet, sched_setaffinity},
};
use std::{
    collections::BTreeSet,
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::Write,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// How long a process may take to exit. Under valgrind everything takes fifty times as long.
const END_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Log lines to show when a process ends unexpectedly.
const LOG_TAIL_MAX_LINES: usize = 15;
/// The kernel chooses among some thousand ports, of which a run takes some hundred.
const PORT_ATTEMPTS_MAX: usize = 100;

/// The cores on which a process may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The core that is reserved for measured proxies.
    ProxyCore,
    Anywhere,
}

/// A running process. It is ended on drop.
#[derive(Debug)]
pub struct Program {
    name: String,
    /// Program and arguments.
    words: Vec<OsString>,
    child: Child,
    log: PathBuf,
}

impl Program {
    /// Starts `command`. Its output goes to a file in `dir` that is named after `name`.
    pub fn start(name: &str, command: &[OsString], dir: &Path, placement: Placement) -> Result<Self> {
        let log = dir.join(format!("{name}.log"));
        File::create(&log).with_context(|| format!("creating {}", log.display()))?;
        let mut words = placement_prefix(placement);
        words.extend_from_slice(command);
        Ok(Program {
            name: name.to_owned(),
            child: spawn(name, &words, &log)?,
            words,
            log,
        })
    }

    /// Ends the process at once, as a crash would.
    pub fn crash(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Starts a process that has ended, with the same command.
    pub fn start_again(&mut self) -> Result<()> {
        self.child = spawn(&self.name, &self.words, &self.log)?;
        Ok(())
    }

    /// Waits until the process has ended with success, and returns its CPU time.
    pub fn finish(mut self) -> Result<Duration> {
        // Its clock can be read until its status is collected.
        let ended = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.child)), ended)?;
        let time = self.cpu_clock()?;
        let status = self.child.wait()?;
        ensure!(
            status.success(),
            "{} ended with {status}:\n{}",
            self.name,
            self.log_tail()
        );
        Ok(time)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// CPU time of all threads, also of those that have ended.
    pub fn cpu_clock(&self) -> Result<Duration> {
        let pid = nix::unistd::Pid::from_raw(self.pid().try_into()?);
        Ok(ClockId::pid_cpu_clock_id(pid)?.now()?.into())
    }

    /// CPU time of all threads that exist now.
    pub fn cpu_time(&self) -> Result<Duration> {
        self.cpu_time_of("")
    }

    /// CPU time of the threads whose name starts with `prefix`.
    pub fn cpu_time_of(&self, prefix: &str) -> Result<Duration> {
        Ok(self.cpu_times_of(prefix)?.iter().sum())
    }

    /// CPU time of each thread whose name starts with `prefix`, oldest thread first.
    pub fn cpu_times_of(&self, prefix: &str) -> Result<Vec<Duration>> {
        let mut times = Vec::new();
        for thread in self.threads(prefix)? {
            // The thread may have ended in the meantime.
            let Ok(line) = fs::read_to_string(self.task().join(thread.to_string()).join("schedstat")) else {
                continue;
            };
            let nanos = line.split(' ').next().unwrap_or_default();
            let nanos = nanos
                .parse()
                .with_context(|| format!("schedstat says {line:?}"))?;
            times.push(Duration::from_nanos(nanos));
        }
        Ok(times)
    }

    /// Gives each thread whose name starts with `prefix` a core of its own, from `first_core` on. If there are
    /// fewer cores, they are shared.
    pub fn spread_threads(&self, prefix: &str, first_core: usize) -> Result<()> {
        for (number, thread) in self.threads(prefix)?.into_iter().enumerate() {
            let mut set = CpuSet::new();
            set.set((first_core + number) % machine::cores());
            sched_setaffinity(Pid::from_raw(thread), &set)?;
        }
        Ok(())
    }

    /// Ids of the threads whose name starts with `prefix`, in ascending order.
    fn threads(&self, prefix: &str) -> Result<Vec<i32>> {
        let mut threads = Vec::new();
        for thread in fs::read_dir(self.task())? {
            let thread = thread?;
            let name = fs::read_to_string(thread.path().join("comm"));
            if name.is_ok_and(|name| name.starts_with(prefix)) {
                threads.push(thread.file_name().to_string_lossy().parse()?);
            }
        }
        threads.sort_unstable();
        Ok(threads)
    }

    fn task(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/task", self.pid()))
    }

    pub fn rss_mib(&self) -> Result<f64> {
        self.mib_of("VmRSS")
    }

    pub fn rss_peak_mib(&self) -> Result<f64> {
        self.mib_of("VmHWM")
    }

    fn mib_of(&self, field: &'static str) -> Result<f64> {
        let text = machine::field_of(&format!("/proc/{}/status", self.pid()), field).context(field)?;
        let kib: f64 = text
            .trim_end_matches(" kB")
            .parse()
            .with_context(|| format!("{field} is {text:?}"))?;
        Ok(kib / 1024.0)
    }

    /// Waits until `ready` returns `true`. An error counts as not ready. Fails with the end of the log if the
    /// process ends or the time is over.
    pub fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        mut ready: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let state = ready();
            if matches!(state, Ok(true)) {
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("{} ended with {status}:\n{}", self.name, self.log_tail());
            }
            if Instant::now() > deadline {
                let reason = state
                    .err()
                    .map(|error| format!(": {error:#}"))
                    .unwrap_or_default();
                bail!(
                    "{}: {what}: not within {limit:?}{reason}\n{}",
                    self.name,
                    self.log_tail()
                );
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_MAX_LINES)..].join("\n")
    }

    fn end(&mut self) -> Result<()> {
        if self.child.try_wait()?.is_some() {
            return Ok(());
        }
        if let Some(pid) = i32::try_from(self.pid()).ok().and_then(Pid::from_raw) {
            kill_process(pid, Signal::TERM)?;
        }
        let deadline = Instant::now() + END_TIMEOUT;
        while self.child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                self.child.kill()?;
                self.child.wait()?;
                bail!("{} did not exit within {END_TIMEOUT:?} and was killed", self.name);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            progress(&format!("{error:#}"));
        }
    }
}

/// Starts a command whose output is appended to `log`.
fn spawn(name: &str, words: &[OsString], log: &Path) -> Result<Child> {
    let out = File::options().append(true).open(log);
    let out = out.with_context(|| format!("opening {}", log.display()))?;
    let (program, arguments) = words.split_first().context("a command has a first word")?;
    without_settings(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .spawn()
        .with_context(|| format!("starting {name}: {}", program.display()))
}

/// A command without settings from the environment, so that every run measures the same.
fn without_settings(program: &OsStr) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let bytes = name.as_encoded_bytes();
        if bytes.starts_with(b"TROOP_") || bytes.starts_with(b"KONG_") {
            command.env_remove(name);
        }
    }
    command
}

/// `taskset` replaces itself by the program, so the process id stays the same.
fn placement_prefix(placement: Placement) -> Vec<OsString> {
    match placement {
        Placement::ProxyCore => words(["taskset", "--cpu-list", &machine::PROXY_CORE.to_string()]),
        Placement::Anywhere => Vec::new(),
    }
}

pub fn words<W: AsRef<OsStr>>(words: impl IntoIterator<Item = W>) -> Vec<OsString> {
    words.into_iter().map(|word| word.as_ref().to_owned()).collect()
}

/// Runs a program to its end and returns its standard output.
pub fn output(command: &[OsString]) -> Result<String> {
    let (program, arguments) = command.split_first().context("a command has a first word")?;
    let shown = program.display();
    let done = without_settings(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let done = done.with_context(|| format!("running {shown}"))?;
    ensure!(
        done.status.success(),
        "{shown}: {}: {}",
        done.status,
        String::from_utf8_lossy(&done.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

pub fn version(troop: &Path) -> Result<String> {
    let text = output(&words([troop.as_os_str(), OsStr::new("version")]))?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// A free port on loopback. nginx cannot report a port that it chose itself.
pub fn free_address() -> Result<SocketAddr> {
    // The kernel may offer a port again before the program that got it listens.
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut given = GIVEN.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..PORT_ATTEMPTS_MAX {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        if given.insert(address.port()) {
            return Ok(address);
        }
    }
    bail!("no unused port after {} were given out", given.len())
}

/// Prints progress to standard error.
pub fn progress(text: &str) {
    // Standard error may be closed.
    let _ = writeln!(std::io::stderr(), "rig: {text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Result<Duration> {
        let dir = tempfile::tempdir().unwrap();
        Program::start(
            "shell",
            &words(["sh", "-c", script]),
            dir.path(),
            Placement::Anywhere,
        )?
        .finish()
    }

    #[test]
    fn no_port_is_given_out_twice() {
        let addresses: BTreeSet<_> = (0..500).map(|_| free_address().unwrap()).collect();
        assert_eq!(addresses.len(), 500);
    }

    #[test]
    fn a_finished_program_has_its_cpu_time() {
        assert!(shell("true").unwrap() > Duration::ZERO);
    }

    #[test]
    fn a_program_that_fails_is_an_error_with_its_output() {
        let error = shell("echo no such node >&2; exit 3").unwrap_err().to_string();
        assert!(
            error.contains("exit status: 3") && error.contains("no such node"),
            "{error}"
        );
    }
}
