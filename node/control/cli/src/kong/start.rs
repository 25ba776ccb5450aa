//! `kong start`, `restart`, `docker-start`, `prepare` and `check`. They read the settings from Kong's usual locations,
//! and choose a data directory for the node. `start` runs the node as a separate background process, unless
//! `nginx_daemon` is off.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{Access, access};
use rustix::process::getuid;
use troop_settings::{Database, Loaded, SettingOrigin, Settings, protection_in_template};

use super::arguments::Arguments;
use super::error::KongError;
use super::running::find;
use crate::daemon::{Daemon, Started};
use crate::start::StartArgs;
use crate::starter::Starter;

const DEFAULT_PREFIX: &str = "/usr/local/kong";
const DEFAULT_FILES: [&str; 2] = ["/etc/kong/kong.conf", "/etc/kong.conf"];
/// The volume that the container image declares for the node's data. It outlives the container, as Kong's database
/// does.
const VOLUME: &str = "/var/lib/troop";

pub(super) type Environment = [(String, String)];

/// The Kong installation on which a `kong` command operates: its prefix directory and its settings file.
pub(super) struct Instance {
    /// Kong's prefix directory, which holds the pid file and the logs of a running node.
    pub(super) prefix: PathBuf,
    pub(super) conf: Option<PathBuf>,
    /// The prefix that the `env` vault adds to the names of environment variables.
    pub(super) vault_prefix: Option<String>,
    in_foreground: bool,
}

impl Instance {
    pub(super) fn new(arguments: &Arguments, environment: &Environment) -> Result<Self, KongError> {
        let is_named = environment
            .iter()
            .any(|(name, value)| name == "TROOP_CONF" && !value.is_empty());
        let defaults = DEFAULT_FILES.map(PathBuf::from).into_iter();
        let conf = match arguments.option("--conf") {
            Some(path) => Some(PathBuf::from(path)),
            None => defaults.filter(|_| !is_named).find(|path| path.exists()),
        };
        let text = match &conf {
            Some(path) => troop_text::read(path).map_err(|source| file_error(path, source))?,
            None => String::new(),
        };
        let setting = |name: &str| kong_setting(name, environment, &text);
        let prefix = arguments.option("--prefix").map(str::to_owned);
        let prefix = prefix.or_else(|| setting("prefix"));
        let daemon = setting("nginx_daemon");
        let troop_variable = environment
            .iter()
            .find(|(name, _)| name == "TROOP_VAULT_ENV_PREFIX");
        Ok(Instance {
            prefix: PathBuf::from(prefix.as_deref().unwrap_or(DEFAULT_PREFIX)),
            conf,
            vault_prefix: troop_variable
                .map(|(_, value)| value.clone())
                .or_else(|| setting("vault_env_prefix"))
                .filter(|prefix| prefix != "NONE"),
            in_foreground: daemon.is_some_and(|value| !matches!(value.as_str(), "on" | "true")),
        })
    }

    /// Returns the start arguments and the loaded settings for the node, and chooses a data directory if none is
    /// configured.
    fn node(&self, environment: &Environment) -> Result<(StartArgs, Loaded), KongError> {
        let mut args = reading(self.conf.as_deref());
        let loaded = args.load(environment)?;
        if !self.has_data_dir(&loaded) {
            let directory = if volume() == Some(true) {
                PathBuf::from(VOLUME)
            } else {
                self.data_dir()
            };
            args.given.push(("data_dir", directory.display().to_string()));
        }
        let loaded = args.load(environment)?;
        args.starter = Starter::Kong(self.prefix.clone());
        Ok((args, loaded))
    }

    /// Returns the default data directory inside Kong's prefix directory.
    fn data_dir(&self) -> PathBuf {
        self.prefix.join("troop-data")
    }

    /// Returns whether the user has set troop's `data_dir` explicitly, rather than through Kong's `prefix`.
    fn has_data_dir(&self, loaded: &Loaded) -> bool {
        let mut settings = loaded.effective.iter();
        let is_set =
            settings.any(|setting| setting.name == "data_dir" && setting.origin != SettingOrigin::Default);
        is_set && loaded.settings.data_dir != self.data_dir()
    }
}

/// Returns the start arguments that read `conf` as a Kong settings file. Without `conf`, troop's own settings file is
/// read, with troop's strict rules.
fn reading(conf: Option<&Path>) -> StartArgs {
    StartArgs {
        conf: conf.map(Path::to_owned),
        is_kong_conf: conf.is_some(),
        ..StartArgs::default()
    }
}

fn print_warnings(loaded: &Loaded, errors: &mut dyn Write) -> Result<(), KongError> {
    for warning in &loaded.warnings {
        writeln!(errors, "warning: {warning}")?;
    }
    Ok(())
}

/// Looks up a Kong setting that only the `kong` CLI uses. The `KONG_*` environment variable takes precedence over the
/// settings file.
fn kong_setting(name: &str, environment: &Environment, file: &str) -> Option<String> {
    let variable = format!("KONG_{}", name.to_uppercase());
    let in_environment = environment.iter().find(|(name, _)| *name == variable);
    let in_file = || {
        let mut lines = file
            .lines()
            .filter_map(|line| line.split('#').next()?.split_once('='));
        lines.rfind(|(key, _)| key.trim() == name).map(|(_, value)| value)
    };
    let value = in_environment.map(|(_, value)| value.as_str()).or_else(in_file)?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Implements `kong docker-start`, and returns the arguments with which the node runs in this process. Warns if the
/// data directory is not on a mounted volume.
pub(super) fn in_container(
    instance: &Instance,
    environment: &Environment,
    errors: &mut dyn Write,
) -> Result<StartArgs, KongError> {
    let (args, loaded) = instance.node(environment)?;
    let directory = &loaded.settings.data_dir;
    if loaded.settings.database != Some(Database::Off) && !directory.ancestors().any(is_mounted) {
        writeln!(
            errors,
            "warning: the configuration is stored in {} inside the container and is lost with it: {}",
            directory.display(),
            advice(volume())
        )?;
    }
    Ok(args)
}

/// Returns whether the current user can write to [`VOLUME`], or `None` if nothing is mounted there.
fn volume() -> Option<bool> {
    is_mounted(Path::new(VOLUME)).then(|| access(VOLUME, Access::WRITE_OK).is_ok())
}

/// Returns a hint on how to persist a configuration whose data directory is not on a volume.
pub(super) fn advice(volume: Option<bool>) -> String {
    match volume {
        None => format!("mount a volume at {VOLUME}"),
        Some(true) => "mount a volume there".to_owned(),
        // Docker creates a missing host directory with root as its owner.
        Some(false) => format!(
            "{VOLUME} is mounted, but user {} cannot write there; make this user its owner",
            getuid().as_raw()
        ),
    }
}

/// Returns whether `path` is a mount point other than `/`.
fn is_mounted(path: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    path != Path::new("/") && points.any(|point| Path::new(point) == path)
}

/// Implements `kong start`. Returns the start arguments if the node should run in this process, or `None` if it was
/// started in the background.
pub(super) fn start(
    instance: &Instance,
    environment: &Environment,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<Option<StartArgs>, KongError> {
    if find(&instance.prefix).is_some() {
        return Err(KongError::AlreadyRunning(instance.prefix.clone()));
    }
    let (args, loaded) = instance.node(environment)?;
    if instance.in_foreground {
        return Ok(Some(args));
    }
    // Print the warnings here, because the background node writes them only to its log file.
    print_warnings(&loaded, errors)?;
    start_daemon(instance)?;
    writeln!(output, "Kong started")?;
    Ok(None)
}

/// Starts `kong start` again in the background, and returns when the node serves its APIs.
fn start_daemon(instance: &Instance) -> Result<(), KongError> {
    let logs = instance.prefix.join("logs");
    fs::create_dir_all(&logs).map_err(|source| file_error(&logs, source))?;
    let open = |name: &str| {
        let path = logs.join(name);
        let file = File::options()
            .create(true)
            .append(true)
            .read(true)
            .mode(0o600)
            .open(&path);
        file.map_err(|source| file_error(&path, source))
    };
    let (requests, log) = (open("access.log")?, open("error.log")?);
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg0("kong")
        .arg("start")
        .arg("--prefix")
        .arg(&instance.prefix);
    if let Some(conf) = &instance.conf {
        command.arg("--conf").arg(conf);
    }
    command
        .env("KONG_NGINX_DAEMON", "off")
        .stdin(Stdio::null())
        .stdout(requests);
    let mut daemon = Daemon::spawn(command, log)?;
    match daemon.wait_until(|| find(&instance.prefix).is_some())? {
        Started::Ready => Ok(()),
        started => Err(KongError::NotStarted {
            timed_out: started == Started::TimedOut,
            log: daemon.log_tail()?,
        }),
    }
}

/// Fails if the nginx template contains access protection. troop ignores templates, so that protection would silently
/// be lost. A missing file passes.
pub(super) fn check_template(file: &str) -> Result<(), KongError> {
    let refused = |reason| KongError::Template {
        file: file.to_owned(),
        reason,
    };
    if !Path::new(file).exists() {
        return Ok(());
    }
    let text = troop_text::read(file).map_err(|error| refused(error.to_string()))?;
    protection_in_template(&text).map(refused).map_or(Ok(()), Err)
}

/// Implements `kong prepare`, which validates the settings and creates the prefix directory.
pub(super) fn prepare(instance: &Instance, environment: &Environment) -> Result<(), KongError> {
    instance.node(environment)?;
    fs::create_dir_all(&instance.prefix).map_err(|source| file_error(&instance.prefix, source))
}

/// Implements `kong check`, which validates the settings and prints their warnings.
pub(super) fn check(
    conf: Option<&Path>,
    environment: &Environment,
    errors: &mut dyn Write,
) -> Result<(), KongError> {
    print_warnings(&reading(conf).load(environment)?, errors)
}

pub(super) fn settings(conf: Option<&Path>, environment: &Environment) -> Result<Settings, KongError> {
    Ok(reading(conf).load(environment)?.settings)
}

pub(super) fn file_error(path: &Path, source: std::io::Error) -> KongError {
    KongError::File {
        path: path.to_owned(),
        source,
    }
}
