//! `troop stop`: stops a node and waits until the process has ended. The Admin API's socket closes with the
//! process and not before, so a script may start the next one, or move the data directory.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::args::Target;
use crate::columns::print;
use crate::connect::is_closed_by_a_listener;
use crate::error::CommandError;

/// Between two connections, so that a node that closes each at once is not kept busy.
const PAUSE: Duration = Duration::from_millis(10);

pub(super) fn run(target: &Target, output: &mut dyn Write) -> Result<(), CommandError> {
    target.require_one("stop")?;
    let deadline = Instant::now() + target.timeout;
    target.post("/troop/stop", &json!({}))?;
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
