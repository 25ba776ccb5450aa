//! Starts the components of a node in order, runs them, and stops them in reverse. Raft and the peer port have their
//! own async runtime, so that the Admin API and the proxy cannot delay heartbeats. The proxy's workers are separate
//! threads.

mod control;
mod duties;
mod installed_plugins;
mod joining;
mod ledger;
mod open_store;
mod proxy;
mod reload;
mod reset_key;
mod rollouts;
mod start_steps;

use crate::{
    admin::{
        api_servers::{ApiServers, HeldSockets},
        api_tls::ApiTls,
        kong_listeners,
    },
    host::address::{self, BoundListeners},
    initial_config::declarative_config::DeclarativeConfig,
    options::{error_pages, part_options, request_logs::RequestLogs},
    stop::{DrainTimes, stop},
};
use anyhow::{Context, Result, anyhow};
use control::Control;
use open_store::OpenStore;
use reload::Reloader;
use start_steps::StartSteps;
use std::{process::ExitCode, sync::Arc, time::Duration};
use tokio::runtime::{Builder, Runtime};
use troop_admin::StatusApi;
use troop_backup::Target;
use troop_cli::{StartArgs, environment};
use troop_cluster::{bootstrap::BootstrapError, data_dir::DataDirError, token::JoinToken};
use troop_gateway::{ErrorPages, Gateway};
use troop_replica::{ExitReason, Process, Replica, STOP_TIMEOUT, Started};
use troop_runtime::{Reloads, listen_to_signals, service_manager};
use troop_settings::{Loaded, Settings};
use troop_telemetry::LogLevelHandle;

/// The number of threads of the control plane's runtime. Two are enough, because Admin API requests are short and
/// mostly wait for the Raft log.
const CONTROL_THREADS: usize = 2;
/// If no readiness check arrived within this time before shutdown, the node assumes that it has no load balancer and
/// skips the `drain_notice` delay. Load balancers check more often than this.
const READINESS_RECENT: Duration = Duration::from_secs(30);

/// Loads and validates the settings. `troop settings` uses the same function to check them.
pub fn prepare(args: &StartArgs) -> Result<(Loaded, Prepared)> {
    let loaded = address::without_missing_ipv6(args.load(&environment())?);
    let prepared = Prepared::read(args, &loaded.settings)?;
    Ok((loaded, prepared))
}

const OLD_CLUSTER: &str = "the cluster runs a release before 0.6.0, which this release does not work with: upgrade it through 0.6.0. This node can start with its previous release or with 0.6.0";

/// Runs a node until it is told to stop.
pub fn start(args: &StartArgs) -> ExitCode {
    if let Err(error) = troop_runtime::catch_reload_signals() {
        return report_error(troop_cli::exit::FAILED, &error);
    }
    troop_runtime::inherit_sockets();
    let (loaded, prepared) = match prepare(args) {
        Ok(prepared) => prepared,
        Err(error) => return report_error(troop_cli::exit::USAGE, &*error),
    };
    match run(&loaded, prepared) {
        Ok(ExitReason::Stopped) => ExitCode::SUCCESS,
        Ok(ExitReason::Removed) => ExitCode::from(troop_cli::exit::REMOVED),
        Ok(ExitReason::Duplicate | ExitReason::Abandoned) => ExitCode::from(troop_cli::exit::FAILED),
        Ok(ExitReason::OldCluster) => report_error(troop_cli::exit::FAILED, &*anyhow::anyhow!(OLD_CLUSTER)),
        Err(error) => report_error(exit_code_of(&error), &*crate::host::full_disk::with_hint(error)),
    }
}

/// Returns the exit code for a startup error. A removed node gets a distinct code, which tells its supervisor not to
/// restart it.
fn exit_code_of(error: &anyhow::Error) -> u8 {
    match error.downcast_ref() {
        Some(BootstrapError::DataDir(DataDirError::Removed { .. })) => troop_cli::exit::REMOVED,
        Some(BootstrapError::NoToken { .. }) => troop_cli::exit::USAGE,
        _ => troop_cli::exit::FAILED,
    }
}

fn run(loaded: &Loaded, prepared: Prepared) -> Result<ExitReason> {
    crate::host::memory_limit::apply(&loaded.settings, part_options::workers(loaded.settings.workers));
    let log_level_handle = troop_telemetry::init_logging(
        loaded.settings.log_level.as_filter(),
        part_options::log_format(&loaded.settings),
    )?;
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    crate::host::allocator::purge_in_background();
    crate::host::allocator::serve_count();
    // An error means that the same provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let raft = runtime("raft", troop_raft_store::options::RUNTIME_THREADS)?;
    let control = runtime("control", CONTROL_THREADS)?;
    let declarative_config = DeclarativeConfig::read(&loaded.settings)?;
    let store = OpenStore::default();
    let running = run_parts(
        loaded,
        log_level_handle,
        prepared,
        declarative_config,
        &raft,
        &store,
    );
    let exit_reason = control.block_on(running);
    raft.shutdown_timeout(STOP_TIMEOUT);
    control.shutdown_timeout(STOP_TIMEOUT);
    store.end_background_work();
    let (exit_reason, held) = exit_reason?;
    held.close_at_process_exit();
    Ok(exit_reason)
}

/// Prints why the process could not start: the error and its causes, without repetitions.
pub fn report_error(code: u8, error: &(dyn std::error::Error + 'static)) -> ExitCode {
    let text = troop_stdx::with_causes(error);
    troop_telemetry::write_stderr(format!("troop: {}\n", troop_stdx::escaped_lines(&text)).as_bytes());
    ExitCode::from(code)
}

/// Settings that need parsing beyond the settings file. They are read before anything starts.
pub struct Prepared {
    token: Option<JoinToken>,
    request_logs: RequestLogs,
    error_pages: ErrorPages,
    args: StartArgs,
}

impl Prepared {
    fn read(args: &StartArgs, settings: &Settings) -> Result<Self> {
        troop_client::set_forward_proxy(settings.forward_proxy.as_ref().map(|proxy| proxy.expose()))?;
        Ok(Prepared {
            token: join_token(settings)?,
            request_logs: RequestLogs::read(settings)?,
            error_pages: error_pages::read(settings)?,
            args: args.clone(),
        })
    }
}

fn join_token(settings: &Settings) -> Result<Option<JoinToken>> {
    let token = settings.token.as_ref().map(|token| token.expose().parse());
    token.transpose().map_err(|error| anyhow!("token: {error}"))
}

pub fn runtime(name: &str, threads: usize) -> Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .with_context(|| format!("starting the {name} runtime"))
}

async fn run_parts(
    loaded: &Loaded,
    log_level_handle: LogLevelHandle,
    prepared: Prepared,
    declarative_config: Option<DeclarativeConfig>,
    raft: &Runtime,
    open_store: &OpenStore,
) -> Result<(ExitReason, HeldSockets)> {
    let process = &Process::new(loaded, raft.handle(), troop_stdx::memory::sizes().limit_bytes);
    listen_to_signals(process.shutdown.clone())?;
    let settings = process.settings;
    // Listen for SIGHUP now, so that a signal during startup causes a reload afterwards.
    let reloads = Reloads::listen()?;
    let BoundListeners { peer, apis } = address::bind(settings)?;
    let api_tls = ApiTls::read(settings)?;
    let backup_target = Target::of(settings)?;
    service_manager::starting("opening the data directory, or waiting to join the cluster");
    let Some(joining) = joining::prepare(process, peer, prepared.token).await? else {
        return Ok((ExitReason::Stopped, HeldSockets::default()));
    };
    let steps = StartSteps {
        process,
        open_store,
        declarative_config,
        request_logs: prepared.request_logs,
        error_pages: prepared.error_pages,
        api_tls: &api_tls,
    };
    let (replica, plugins, proxy) = match troop_replica::start(process, joining, steps).await? {
        Started::Serving(replica, plugins, proxy) => (replica, plugins, proxy),
        Started::Ended(exit_reason) => return Ok((exit_reason, HeldSockets::default())),
    };
    let plugins = &plugins;
    let listeners = &kong_listeners::all(
        settings,
        &proxy.gateway,
        [&apis.admin, &apis.status],
        &apis.console,
    );
    let control = Control {
        process,
        replica: &replica,
        plugins,
        proxy: &proxy,
        backups: duties::start_backups(process, &replica, backup_target),
        log_level: duties::follow_log_level(process, log_level_handle, &proxy.gateway),
        kubernetes: duties::start_kubernetes(process, &replica, plugins, &proxy)?,
        listeners,
    };
    let reloader = Reloader {
        args: prepared.args.clone(),
        in_effect: process.in_effect.clone(),
        workers: Arc::clone(&proxy.gateway.control),
        lua: Arc::clone(&plugins.lua),
        log_level: Arc::clone(&control.log_level),
    };
    let (api_servers, status_api) = control.open(apis, &api_tls).await?;
    // A command that waits for this node must not report a start that ends at once.
    if prepared.args.starter != troop_cli::Starter::Foreground
        && troop_cluster::startup::is_in_old_cluster(&replica.cluster).await
    {
        return Ok(serve(process, replica, proxy.gateway, api_servers, &status_api).await);
    }
    // Flush the log first, because `--detach` prints the warnings that are in it when the node reports readiness.
    // Blocking is fine, because this thread runs no other task.
    troop_telemetry::flush_logs(troop_telemetry::LogWriter::EXIT_TIMEOUT);
    if let Err(warning) = prepared.args.starter.tell_ready(settings, listeners) {
        tracing::warn!("{warning}");
    }
    // Report readiness without waiting for a quorum, so that the members of a stopped cluster can be started one after
    // another.
    service_manager::ready(reload::SERVING);
    process.spawn("settings reload", reloader.run(reloads));
    Ok(serve(process, replica, proxy.gateway, api_servers, &status_api).await)
}

/// Waits until the node has to exit, and then stops its components.
async fn serve(
    process: &Process<'_>,
    replica: Replica,
    gateway: Gateway,
    api_servers: ApiServers,
    status_api: &StatusApi,
) -> (ExitReason, HeldSockets) {
    let exit_reason = replica.wait_for_exit(process).await;
    service_manager::stopping();
    if matches!(exit_reason, ExitReason::Duplicate) {
        // Another process is running with this node's identity and votes in its name, so stop Raft immediately.
        replica.store.stop().await;
    }
    let has_readiness_checks = status_api.was_requested_within(READINESS_RECENT);
    let settings = process.in_effect.borrow().settings.clone();
    let times = DrainTimes {
        notice: if has_readiness_checks {
            settings.drain_notice
        } else {
            Duration::ZERO
        },
        timeout: settings.drain_timeout,
    };
    let held = stop(times, process, replica, gateway, api_servers).await;
    (exit_reason, held)
}
