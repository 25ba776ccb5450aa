//! A real Redis server for tests, which are marked `#[ignore = "needs Redis"]`. `./ci test` runs them.

use std::{
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

/// Loading takes some milliseconds on an idle machine.
const START_MAX: Duration = Duration::from_secs(60);

pub struct Redis {
    child: Child,
    pub port: u16,
    arguments: Vec<String>,
}

impl Redis {
    pub fn start(arguments: &[&str]) -> Self {
        let port = crate::ports::free().port();
        let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Redis {
            child: launch(port, &arguments),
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
        self.child = launch(self.port, &self.arguments);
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
fn launch(port: u16, arguments: &[String]) -> Child {
    let child = Command::new("redis-server")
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
        .expect("redis-server is installed");
    let deadline = Instant::now() + START_MAX;
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(Instant::now() < deadline, "Redis does not start");
        sleep(Duration::from_millis(5));
    }
    child
}
