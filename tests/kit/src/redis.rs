//! A real Redis server for tests, which are marked `#[ignore = "needs Redis"]` or `"needs Valkey"`. `./ci test --all` runs
//! them.

use std::{
    env,
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

/// Loading takes some milliseconds on an idle machine.
const START_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub enum Program {
    Redis,
    /// The variable `VALKEY` can name its server.
    Valkey,
}

pub struct Redis {
    program: Program,
    child: Child,
    pub port: u16,
    arguments: Vec<String>,
}

impl Redis {
    pub fn start(arguments: &[&str]) -> Self {
        Redis::start_program(Program::Redis, arguments)
    }

    /// The first argument can be a configuration file.
    pub fn start_program(program: Program, arguments: &[&str]) -> Self {
        let port = crate::ports::free().port();
        let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Redis {
            program,
            child: launch(program, port, &arguments),
            port,
            arguments,
        }
    }

    /// A server that refuses commands with several keys, as clusters behind one address do.
    pub fn start_cluster(directory: &Path) -> Self {
        let port = crate::ports::free().port().to_string();
        let directory = directory.to_str().expect("text");
        let cluster = [
            "--cluster-enabled",
            "yes",
            "--cluster-port",
            &port,
            "--dir",
            directory,
        ];
        let server = Redis::start(&cluster);
        server.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        let deadline = Instant::now() + START_MAX;
        while !server.command(&["CLUSTER", "INFO"]).contains("cluster_state:ok") {
            assert!(Instant::now() < deadline, "the cluster is not ready");
            sleep(Duration::from_millis(5));
        }
        server
    }

    /// Starts the server again, without its data.
    pub fn restart(&mut self) {
        self.kill();
        self.child = launch(self.program, self.port, &self.arguments);
    }

    pub fn kill(&mut self) {
        self.child.kill().expect("a process");
        self.child.wait().expect("a process");
    }

    /// What `redis-cli` prints.
    pub fn command(&self, arguments: &[&str]) -> String {
        let port = self.port.to_string();
        let output = Command::new("redis-cli")
            .args(["-p", &port])
            .args(arguments)
            .output();
        String::from_utf8(output.expect("redis-cli").stdout).expect("text")
    }

    /// The process keeps its connections and accepts others, but does nothing.
    pub fn freeze(&self) {
        self.signal("-STOP");
    }

    pub fn thaw(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let sent = Command::new("kill")
            .args([signal, &self.child.id().to_string()])
            .status();
        assert!(sent.expect("kill").success());
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        self.kill();
    }
}

#[allow(clippy::zombie_processes, reason = "`Redis` waits for it")]
fn launch(program: Program, port: u16, arguments: &[String]) -> Child {
    let server = match program {
        Program::Redis => "redis-server".into(),
        Program::Valkey => env::var_os("VALKEY").unwrap_or_else(|| "valkey-server".into()),
    };
    let has_file = arguments.first().is_some_and(|first| !first.starts_with("--"));
    let (file, arguments) = arguments.split_at(has_file.into());
    let child = Command::new(server)
        .args(file)
        .args([
            "--port",
            &port.to_string(),
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--appendonly",
            "no",
        ])
        .args(arguments)
        .stdout(Stdio::null())
        .spawn()
        .expect("the server is installed");
    let deadline = Instant::now() + START_MAX;
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(Instant::now() < deadline, "Redis does not start");
        sleep(Duration::from_millis(5));
    }
    child
}
