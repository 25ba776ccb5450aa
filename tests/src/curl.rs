//! Requests over TLS, sent by curl: it shows certificates and verifies those of servers.

use std::process::Command;

/// Longer than any response takes.
const TIMEOUT_S: &str = "120";

/// The body of the response, and what `--write-out` prints. The error is what curl says.
pub fn curl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("curl")
        .args(["--silent", "--show-error", "--max-time", TIMEOUT_S])
        .args(arguments)
        .output()
        .expect("curl can be started");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
