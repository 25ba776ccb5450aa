//! The pages that list exit codes, health codes, causes, warnings, log variables and feature levels.

use super::page::{check, table};
use crate::plugins::bundled;
use troop_api_types::{cluster::ReasonCode, impact::FindingKind};
use troop_reason::Reason;
use troop_schema::{Code, Descriptors, feature_level::listing::features_of};
use troop_store::feature_level::{BASE_LEVEL, KNOWN_LEVEL};
use troop_telemetry::{request_variables, session_variables};
use troop_traffic::Cause;

#[test]
fn the_reference_page_of_exit_codes_is_current() {
    let rows = troop_cli::exit::MEANINGS
        .iter()
        .map(|(code, meaning)| [code.to_string(), (*meaning).to_owned()]);
    let table = table(["exit code", "meaning"], rows);
    check(
        "exit-codes.md",
        &format!(
            "# Exit codes

The [`troop` commands](cli.md) use these exit codes. When invoked as [`kong`](../kong/containers.md), troop uses only the
exit codes 0 and 1.

{table}"
        ),
    );
}

#[test]
fn the_reference_page_of_health_codes_is_current() {
    let rows = ReasonCode::ALL.iter().map(|code| {
        [
            format!("`{}`", code.as_str()),
            code.severity().as_str().to_owned(),
            code.meaning().to_owned(),
        ]
    });
    let table = table(["code", "severity", "meaning"], rows);
    check(
        "health-codes.md",
        &format!(
            "# Health codes

Each problem that `troop status` reports in its [verdict](verdict.md) has one of these codes. A problem makes a health
probe fail only where the table says so.

{table}"
        ),
    );
}

#[test]
fn the_reference_page_of_findings_is_current() {
    let rows = FindingKind::MEANINGS
        .iter()
        .map(|(kind, meaning)| [format!("`{kind}`"), (*meaning).to_owned()]);
    let table = table(["kind", "meaning"], rows);
    check(
        "findings.md",
        &format!(
            "# Kinds of findings

Each finding of a [preview](preview.md) has one of these values in its field `kind`. Its field `harmful` says whether it
stops `--fail-on-impact`. Later versions may add kinds.

{table}"
        ),
    );
}

#[test]
fn the_reference_page_of_causes_is_current() {
    let causes = Cause::ALL.iter().map(|cause| {
        [
            format!("`{}`", cause.as_str()),
            cause.source().as_str().to_owned(),
            cause.meaning().to_owned(),
        ]
    });
    let reasons = Reason::ALL
        .iter()
        .map(|reason| [format!("`{}`", reason.as_str()), reason.text().to_owned()]);
    let causes = table(["cause", "source", "meaning"], causes);
    let reasons = table(["reason", "meaning"], reasons);
    check(
        "causes.md",
        &format!(
            "# Causes of errors

Every 4xx and 5xx, and every response that troop makes itself, has one of these causes, and a `source` that says who is
responsible. Scripts should read `cause` and `reason`, not `message`.

{causes}
## Late errors

A status says only how a response began. An exchange that fails afterwards, a failed TCP session, and a client that gives up
waiting are *late errors*. Reports list them in `late_errors`, each with the status that it would have had. The access log
has the cause in `$outcome`, and `troop tail` prints a second line for the request.

A client that closes a stream or leaves a download causes no error. The health verdict ignores `idle_timeout` and `cut`,
and counts `client_gave_up` only if at least a quarter of a service's clients give up.

## Reasons

When a bundled plugin that authenticates, authorizes or limits refuses a request, it gives one of these reasons. The
`message` adds details, such as the expected and the received value of a claim. The client receives neither.

{reasons}"
        ),
    );
}

#[test]
fn the_reference_page_of_warning_codes_is_current() {
    let rows = Code::ALL
        .iter()
        .map(|code| [format!("`{}`", code.name()), code.meaning().to_owned()]);
    let table = table(["code", "cause"], rows);
    check(
        "warning-codes.md",
        &format!(
            "# Warning codes

Each [configuration warning](lint.md) has one of these codes, listed from most to least serious. The warning itself says
how to fix the configuration.

{table}"
        ),
    );
}

#[test]
fn the_reference_page_of_log_variables_is_current() {
    let row = |(names, value): (&[&str], &str)| [format!("`${}`", names.join("` or `$")), value.to_owned()];
    let requests = table(["variable", "value"], request_variables().map(row));
    let sessions = table(["variable", "value"], session_variables().map(row));
    check(
        "log-variables.md",
        &format!(
            "# Log variables

You can use these variables in your own [format of the access log](../operate/logs.md). A missing value appears as `-`.

## HTTP requests

`$http_NAME` stands for any request header that does not carry credentials.

{requests}
## TCP and UDP sessions

{sessions}"
        ),
    );
}

#[test]
fn the_reference_page_of_feature_levels_is_current() {
    let plugins = Descriptors::of(bundled().iter().map(|plugin| plugin.schema()));
    let rows = (BASE_LEVEL + 1..=KNOWN_LEVEL).flat_map(|level| {
        let features = features_of(level, &plugins).into_iter();
        features.map(move |feature| [level.to_string(), feature])
    });
    let table = table(["feature level", "feature that needs this level"], rows);
    check(
        "feature-levels.md",
        &format!(
            "# Feature levels

A feature works only if all nodes support its [feature level](../operate/upgrade.md#feature-levels). A field needs its
level only while it differs from its default. Everything that is not listed here works at level {BASE_LEVEL}, the lowest.

{table}"
        ),
    );
}
