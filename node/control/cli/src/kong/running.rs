//! The files in Kong's prefix by which commands find the running node: its process id in `pids/nginx.pid`, where
//! scripts for Kong look for it, its Admin API in `pids/admin_api`, and its status API in `pids/status_api`. The node
//! keeps the first one locked, so a file that an ended node left behind is not taken for a running one.
//! `pids/reload` has the number and the result of its last reload.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use clap::Parser;
use rustix::process::Pid;
use troop_settings::{Listen, Settings};
use troop_stdx::ListenAddr;

use super::error::KongError;
use crate::args::Cli;
use crate::command;

/// More than any process id or address has.
const FILE_MAX_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) pid: Pid,
    /// As `--admin` takes it; `None` if the node has no Admin API.
    pub(super) admin: Option<String>,
    /// The same of its status API.
    pub(super) status: Option<String>,
}

fn pid_file(prefix: &Path) -> PathBuf {
    prefix.join("pids/nginx.pid")
}

fn admin_file(prefix: &Path) -> PathBuf {
    prefix.join("pids/admin_api")
}

fn status_file(prefix: &Path) -> PathBuf {
    prefix.join("pids/status_api")
}

fn reload_file(prefix: &Path) -> PathBuf {
    prefix.join("pids/reload")
}

pub(crate) fn announce_reload(prefix: &Path, result: &Result<String, String>) -> io::Result<()> {
    let number = last_reload(prefix).map_or(0, |(number, _)| number.wrapping_add(1));
    let path = reload_file(prefix);
    let new = path.with_extension("new");
    fs::write(&new, serde_json::to_vec(&(number, result))?)?;
    fs::rename(new, path)
}

/// `None` if the node is of a release that reloads no settings.
pub(super) fn last_reload(prefix: &Path) -> Option<(u64, Result<String, String>)> {
    serde_json::from_slice(&fs::read(reload_file(prefix)).ok()?).ok()
}

/// Makes this process known as the node that runs at `prefix`, until it ends.
pub(crate) fn announce(prefix: &Path, settings: &Settings) -> io::Result<()> {
    let path = pid_file(prefix);
    fs::create_dir_all(prefix.join("pids"))?;
    let address = |listeners| local_address(listeners).unwrap_or_default();
    fs::write(admin_file(prefix), address(&settings.admin_listen))?;
    fs::write(status_file(prefix), address(&settings.status_listen))?;
    announce_reload(prefix, &Ok(String::new()))?;
    // Locked under another name first: nobody can see the file unlocked.
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.lock()?;
    writeln!(file, "{}", std::process::id())?;
    fs::rename(&new, &path)?;
    // The kernel releases the lock when the process has ended, and not before.
    std::mem::forget(file);
    Ok(())
}

/// Where commands on this machine reach one of the listeners: without TLS if possible.
fn local_address(listeners: &[Listen]) -> Option<String> {
    let listen = listeners.iter().min_by_key(|listen| listen.ssl)?;
    let scheme = if listen.ssl { "https://" } else { "" };
    Some(match &listen.address {
        ListenAddr::Unix(path) => format!("unix:{}", path.display()),
        ListenAddr::Ip(address) => {
            let mut address = *address;
            match address.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
                IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
                _ => {}
            }
            format!("{scheme}{address}")
        }
    })
}

/// The node that runs at `prefix`, once it has started completely.
pub(super) fn find(prefix: &Path) -> Option<RunningNode> {
    let mut file = File::open(pid_file(prefix)).ok()?;
    if !matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)) {
        return None;
    }
    let pid = Pid::from_raw(read(&mut file)?.trim().parse().ok()?)?;
    let address = |path| {
        let text = File::open(path).ok().and_then(|mut file| read(&mut file));
        text.filter(|address| !address.is_empty())
    };
    Some(RunningNode {
        pid,
        admin: address(admin_file(prefix)),
        status: address(status_file(prefix)),
    })
}

fn read(file: &mut File) -> Option<String> {
    let mut text = String::new();
    file.take(FILE_MAX_BYTES).read_to_string(&mut text).ok()?;
    Some(text)
}

/// `kong health`. A node that runs but must be restarted is not healthy. That is asked only where no client
/// certificate can be required.
pub(super) fn health(prefix: &Path, output: &mut dyn Write) -> Result<(), KongError> {
    let not_running = || KongError::NotRunning(prefix.to_owned());
    let node = find(prefix).ok_or_else(not_running)?;
    if let Some(admin) = node.admin.filter(|address| !address.starts_with("https://")) {
        // Health checks of containers often end after 10 s.
        let arguments = ["troop", "health", "live", "--timeout", "5s", "--admin", &admin];
        let cli = Cli::try_parse_from(arguments).map_err(|_| not_running())?;
        command::run(
            cli.command,
            &|_, _| unreachable!("invariant: health reads no file"),
            &mut io::sink(),
            &mut io::sink(),
        )?;
    }
    // Kong: scripts look for these lines.
    output.write_all(b"nginx.......running\n\n")?;
    writeln!(output, "Kong is healthy at {}", prefix.display())?;
    Ok(())
}
