//! A Postgres server for tests, with Debian's programs. Postgres refuses to run as root, so it runs as the user
//! `postgres` then. It accepts connections with TLS and the right password only.

use crate::{
    deadline::{DEADLINE, eventually},
    ports,
    program::{self, Finished},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    os::unix::{
        fs::{PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

/// Debian has a directory per version.
const PROGRAMS: &str = "/usr/lib/postgresql";
const USER: &str = "kong";
pub const PASSWORD: &str = "hidden/word@1";
/// The password in a URL.
const ESCAPED: &str = "hidden%2Fword%401";

#[derive(Debug)]
pub struct Postgres {
    home: TempDir,
    programs: PathBuf,
    /// User and group that it runs as, if this process is root.
    user: Option<(u32, u32)>,
    address: SocketAddr,
    process: Option<Child>,
}

impl Postgres {
    /// A server that does not run yet. It has an empty database `kong`.
    pub fn new(certificate: &str, key: &str) -> Self {
        let versions = fs::read_dir(PROGRAMS).into_iter().flatten().flatten();
        let mut programs: Vec<PathBuf> = versions.map(|version| version.path().join("bin")).collect();
        programs.sort();
        let programs = programs.pop();
        let programs = programs.expect("Postgres is not installed: run `apt-get install postgresql`");
        let home = TempDir::with_prefix("troop-postgres-").expect("a temporary directory");
        let postgres = Postgres {
            user: user(),
            programs,
            home,
            address: ports::free(),
            process: None,
        };
        for (name, text) in [
            ("password", PASSWORD),
            ("server.crt", certificate),
            ("server.key", key),
        ] {
            let path = postgres.home.path().join(name);
            fs::write(&path, text).expect("a file");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("own file");
            postgres.give(&path);
        }
        postgres.give(postgres.home.path());
        let mut initdb = postgres.command("initdb");
        initdb
            .args(["--no-sync", "--encoding=UTF8", "--locale=C", "--username", USER])
            .args(["--pwfile", "password", "--auth=scram-sha-256", "data"]);
        program::finish(initdb).expecting(0);
        let rules = "hostssl all all 127.0.0.1/32 scram-sha-256\n";
        fs::write(postgres.home.path().join("data/pg_hba.conf"), rules).expect("a file");
        postgres
    }

    /// A running server whose database has these tables.
    pub fn with_tables(certificate: &str, key: &str, sql: &str) -> Self {
        let mut postgres = Postgres::new(certificate, key);
        postgres.start();
        postgres.run(sql);
        postgres
    }

    pub fn start(&mut self) {
        let mut command = self.command("postgres");
        let port = self.address.port().to_string();
        command.args(["-D", "data", "-p", &port]);
        for setting in [
            "listen_addresses=127.0.0.1",
            "unix_socket_directories=",
            "fsync=off",
            "ssl=on",
            "ssl_cert_file=../server.crt",
            "ssl_key_file=../server.key",
            // Times must not depend on the session's zone.
            "timezone=Asia/Tokyo",
        ] {
            command.args(["-c", setting]);
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        self.process = Some(command.spawn().expect("Postgres can be started"));
        eventually(DEADLINE, "Postgres accepts connections", || {
            let made = self.psql("postgres", "SELECT 1");
            if made.code == Some(0) {
                Ok(())
            } else {
                Err(made.stderr)
            }
        });
        if self.psql("kong", "SELECT 1").code != Some(0) {
            self.psql("postgres", "CREATE DATABASE kong").expecting(0);
        }
    }

    pub fn stop(&mut self) {
        let Some(mut process) = self.process.take() else {
            return;
        };
        // It cancels open transactions. After `SIGKILL` its children could prevent the next start.
        let _ = kill_process(Pid::from_child(&process), Signal::INT);
        if program::wait(&mut process, DEADLINE).is_none() {
            program::end(&mut process);
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// With user, password and database.
    pub fn url(&self) -> String {
        format!(
            "postgres://{USER}:{ESCAPED}@{}/kong?sslmode=require",
            self.address
        )
    }

    /// Runs SQL in the database `kong`.
    #[track_caller]
    pub fn run(&self, sql: &str) {
        self.psql("kong", sql).expecting(0);
    }

    fn psql(&self, database: &str, sql: &str) -> Finished {
        let mut file = tempfile::NamedTempFile::new_in(self.home.path()).expect("a file");
        file.write_all(sql.as_bytes()).expect("a file");
        self.give(file.path());
        let mut psql = self.command("psql");
        let port = self.address.port().to_string();
        psql.env("PGPASSWORD", PASSWORD).env("PGCONNECT_TIMEOUT", "10");
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--set",
            "ON_ERROR_STOP=1",
            "--host",
            "127.0.0.1",
        ]);
        psql.args([
            "--port",
            &port,
            "--username",
            USER,
            "--dbname",
            database,
            "--file",
        ]);
        psql.arg(file.path());
        program::finish(psql)
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        // psql looks for certificates in the home directory, where this user may not look.
        command
            .current_dir(self.home.path())
            .env("HOME", self.home.path());
        if let Some((user, group)) = self.user {
            command.uid(user).gid(group);
        }
        command
    }

    fn give(&self, path: &Path) {
        if let Some((user, group)) = self.user {
            chown(path, Some(user), Some(group)).expect("root may do this");
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Ids of the user `postgres`, if this process is root.
fn user() -> Option<(u32, u32)> {
    if !rustix::process::getuid().is_root() {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let entry = users.lines().find_map(|line| line.strip_prefix("postgres:"));
    let entry = entry.expect("there is no user `postgres`: run `apt-get install postgresql`");
    let mut ids = entry.split(':').skip(1).map(|id| id.parse().expect("a number"));
    Some((ids.next()?, ids.next()?))
}
