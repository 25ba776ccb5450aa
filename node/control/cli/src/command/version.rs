//! `troop version`: the version, and the Kong release with the same Admin API.

use std::io::Write;

use serde_json::json;

use crate::args::Output;
use crate::columns::print;
use crate::error::CommandError;

const KONG: &str = "3.9.1";

pub(super) fn run(format: Output, output: &mut dyn Write) -> Result<(), CommandError> {
    let version = env!("CARGO_PKG_VERSION");
    let document = json!({"version": version, "kong": KONG});
    print(
        format,
        &document,
        |_| format!("troop {version} (Admin API of Kong {KONG})\n"),
        output,
    )
}
