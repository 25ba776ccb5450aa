//! `troop stop`: stops a node and waits until its process has exited. The Admin API's socket stays open until the
//! process exits. When the command returns, a script can safely start a new node or move the data directory.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::args::Target;
use crate::columns::print;
use crate::connect::is_closed_by_a_listener;
use crate::error::CommandError;
use crate::http::Request;

/// The pause between two connection attempts. It avoids a busy loop if the node closes each connection immediately.
const PAUSE: Duration = Duration::from_millis(10);

pub(super) fn run(
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    target.require_one("stop")?;
    let deadline = Instant::now() + target.timeout;
    let request = Request {
        method: "POST",
        path: "/troop/stop",
        body: Some("{}"),
        comment: None,
    };
    let response = target.successful(request)?;
    target.read(&response.body)?;
    for warning in &response.warnings {
        writeln!(errors, "troop: warning: {}", troop_stdx::escaped(warning))?;
    }
    let still_running = |_| CommandError::StillRunning {
        address: target.admin().clone(),
        waited: target.timeout,
    };
    while is_closed_by_a_listener(target.admin(), deadline).map_err(still_running)? {
        std::thread::sleep(PAUSE);
    }
    print(
        target.output,
        &json!({"stopped": true}),
        |_| "stopped\n".to_owned(),
        output,
    )
}
