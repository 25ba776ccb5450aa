//! The `kong` compatibility CLI, which is used when the binary is invoked under that name. It provides the commands
//! that containers, Helm charts and scripts call, with Kong's messages and exit codes. These commands take no address,
//! so they find the running node through files in Kong's prefix directory (see [`running`]).

mod arguments;
mod config;
mod drain;
mod error;
mod running;
mod start;
mod stop;
mod vault;

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Write};
use std::path::Path;

pub(crate) use running::{announce, announce_reload};

use self::arguments::Arguments;
use self::error::KongError;
use self::start::Instance;
use crate::args::Tables;
use crate::escaping::Escaping;
use crate::exit;
use crate::start::{StartArgs, environment};

/// Kong: the version that `kong version` prints. Scripts compare it, so it must match the version that the Admin API
/// reports.
const KONG_VERSION: &str = "3.9.1";

const USAGE: &str = "\
usage: kong COMMAND [OPTIONS]

  start, docker-start         run a node; in the foreground with KONG_NGINX_DAEMON=off, or as docker-start
  stop, quit, restart         end a node at once, after its open requests, or replace it
  reload                      read the settings and the declarative configuration again
  drain                       report that the node is not ready for new clients; it keeps serving
  health                      exit code 0 if the node works
  version                     Kong's version that troop is compatible with
  check [FILE]                validate a settings file
  prepare                     validate the settings and make the prefix directory
  migrations COMMAND          nothing: there is no database to migrate
  config parse|db_import FILE, config db_export|init [FILE]
  vault get REFERENCE         print the value of env/NAME or {vault://env/NAME}

  -c, --conf FILE             settings file [default: /etc/kong/kong.conf if it exists]
  -p, --prefix DIRECTORY      directory of the node's files [default: KONG_PREFIX, or /usr/local/kong]
  -t, --timeout SECONDS       quit: how long open requests may take [default: 10]
  -w, --wait SECONDS          quit: how long to wait before it [default: 0]

This is troop, called by the name kong. `troop --help` lists the commands of troop.
";

/// Returns whether the binary was invoked as `kong`, or as `kong-health`, the health check of Kong's images.
pub(crate) fn is_called(program: &OsStr) -> bool {
    matches!(name_of(program), Some("kong" | "kong-health"))
}

fn name_of(program: &OsStr) -> Option<&str> {
    Path::new(program).file_name()?.to_str()
}

/// Runs a `kong` command. Returns `Ok` with the start arguments if a node should run in this process, and otherwise
/// `Err` with the exit code, which may be 0.
pub(crate) fn run(
    args: Vec<OsString>,
    tables: Tables<'_>,
    output: &mut Escaping<'_>,
    errors: &mut dyn Write,
) -> Result<StartArgs, u8> {
    match run_command(args, tables, output, errors) {
        Ok(Some(start)) => Ok(start),
        Ok(None) => Err(exit::OK),
        Err(error) => {
            // If standard error is closed, there is no place left to report to.
            let _ = errors.write_all(format!("Error: {}\n", error.printable()).as_bytes());
            Err(exit::FAILED)
        }
    }
}

fn run_command(
    args: Vec<OsString>,
    tables: Tables<'_>,
    output: &mut Escaping<'_>,
    errors: &mut dyn Write,
) -> Result<Option<StartArgs>, KongError> {
    let is_health = args
        .first()
        .is_some_and(|name| name_of(name) == Some("kong-health"));
    let arguments = Arguments::parse(args.into_iter().skip(1))?;
    let environment = environment();
    let instance = Instance::new(&arguments, &environment)?;
    let words = match is_health {
        true => vec!["health"],
        false => arguments.words(),
    };
    if let Some(file) = arguments.option("--nginx-conf") {
        if matches!(
            words.first(),
            Some(&("docker-start" | "start" | "restart" | "prepare"))
        ) {
            start::check_template(file)?;
        }
        writeln!(
            errors,
            "warning: --nginx-conf {file} is ignored: troop has no nginx templates"
        )?;
    }
    match words.as_slice() {
        _ if arguments.has("--help") => output.write_all(USAGE.as_bytes())?,
        // Extra words after a command are ignored, as in Kong. Compose files often pass `kong migrations up && kong
        // migrations finish` without a shell.
        ["docker-start", ..] => return start::in_container(&instance, &environment, errors).map(Some),
        ["start", ..] => return start::start(&instance, &environment, output, errors),
        ["restart", ..] => {
            stop::stop_if_running(&instance.prefix)?;
            return start::start(&instance, &environment, output, errors);
        }
        ["stop", ..] => stop::stop(&instance.prefix, output)?,
        ["quit", ..] => stop::quit(&instance.prefix, &arguments, output)?,
        ["reload", ..] => stop::reload(&instance.prefix, output, errors)?,
        ["health", ..] => running::health(&instance.prefix, output)?,
        ["version", ..] => version(arguments.has("--all"), output)?,
        ["check", file, ..] => {
            start::check(Some(Path::new(file)), &environment, errors)?;
            writeln!(output, "configuration at {file} is valid")?;
        }
        ["check"] => {
            start::check(instance.conf.as_deref(), &environment, errors)?;
            writeln!(output, "configuration is valid")?;
        }
        ["prepare", ..] => start::prepare(&instance, &environment)?,
        ["migrations", command, ..] => migrations(command, output)?,
        ["drain", ..] => drain::run(&instance.prefix, output, errors)?,
        ["vault", "get", reference, ..] => {
            let output = output.exact_unless(io::stdout().is_terminal());
            vault::get(reference, &instance, &environment, output)?;
        }
        ["vault", "get"] => return Err(KongError::Usage("expected a vault reference".to_owned())),
        ["hybrid", ..] => return Err(KongError::NoHybridMode),
        ["config", rest @ ..] => config::run(
            rest,
            arguments.has("--yes"),
            &instance,
            &environment,
            tables,
            output,
            errors,
        )?,
        [] => return Err(KongError::Usage("a command is missing".to_owned())),
        [other, ..] => return Err(KongError::Usage(format!("unknown command {other}"))),
    }
    Ok(None)
}

fn version(all: bool, output: &mut dyn Write) -> Result<(), KongError> {
    if all {
        writeln!(output, "Kong: {KONG_VERSION}")?;
        writeln!(output, "troop: {}", env!("CARGO_PKG_VERSION"))?;
    } else {
        writeln!(output, "{KONG_VERSION}")?;
    }
    Ok(())
}

/// Implements `kong migrations` as a no-op. Kong: these commands also succeed when there is nothing to do, and
/// deployment jobs rely on that.
fn migrations(command: &str, output: &mut dyn Write) -> Result<(), KongError> {
    let text = match command {
        "bootstrap" | "up" | "finish" | "list" => "no migrations: troop stores its configuration itself",
        "reset" => "nothing was reset: troop has no external database",
        "status" => r#"{"needs_bootstrap":false,"executed_migrations":[]}"#,
        other => return Err(KongError::Usage(format!("unknown command migrations {other}"))),
    };
    Ok(writeln!(output, "{text}")?)
}

#[cfg(test)]
mod tests;
