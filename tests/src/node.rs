//! One node: a process with its own data directory and ports. Both stay when the process is killed and
//! restarted.
//!
//! Listeners are passed as flags and other settings in `troop.conf`, so every test uses both. The output of
//! the process is kept in files and printed when the test fails.

use crate::{
    admin::{Admin, names_a_late_member},
    deadline::{DEADLINE, eventually},
    permits::ProcessPermits,
    ports::Addresses,
    program::{self, Finished},
    response::Response,
    wire::{self, Connection, Request},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};
use tempfile::TempDir;

/// Log lines that a failing test prints.
const LAST_LINES: usize = 60;
/// Settings of every node, unless the test overrides them.
const SETTINGS: [(&str, &str); 4] = [
    ("admin_gui_listen", "off"),
    ("log_level", "info"),
    ("proxy_access_log", "access.log"),
    ("drain_timeout", "5s"),
];

/// A node, running or stopped.
#[derive(Debug)]
pub struct Node {
    name: String,
    home: TempDir,
    addresses: Addresses,
    settings: BTreeMap<String, String>,
    join: Option<(String, String)>,
    /// Another version of the program.
    program: Option<PathBuf>,
    variables: BTreeMap<String, String>,
    process: Option<Child>,
    runs: u32,
    permits: Option<ProcessPermits>,
}

impl Node {
    /// A node that is not started yet. `settings` override the defaults.
    pub fn new(name: &str, settings: &[(&str, &str)]) -> Self {
        let all = SETTINGS.iter().chain(settings);
        Node {
            name: name.to_owned(),
            home: TempDir::with_prefix("troop-").expect("a temporary directory"),
            addresses: Addresses::free(),
            settings: all
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            join: None,
            program: None,
            variables: BTreeMap::new(),
            process: None,
            runs: 0,
            permits: None,
        }
    }

    /// A healthy single-node cluster. Waits until there is a free place for its process.
    #[track_caller]
    pub fn single(settings: &[(&str, &str)]) -> Self {
        let permits = ProcessPermits::take(1);
        let mut node = Node::new("alone", settings);
        node.permits = Some(permits);
        node.start();
        node.wait_healthy();
        node
    }

    /// Joins through this peer address with this token on its first start. The flags stay for later starts,
    /// as in a unit file.
    pub fn set_join(&mut self, address: &str, token: &str) {
        self.join = Some((address.to_owned(), token.to_owned()));
    }

    /// Sets the addresses of members (`join`) from the next start on, without a token.
    pub fn set_join_addresses(&mut self, addresses: &str) {
        self.join = None;
        self.set("join", addresses);
    }

    /// Uses another version of the program from the next start on; none: the one under test.
    pub fn set_program(&mut self, program: Option<PathBuf>) {
        self.program = program;
    }

    /// Changes a setting for the next start.
    pub fn set(&mut self, name: &str, value: &str) {
        self.settings.insert(name.to_owned(), value.to_owned());
    }

    /// Leaves a setting out from the next start on, for a version that does not know it.
    pub fn unset(&mut self, name: &str) {
        self.settings.remove(name);
    }

    /// Sets an environment variable for the following starts, and for commands that have the settings of this node.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    /// Uses another data directory from the next start on.
    pub fn set_data_dir(&mut self, path: &Path) {
        self.set("data_dir", &path.display().to_string());
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    pub fn data_dir(&self) -> PathBuf {
        match self.settings.get("data_dir") {
            Some(path) => PathBuf::from(path),
            None => self.home.path().join("data"),
        }
    }

    pub fn admin(&self) -> Admin {
        Admin::at(self.addresses.admin)
    }

    /// Sends a request to the proxy, over its own connection.
    #[track_caller]
    pub fn proxy(&self, request: &Request) -> Response {
        match wire::send(self.addresses.proxy, request) {
            Ok(response) => response,
            Err(error) => panic!("{request:?} at the proxy of {}: {error}", self.name),
        }
    }

    /// `GET` through the proxy.
    #[track_caller]
    pub fn fetch(&self, target: &str) -> Response {
        self.proxy(&Request::get(target))
    }

    /// A connection to the proxy.
    #[track_caller]
    pub fn connect(&self) -> Connection {
        Connection::open(self.addresses.proxy).expect("the proxy listens")
    }

    /// Runs a `troop` command against this node.
    #[track_caller]
    pub fn run_command(&self, arguments: &[&str]) -> Finished {
        let admin = self.addresses.admin.to_string();
        program::run(&[arguments, &["--admin", &admin]].concat())
    }

    /// Runs a command in a terminal into which `answer` is typed.
    pub fn run_in_terminal(&self, arguments: &str, answer: &str) -> Finished {
        self.run_in_terminal_with(&[], arguments, answer)
    }

    /// Like [`Node::run_in_terminal`], with additional environment variables.
    pub fn run_in_terminal_with(
        &self,
        variables: &[(&str, &str)],
        arguments: &str,
        answer: &str,
    ) -> Finished {
        let (program, admin) = (program::program().display(), self.addresses.admin);
        let mut command = program::command_of(Path::new("sh"));
        command.envs(variables.iter().copied());
        command.arg("-c").arg(format!(
        "echo {answer} | script --quiet --return --command '{program} {arguments} --admin {admin}' /dev/null"
    ));
        program::finish(command)
    }

    /// Runs a command that needs other members, once they respond in time. Any other refusal is returned.
    #[track_caller]
    pub fn run_when_members_respond(&self, arguments: &[&str]) -> Finished {
        eventually(DEADLINE, "the members respond in time", || {
            let finished = self.run_command(arguments);
            if finished.code != Some(0) && names_a_late_member(&finished.stderr) {
                return Err(finished.stderr);
            }
            Ok(finished)
        })
    }

    /// Its member id.
    #[track_caller]
    pub fn id(&self) -> u64 {
        let status = self.admin().status().expect("a running node says who it is");
        status["id"].as_u64().expect("a node's id is a number")
    }

    /// Starts the process without waiting for it to be ready.
    pub fn start(&mut self) {
        self.start_with_env(&[]);
    }

    /// The same with environment variables, for this run only.
    pub fn start_with_env(&mut self, variables: &[(&str, &str)]) {
        self.spawn(self.command(), variables);
    }

    /// The same with a limit on open files.
    pub fn start_with_files(&mut self, files: u32) {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("ulimit -n {files} && exec \"$@\""), "-"]);
        self.start_under(shell);
    }

    /// Starts the process as the argument of another program, which has to become that process. The process
    /// gets only the environment variables that were set on `other`.
    pub fn start_under(&mut self, mut other: Command) {
        let node = self.command();
        other.arg(node.get_program()).args(node.get_args());
        let own = other
            .get_envs()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        let own = Vec::from_iter(own);
        other.env_clear().envs(own).current_dir(self.home.path());
        self.spawn(other, &[]);
    }

    fn spawn(&mut self, mut command: Command, variables: &[(&str, &str)]) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        self.runs += 1;
        let output =
            |name: String| Stdio::from(File::create(self.home.path().join(name)).expect("a file for output"));
        command.envs(variables.iter().copied()).stdin(Stdio::null());
        command.stdout(output(format!("run-{}.out", self.runs)));
        command.stderr(output(format!("run-{}.err", self.runs)));
        self.process = Some(command.spawn().expect("the program can be started"));
    }

    /// Starts the next process at once, although the end of the former one was not seen yet. Returns its exit code.
    #[track_caller]
    pub fn start_again(&mut self) -> Option<i32> {
        let mut former = self.process.take().expect("it was started");
        self.start();
        let ended = program::wait(&mut former, DEADLINE);
        ended.expect("the former process ends").code()
    }

    /// Starts a process that must refuse to run and exit by itself.
    #[track_caller]
    pub fn start_refused(&mut self) -> Finished {
        let finished = program::finish(self.command());
        assert_ne!(finished.code, Some(0), "it should have refused: {finished:?}");
        finished
    }

    /// Runs `troop recover` on the stopped node.
    #[track_caller]
    pub fn recover(&self) -> Finished {
        let mut command = self.command_to("recover");
        command.arg("--yes");
        program::finish(command)
    }

    /// Runs a `troop` command that has the settings of this node, such as `snapshot list`. The node may be stopped.
    #[track_caller]
    pub fn run_with_settings(&self, verb: &str, arguments: &[&str]) -> Finished {
        let mut command = self.command_to(verb);
        command.args(arguments);
        program::finish(command)
    }

    /// The command that starts the node.
    pub fn command(&self) -> Command {
        self.command_to("start")
    }

    fn command_to(&self, verb: &str) -> Command {
        let conf = self.home.path().join("troop.conf");
        let lines = self
            .settings
            .iter()
            .map(|(name, value)| format!("{name} = {value}\n"));
        fs::write(&conf, lines.collect::<String>()).expect("a settings file");
        let mut command = match &self.program {
            Some(program) => program::command_of(program),
            None => program::command(),
        };
        command.envs(&self.variables);
        // A file written to the working directory by mistake must not end up in the source tree.
        command
            .current_dir(self.home.path())
            .args(verb.split(' '))
            .arg("--conf")
            .arg(conf);
        if !self.settings.contains_key("data_dir") {
            command.arg("--data-dir").arg(self.data_dir());
        }
        let listeners = [
            ("proxy_listen", "--proxy-listen", self.addresses.proxy),
            ("admin_listen", "--admin-listen", self.addresses.admin),
            ("status_listen", "--status-listen", self.addresses.status),
            ("peer_listen", "--peer-listen", self.addresses.peer),
        ];
        for (setting, flag, address) in listeners {
            if !self.settings.contains_key(setting) {
                command.arg(flag).arg(address.to_string());
            }
        }
        command.arg("--node-name").arg(&self.name);
        if let Some((address, token)) = &self.join {
            command.arg("--join").arg(address).arg("--token").arg(token);
        }
        command
    }

    /// The id of its process.
    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").id()
    }

    /// Processor time that the process has used.
    pub fn cpu_time(&self) -> Duration {
        /// `USER_HZ` is 100 on Linux.
        const TICK: Duration = Duration::from_millis(10);
        let id = self.pid();
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).expect("a process has a line");
        // The name in parentheses may contain anything. User and system time are the 12th and 13th field
        // after it.
        let (_, fields) = stat.rsplit_once(')').expect("a name in parentheses");
        let ticks = fields.split_whitespace().skip(11).take(2);
        let ticks: u32 = ticks.map(|ticks| ticks.parse::<u32>().expect("a number")).sum();
        TICK * ticks
    }

    pub fn is_running(&mut self) -> bool {
        let process = self.process.as_mut();
        process.is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Waits until the Admin API responds, healthy or not.
    #[track_caller]
    pub fn wait_answering(&mut self) {
        self.wait_until("its Admin API answers", |admin| admin.status().map(drop));
    }

    /// Waits until the node reports that it is healthy.
    #[track_caller]
    pub fn wait_healthy(&mut self) {
        self.wait_until("it is healthy", |admin| {
            let response = admin
                .try_send(&Request::get("/troop/health"))
                .map_err(|error| error.to_string())?;
            if response.status == 200 {
                Ok(())
            } else {
                Err(response.text())
            }
        });
    }

    /// Fails at once if the process ends.
    #[track_caller]
    fn wait_until(&mut self, what: &str, look: impl Fn(Admin) -> Result<(), String>) {
        let admin = self.admin();
        let seen = eventually(DEADLINE, &format!("{}: {what}", self.name), || {
            match look(admin) {
                Ok(()) => Ok(Ok(())),
                Err(_) if !self.is_running() => Ok(Err("its process ended")),
                Err(reason) => Err(reason),
            }
        });
        if let Err(reason) = seen {
            panic!("{}: {reason} before {what}:\n{}", self.name, self.log());
        }
    }

    /// Waits until the process ends by itself, and returns the exit code.
    #[track_caller]
    pub fn wait_exit(&mut self) -> Option<i32> {
        let child = self.process.as_mut().expect("it runs");
        match program::wait(child, DEADLINE) {
            Some(status) => {
                self.process = None;
                status.code()
            }
            None => panic!("{} does not end:\n{}", self.name, self.log()),
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.process.take() {
            program::end(&mut child);
        }
    }

    /// Sends `SIGTERM`: the node drains and stops.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends `SIGTERM` and waits for the exit code.
    #[track_caller]
    pub fn stop(&mut self) -> Option<i32> {
        self.terminate();
        self.wait_exit()
    }

    /// Sends `SIGSTOP`, and waits until the process does nothing. Its other threads go on until one has taken the signal.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        eventually(DEADLINE, "all threads have stopped", || {
            let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).expect("a process has threads");
            let mut states =
                threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("stat")).ok());
            states.find(|state| !state.contains(") T ")).map_or(Ok(()), Err)
        });
    }

    /// Sends `SIGCONT`.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    pub fn signal(&self, signal: Signal) {
        let process = self.process.as_ref().expect("a node that gets a signal runs");
        kill_process(Pid::from_child(process), signal).expect("our own child takes signals");
    }

    /// Standard error since the last start.
    pub fn log(&self) -> String {
        if let Some(process) = &self.process {
            crate::queued_log::wait_until_written(process.id());
        }
        self.written("err")
    }

    fn written(&self, kind: &str) -> String {
        let path = self.home.path().join(format!("run-{}.{kind}", self.runs));
        fs::read(path)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }

    pub fn access_log(&self) -> Vec<String> {
        let text = fs::read_to_string(self.data_dir().join("access.log")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The entry of a member in this node's status.
    pub fn member(&self, id: u64) -> Result<Value, String> {
        let status = self.admin().status()?;
        let members = status["members"].as_array().cloned().unwrap_or_default();
        let found = members.into_iter().find(|member| member["id"] == id);
        found.ok_or_else(|| format!("no member {id} in {status}"))
    }

    fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
    }
}

impl Drop for Node {
    #[allow(
        clippy::print_stderr,
        reason = "the test runner shows it with the test that failed"
    )]
    fn drop(&mut self) {
        if thread::panicking() && self.runs > 0 {
            let running = if self.is_running() { "running" } else { "ended" };
            eprintln!(
                "---- {} ({running}), run {}:\n{}",
                self.name,
                self.runs,
                self.log_tail()
            );
        }
        self.kill();
    }
}

/// Every file below a directory with its content, except the lock file. Used to check that nothing was
/// changed.
pub fn inventory(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut open = vec![directory.to_owned()];
    while let Some(directory) = open.pop() {
        let Ok(entries) = fs::read_dir(&directory) else {
            continue;
        };
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                open.push(path);
            } else if !path.ends_with("node.lock") {
                found.insert(path.clone(), fs::read(&path).unwrap_or_default());
            }
        }
    }
    found
}

/// Copies a directory recursively.
pub fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            fs::copy(&from, &to).expect("a file is copied");
        }
    }
}
