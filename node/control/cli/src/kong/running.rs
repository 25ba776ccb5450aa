//! The files in Kong's prefix directory through which `kong` commands find the running node. `pids/nginx.pid` has the
//! process id, where Kong scripts expect it. The node keeps that file locked, so a stale file is not mistaken for a
//! running node. `pids/admin_api` and `pids/status_api` have the API addresses, and `pids/reload` has the sequence
//! number and the result of the last reload.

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

/// The maximum number of bytes to read from a pid file or an address file. Any valid content is shorter.
const FILE_MAX_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) pid: Pid,
    /// The address of the node's Admin API, in the form that `--admin` accepts, or `None` if it has no Admin API.
    pub(super) admin: Option<String>,
    /// The address of the node's status API, in the form that `--admin` accepts, or `None` if it has no status API.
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

/// Returns the sequence number and the result of the node's last reload, or `None` if the node has not written its
/// files yet.
pub(super) fn last_reload(prefix: &Path) -> Option<(u64, Result<String, String>)> {
    serde_json::from_slice(&fs::read(reload_file(prefix)).ok()?).ok()
}

/// Writes the pid file and the API addresses under `prefix`, so that `kong` commands find this process until it exits.
pub(crate) fn announce(prefix: &Path, settings: &Settings) -> io::Result<()> {
    let path = pid_file(prefix);
    fs::create_dir_all(prefix.join("pids"))?;
    let address = |listeners| local_address(listeners).unwrap_or_default();
    fs::write(admin_file(prefix), address(&settings.admin_listen))?;
    fs::write(status_file(prefix), address(&settings.status_listen))?;
    announce_reload(prefix, &Ok(String::new()))?;
    // The file is locked under a temporary name and then renamed, so that no reader ever sees it unlocked.
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.lock()?;
    writeln!(file, "{}", std::process::id())?;
    fs::rename(&new, &path)?;
    // The file is deliberately leaked, so that the kernel releases the lock only when the process exits.
    std::mem::forget(file);
    Ok(())
}

/// Returns an address at which local commands can reach one of the listeners, preferring a listener without TLS.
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

/// Returns the node that runs in the Kong prefix directory, or `None` if there is none or it is still starting.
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

/// Implements `kong health`. It checks that the node is running and passes its liveness check. The liveness check is
/// skipped if the Admin API uses TLS, because a client certificate might be required.
pub(super) fn health(prefix: &Path, output: &mut dyn Write) -> Result<(), KongError> {
    let not_running = || KongError::NotRunning(prefix.to_owned());
    let node = find(prefix).ok_or_else(not_running)?;
    if let Some(admin) = node.admin.filter(|address| !address.starts_with("https://")) {
        // The timeout is short, because container health checks often time out after 10 s.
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
