//! One node: a process of the program under test with its data directory, log and disk.

use super::{disk::Disk, log_pipe::LogPipe};
use crate::conditions::{ConditionLog, Trouble};
use crate::host::Host;
use crate::shim::{SharedMemory, Shim};
use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

/// Log lines that an error quotes.
const LAST_LINES: usize = 12;
/// How often to check that a paused process is stopped, and the interval.
const STOP_POLLING: (u32, Duration) = (200, Duration::from_millis(2));

#[derive(Clone, Debug)]
pub struct ClusterConfig {
    pub program: PathBuf,
    /// What the nodes run until they are upgraded.
    pub previous: Option<PathBuf>,
    /// Directory for data and logs.
    pub directory: PathBuf,
    /// Flags besides the addresses.
    pub flags: Vec<String>,
    /// Environment variables of the nodes, which inherit only `PATH`.
    pub variables: Vec<(&'static str, &'static str)>,
    /// Whether each node has its own disk.
    pub own_disks: bool,
    /// The soft and hard limit on open files. With one, the proxy also takes HTTP/2, whose streams can exhaust it.
    pub files_max: Option<u64>,
    /// Whether standard error is a pipe that can be blocked.
    pub pipes_log: bool,
    /// Whether the nodes also open a proxy port with TLS and HTTP/2, and the console.
    pub serves_tls_and_console: bool,
    /// The library that injects I/O and clock faults, if used.
    pub shim: Option<Shim>,
    /// The value of `ready_max_staleness` for most nodes, if the run sets it.
    pub staleness_max: Option<Duration>,
    /// Where nodes record what is done to them.
    pub conditions: ConditionLog,
}

impl ClusterConfig {
    /// Every third host has no limit, so that the default is tested, too.
    pub(super) fn staleness_max_of(&self, host: usize) -> Option<Duration> {
        self.staleness_max.filter(|_| host % 3 != 2)
    }
}

#[derive(Debug)]
pub struct Node {
    number: usize,
    name: String,
    /// Whether it follows the cluster without being a member.
    pub is_edge: bool,
    host_index: usize,
    host: Host,
    config: ClusterConfig,
    join: Option<(String, String)>,
    id: Option<u64>,
    process: Option<Child>,
    log_pipe: Option<LogPipe>,
    disk: Option<Disk>,
    /// Whether its power is cut. Several faults can hit one node at once, and the first that ends restores it.
    is_off: bool,
    /// Whether its disk is to be full. Nothing can be deleted on one without power.
    is_filled: bool,
    shared_memory: Option<SharedMemory>,
    paused: bool,
    exit_expected: bool,
    last_exit: Option<ExitStatus>,
}

impl Node {
    pub(super) fn new(
        number: usize,
        host_index: usize,
        host: &Host,
        config: &ClusterConfig,
        join: Option<(String, String)>,
    ) -> Result<Self> {
        fs::create_dir_all(&config.directory)
            .with_context(|| format!("making {}", config.directory.display()))?;
        let mount = config.directory.join(format!("node-{number}"));
        let disk = if config.own_disks {
            Some(Disk::make(&mount)?)
        } else {
            None
        };
        let shared_memory = config.shim.as_ref();
        let shared_memory = shared_memory
            .map(|shim| shim.shared_memory(&config.directory.join(format!("node-{number}.page"))));
        Ok(Node {
            shared_memory: shared_memory.transpose()?,
            number,
            name: format!("node-{number}"),
            is_edge: false,
            host_index,
            host: host.clone(),
            config: config.clone(),
            join,
            id: None,
            process: None,
            log_pipe: None,
            disk,
            is_off: false,
            is_filled: false,
            paused: false,
            exit_expected: false,
            last_exit: None,
        })
    }

    /// From the next start on, the node runs the new program.
    pub(super) fn upgrade(&mut self) {
        self.config.previous = None;
    }

    pub(super) fn set_peer_address(&mut self, address: SocketAddr) {
        self.host.peer = address;
    }

    /// Copies the data directory of another node, which must be stopped. The image of an edge has its name, too.
    pub(super) fn copy_data_of(&mut self, other: &Node) -> Result<()> {
        if other.is_edge {
            self.name.clone_from(&other.name);
        }
        replace_directory(&other.data_dir(), &self.data_dir())
    }

    /// Copies its data directory aside. It must be stopped.
    pub(super) fn save_data(&self) -> Result<()> {
        replace_directory(&self.data_dir(), &self.saved_dir())
    }

    /// Puts that copy back. It must be stopped.
    pub(super) fn restore_data(&self) -> Result<()> {
        replace_directory(&self.saved_dir(), &self.data_dir())?;
        if self.disk.is_some() {
            // Otherwise the next power failure would take files that the node had synced.
            rustix::fs::syncfs(File::open(self.data_dir())?).context("syncing the old disk")?;
        }
        Ok(())
    }

    fn saved_dir(&self) -> PathBuf {
        self.config.directory.join(format!("saved-{}", self.number))
    }

    pub fn host(&self) -> usize {
        self.host_index
    }

    /// The shared memory for I/O and clock faults, if the run uses them.
    pub fn shared_memory(&self) -> Option<&SharedMemory> {
        self.shared_memory.as_ref()
    }

    pub fn admin(&self) -> SocketAddr {
        self.host.admin
    }

    pub fn proxy(&self) -> SocketAddr {
        self.host.proxy
    }

    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    pub fn log_pipe(&self) -> Option<&LogPipe> {
        self.log_pipe.as_ref()
    }

    /// The member id, once it is known.
    pub fn id(&self) -> Option<u64> {
        self.id
    }

    pub(super) fn set_id(&mut self, id: u64) {
        self.id = Some(id);
    }

    pub fn data_dir(&self) -> PathBuf {
        // Below the mount point, because the root of a file system is not empty.
        self.config
            .directory
            .join(format!("node-{}", self.number))
            .join("data")
    }

    pub fn log_path(&self) -> PathBuf {
        self.config.directory.join(format!("node-{}.log", self.number))
    }

    /// Whether its process runs and is not paused.
    pub fn is_active(&self) -> bool {
        self.process.is_some() && !self.paused
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Without power it starts when that is restored.
    pub(super) fn start(&mut self) -> Result<()> {
        if self.process.is_some() || self.is_off {
            return Ok(());
        }
        let log = File::options().create(true).append(true).open(self.log_path());
        let log = log.with_context(|| format!("opening {}", self.log_path().display()))?;
        let mut command = self.command();
        command.stdin(Stdio::null()).stdout(log.try_clone()?);
        if self.config.pipes_log {
            let (pipe, writer) = LogPipe::open(log).context("a pipe for the log")?;
            self.log_pipe = Some(pipe);
            command.stderr(writer);
        } else {
            command.stderr(log);
        }
        self.config.conditions.process_starts(self.number);
        self.process = Some(command.spawn().with_context(|| format!("starting {command:?}"))?);
        self.exit_expected = false;
        Ok(())
    }

    fn command(&self) -> Command {
        let host = &self.host;
        let program = self.config.previous.as_ref().unwrap_or(&self.config.program);
        let (mut command, mut proxy_listen) = match self.config.files_max {
            Some(files) => {
                let mut command = host.command(Path::new("prlimit"));
                command
                    .arg(format!("--nofile={files}:{files}"))
                    .arg("--")
                    .arg(program);
                (command, format!("{} http2", host.proxy))
            }
            None => (host.command(program), host.proxy.to_string()),
        };
        // The program also reads settings from the environment.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(self.config.variables.iter().copied());
        command.arg("start").arg("--data-dir").arg(self.data_dir());
        if self.config.serves_tls_and_console {
            proxy_listen = format!("{proxy_listen}, {} ssl http2", host.proxy_tls);
            command.arg("--admin-gui-listen").arg(host.console.to_string());
        }
        command.args([
            "--node-name",
            &self.name,
            "--proxy-access-log",
            "off",
            "--proxy-listen",
            &proxy_listen,
        ]);
        for (flag, address) in [
            ("--admin-listen", host.admin),
            ("--status-listen", host.status),
            ("--peer-listen", host.peer),
        ] {
            command.arg(flag).arg(address.to_string());
        }
        if host.namespace.is_some() {
            // The network of the test is isolated.
            command.args(["--insecure-admin", "on"]);
        }
        if let Some((address, token)) = &self.join {
            // Not as an argument, because other users can see those.
            command.args(["--join", address]).env("TROOP_TOKEN", token);
        }
        command.args(&self.config.flags);
        if let Some(limit) = self.config.staleness_max_of(self.host_index) {
            command.args(["--ready-max-staleness", &format!("{}s", limit.as_secs())]);
        }
        if let Some(shared_memory) = &self.shared_memory {
            shared_memory.preload(&mut command, &self.data_dir());
        }
        command
    }

    pub(super) fn kill(&mut self) -> bool {
        let Some(mut child) = self.process.take() else {
            return false;
        };
        self.paused = false;
        self.config.conditions.process_ends(self.number);
        // Both only fail if the process has ended and was waited for.
        let killed = child.kill().is_ok();
        let _ = child.wait();
        killed
    }

    /// From now on the process may exit without being reported.
    pub(super) fn expect_exit(&mut self) {
        self.exit_expected = true;
    }

    pub(super) fn terminate(&mut self) {
        self.expect_exit();
        self.config.conditions.begin(self.number, Trouble::Stopping);
        self.signal(Signal::TERM);
    }

    /// Whether the process has exited after [`Node::terminate`].
    pub(super) fn has_exited(&mut self) -> bool {
        let Some(child) = &mut self.process else {
            return true;
        };
        let Ok(Some(status)) = child.try_wait() else {
            return false;
        };
        self.last_exit = Some(status);
        self.config.conditions.process_ends(self.number);
        self.process = None;
        true
    }

    /// The code with which the last process ended by itself.
    pub(super) fn exit_code(&self) -> Option<i32> {
        self.last_exit?.code()
    }

    pub(super) fn pause(&mut self) -> bool {
        self.paused = self.signal(Signal::STOP) && self.wait_stopped();
        if self.paused {
            self.config.conditions.begin(self.number, Trouble::Paused);
        }
        self.paused
    }

    pub(super) fn resume(&mut self) {
        self.config.conditions.end(self.number, Trouble::Paused);
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// The exit status of a process that ended unexpectedly.
    pub(super) fn unexpected_exit(&mut self) -> Option<ExitStatus> {
        if self.exit_expected {
            return None;
        }
        let status = self.process.as_mut()?.try_wait().ok()??;
        self.config.conditions.process_ends(self.number);
        self.process = None;
        Some(status)
    }

    pub(super) fn delete_data(&self) {
        // Data that cannot be deleted is left behind.
        let _ = fs::remove_dir_all(self.data_dir());
        if let Some(disk) = &self.disk {
            disk.discard();
        }
    }

    /// Shuts its disk down. Returns whether it worked. The process may continue for a while or exit.
    pub(super) fn cut_power(&mut self) -> bool {
        self.expect_exit();
        self.is_off = true;
        self.config.conditions.begin(self.number, Trouble::Stopping);
        self.disk.as_ref().is_some_and(Disk::cut)
    }

    /// Mounts its disk again, unless another fault that hit it has ended with that.
    pub(super) fn restore_power(&mut self) -> Result<()> {
        if !self.is_off {
            return Ok(());
        }
        self.kill();
        if let Some(disk) = &self.disk {
            disk.restore()?;
            if !self.is_filled {
                disk.empty();
            }
        }
        self.is_off = false;
        Ok(())
    }

    /// Fills its disk until `left` bytes are free. Returns whether it worked. A process with a full disk may
    /// exit.
    pub(super) fn fill_disk(&mut self, left: u64) -> bool {
        if left == 0 {
            self.expect_exit();
        }
        self.is_filled = true;
        let trouble = if left == 0 {
            Trouble::FullDisk
        } else {
            Trouble::LowDisk
        };
        self.config.conditions.begin(self.number, trouble);
        self.disk.as_ref().is_some_and(|disk| disk.fill(left))
    }

    pub(super) fn empty_disk(&mut self) {
        self.is_filled = false;
        // Until the node is healthy again, it may suffer from a write that has failed.
        self.config.conditions.begin(self.number, Trouble::FailedWrite);
        self.config.conditions.end(self.number, Trouble::LowDisk);
        self.config.conditions.end(self.number, Trouble::FullDisk);
        self.disk.iter().for_each(Disk::empty);
    }

    /// Copies the data from its disk to the report's directory.
    pub(super) fn keep_data(&self) {
        if self.disk.is_none() {
            return;
        }
        let (from, to) = (
            self.data_dir(),
            self.config.directory.join(format!("kept-{}", self.number)),
        );
        // An incomplete copy is better than none.
        let _ = Command::new("cp").arg("-r").arg(from).arg(to).status();
    }

    fn signal(&self, signal: Signal) -> bool {
        let Some(child) = &self.process else { return false };
        kill_process(Pid::from_child(child), signal).is_ok()
    }

    /// Waits until the kernel reports the process as stopped: `T` in `/proc/PID/stat`. The signal takes a
    /// moment to reach every thread.
    fn wait_stopped(&self) -> bool {
        let Some(child) = &self.process else { return false };
        let stat = PathBuf::from(format!("/proc/{}/stat", child.id()));
        let (times, pause) = STOP_POLLING;
        (0..times).any(|_| {
            let stopped = fs::read_to_string(&stat).is_ok_and(|text| is_stopped(&text));
            if !stopped {
                thread::sleep(pause);
            }
            stopped
        })
    }

    pub fn log_tail(&self) -> String {
        last_lines(&self.log_path())
    }
}

fn replace_directory(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to).with_context(|| format!("clearing {}", to.display()))?;
    }
    fs::create_dir_all(to.parent().context("a directory above the data")?)?;
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    let copied = copied.with_context(|| format!("copying {}", from.display()))?;
    ensure!(copied.success(), "copying {} failed", from.display());
    Ok(())
}

fn is_stopped(stat: &str) -> bool {
    // The program name is in parentheses and may contain anything.
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| rest.trim_start().starts_with('T'))
}

fn last_lines(path: &Path) -> String {
    let text = fs::read(path)
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if let Some(disk) = &self.disk {
            disk.discard();
        }
    }
}
