//! schemathesis checks the Admin API against its OpenAPI document.

use super::{file, python, run, with_follower};

/// Time limit. The seed is fixed, but slower machines cover less in this time.
const SECONDS: &str = "50";

#[test]
#[ignore = "needs the Python clients"]
fn every_response_matches_the_openapi_document() {
    with_follower(|_, url| {
        let mut command = python();
        command.arg(file("conform.py")).args([url, SECONDS]);
        run(command).expecting(0);
    });
}
