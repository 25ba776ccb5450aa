//! Starts the parts of a node in order, runs them, and stops them in reverse. Raft and the peer port have
//! their own runtime, so that the Admin API and the proxy cannot delay heartbeats; the proxy's workers are
//! separate threads.
//!
//! A restarted node serves its stored configuration at once, also alone. A new node catches up with the
//! cluster first.

use crate::{
    address,
    admin_access::AdminAccess,
    admin_cluster::AdminCluster,
    admin_logins::AdminLogins,
    admin_node::{AdminNode, effective},
    api_servers::{Api, ApiServers, HeldSockets, apis, traced},
    api_tls::ApiTls,
    backups::{AdminBackups, BackupNode},
    cluster_tasks, counter_sync,
    declarative_config::DeclarativeConfig,
    encryption::{self, AdminEncryption},
    error_pages, expiry, flavor_check, kong_configuration, kong_database, kong_listeners, listeners,
    log_level::LogLevel,
    lua_plugins::LuaPlugins,
    metrics::Metrics,
    node_queries::NodeQueries,
    open_files, part_options, plugins,
    request_logs::{RequestLogs, make_log_directories},
    stop::{DrainTimes, STOP_TIMEOUT, end, stop},
};
use anyhow::{Context, Result, anyhow};
use std::{process::ExitCode, sync::Arc, time::Duration};
use tokio::runtime::{Builder, Runtime};
use troop_admin::Service;
use troop_backup::{Backups, Target};
use troop_cli::{StartArgs, Starter, environment};
use troop_cluster::{
    bootstrap::{self, BootstrapError, Bootstrapped, JoinOptions},
    cluster::{Cluster, ClusterAddresses, Departure},
    cluster_secret::ClusterSecret,
    connect::PeerConnector,
    data_dir::{DataDir, DataDirError},
    retention,
    token::JoinToken,
};
use troop_gateway::{ErrorPages, Gateway};
use troop_plugin_api::Node;
use troop_raft_store::RaftStore;
use troop_runtime::{Shutdown, TaskSet, hostname, listen_to_signals};
use troop_schema::Registry;
use troop_settings::{Loaded, Settings};
use troop_telemetry::{LogLevelHandle, trace::Spans};
use uuid::Uuid;

/// Threads of the control runtime: Admin requests are short and mostly wait for the log.
const CONTROL_THREADS: usize = 2;
/// A load balancer checks readiness more often than this. If none did, the drain notice is skipped.
const READINESS_RECENT: Duration = Duration::from_secs(30);

/// Reads the settings. `troop settings` checks them in this way, too.
pub fn prepare(args: &StartArgs) -> Result<(Loaded, Prepared)> {
    let loaded = crate::ipv6::leave_out_missing(args.load(&environment())?);
    let prepared = Prepared::read(args, &loaded.settings)?;
    Ok((loaded, prepared))
}

/// Runs a node until it is told to stop.
pub fn start(args: &StartArgs) -> ExitCode {
    let (loaded, prepared) = match prepare(args) {
        Ok(prepared) => prepared,
        Err(error) => return report_error(troop_cli::exit::USAGE, &*error),
    };
    match run(&loaded, prepared) {
        Ok(ExitReason::Stopped) => ExitCode::SUCCESS,
        Ok(ExitReason::Removed) => ExitCode::from(troop_cli::exit::REMOVED),
        Ok(ExitReason::Duplicate) => ExitCode::from(troop_cli::exit::FAILED),
        Err(error) => report_error(exit_code_of(&error), &*crate::full_disk::with_advice(error)),
    }
}

/// The exit code tells a supervisor not to restart a removed node.
fn exit_code_of(error: &anyhow::Error) -> u8 {
    match error.downcast_ref() {
        Some(BootstrapError::DataDir(DataDirError::Removed { .. })) => troop_cli::exit::REMOVED,
        Some(BootstrapError::NoToken { .. }) => troop_cli::exit::USAGE,
        _ => troop_cli::exit::FAILED,
    }
}

fn run(loaded: &Loaded, prepared: Prepared) -> Result<ExitReason> {
    let log_level_handle = troop_telemetry::init_logging(
        loaded.settings.log_level.as_filter(),
        part_options::log_format(&loaded.settings),
    )?;
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    // An error means that the same provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let raft = runtime("raft", troop_raft_store::options::RUNTIME_THREADS)?;
    let control = runtime("control", CONTROL_THREADS)?;
    let declarative_config = DeclarativeConfig::read(&loaded.settings)?;
    let running = run_parts(loaded, log_level_handle, prepared, declarative_config, &raft);
    let exit_reason = control.block_on(running);
    raft.shutdown_timeout(STOP_TIMEOUT);
    control.shutdown_timeout(STOP_TIMEOUT);
    let (exit_reason, held) = exit_reason?;
    held.leave_to_the_kernel();
    Ok(exit_reason)
}

/// Prints why the process could not start: the error and its causes, without repetitions.
#[allow(clippy::print_stderr, reason = "there may be no log yet")]
pub fn report_error(code: u8, error: &(dyn std::error::Error + 'static)) -> ExitCode {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        cause = error.source();
    }
    eprintln!("troop: {}", troop_stdx::escaped_lines(&text));
    ExitCode::from(code)
}

/// Settings that need parsing beyond the settings file. They are read before anything starts.
pub struct Prepared {
    token: Option<JoinToken>,
    request_logs: RequestLogs,
    error_pages: ErrorPages,
    starter: Starter,
}

impl Prepared {
    fn read(args: &StartArgs, settings: &Settings) -> Result<Self> {
        Ok(Prepared {
            token: join_token(settings)?,
            request_logs: RequestLogs::read(settings)?,
            error_pages: error_pages::read(settings)?,
            starter: args.starter.clone(),
        })
    }
}

fn join_token(settings: &Settings) -> Result<Option<JoinToken>> {
    let token = settings.token.as_ref().map(|token| token.expose().parse());
    token.transpose().map_err(|error| anyhow!("token: {error}"))
}

enum ExitReason {
    Stopped,
    Removed,
    Duplicate,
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
) -> Result<(ExitReason, HeldSockets)> {
    let settings = &loaded.settings;
    let Prepared {
        token,
        request_logs,
        error_pages,
        starter,
    } = prepared;
    let shutdown = Shutdown::new();
    let tasks = TaskSet::new();
    listen_to_signals(shutdown.clone())?;

    let bound = address::bind(settings)?;
    let api_tls = ApiTls::read(settings)?;
    let backup_target = Target::of(settings)?;
    let hostname = hostname();
    let advertise = address::advertise(settings, &bound.peer, &settings.join)?;
    let dir = crate::full_disk::open_data_dir(&settings.data_dir)?;
    make_log_directories(settings)?;
    let join_options = JoinOptions {
        name: settings.node_name.clone().unwrap_or_else(|| hostname.clone()),
        advertise: advertise.clone(),
        join: settings.join.iter().map(ToString::to_string).collect(),
        token,
        cluster_secret: settings
            .cluster_secret
            .as_ref()
            .map(|secret| ClusterSecret::new(secret.expose())),
        role: part_options::join_role(settings),
    };
    let bootstrapped = tokio::select! {
        found = bootstrap::load_or_create_identity(&dir, &join_options, &bound.peer, raft.handle()) => found?,
        () = shutdown.draining() => return Ok((ExitReason::Stopped, HeldSockets::default())),
    };

    let counts = counter_sync::new_counters(&bootstrapped);
    let node_uuid = node_uuid(&bootstrapped);
    let node = Node {
        id: node_uuid.to_string(),
        hostname: hostname.clone(),
    };
    let lua = troop_lua::Runtime::new(part_options::lua_options(
        settings,
        kong_configuration::all(loaded),
        node.clone(),
    ));
    let allowed = plugins::allowed(&settings.plugins, &counts, &lua)?;
    let schemas = allowed.plugins.iter().map(|plugin| plugin.schema()).collect();
    let registry = Registry::of_flavor(settings.router_flavor, schemas)
        .context("the plugins' schemas contradict each other")?;
    let plugins = plugins::with_stored(Arc::new(registry), allowed, &lua);
    let (store, connector) = open_store(settings, &dir, &bootstrapped, raft).await?;
    let advertise = address::keep_known(settings, advertise, &store)?;
    let Bootstrapped {
        identity,
        new_authority,
        seeds,
    } = bootstrapped;
    tracing::info!(node_id = identity.node_id(), cluster = %identity.cluster_id(), advertise, "node starting");
    let is_joining = !seeds.is_empty();
    let addresses = ClusterAddresses {
        advertise,
        join: join_options.join,
    };
    let cluster = Cluster::new(
        dir,
        Arc::clone(&store),
        connector,
        addresses,
        join_options.cluster_secret,
        raft.handle().clone(),
    );
    let background = cluster_tasks::start(&cluster, bound.peer, settings, &shutdown, tasks, raft)?;
    let tasks = &background.tasks;
    let (encryption, records) = encryption::start(settings, &cluster, store.clone(), (tasks, &shutdown));
    let registering = Arc::clone(&cluster).bootstrap_or_register(new_authority, seeds);
    tasks.spawn_on(
        "registration",
        raft.handle(),
        shutdown.clone().run_until_stopped(registering),
    );
    let announcing = Arc::clone(&cluster);
    let announcing = async move { announcing.keep_announcing().await };
    tasks.spawn_on(
        "announce",
        raft.handle(),
        shutdown.clone().run_until_stopped(announcing),
    );
    if is_joining && let Some(exit_reason) = catch_up(&cluster, &shutdown).await? {
        end(&store, background, &shutdown).await;
        return Ok((exit_reason, HeldSockets::default()));
    }

    let configuring = async {
        encryption.check().await?;
        plugins::refresh(&plugins, &records).await?;
        let catalog = plugins.catalog().load();
        kong_database::import_once(settings, &cluster, &records, &catalog, &shutdown).await?;
        if let Some(declarative_config) = declarative_config
            && let Some(reloader) = declarative_config.apply(&records, &plugins, is_joining).await?
        {
            reloader.spawn(shutdown.clone(), tasks);
        }
        anyhow::Ok(None)
    };
    let exit_reason = tokio::select! {
        configured = configuring => configured?,
        exit_reason = wait_for_exit(&cluster, &shutdown) => Some(exit_reason),
    };
    if let Some(exit_reason) = exit_reason {
        end(&store, background, &shutdown).await;
        return Ok((exit_reason, HeldSockets::default()));
    }

    let background_work = (tasks, &shutdown);
    crate::full_disk::reserve_space(settings, background_work);
    let lua_plugins =
        LuaPlugins::connect(&lua, settings, &records, plugins.catalog(), background_work).await?;
    let exporter = request_logs.exporter(&node, tasks, &shutdown);
    let spans = exporter.clone().map(|exporter| exporter as Arc<dyn Spans>);
    let mut options = part_options::gateway_options(settings, request_logs.line, spans.clone(), node.clone());
    options.error_pages = error_pages;
    options.session_log_format = request_logs.session_line;
    open_files::raise_limit(&mut options.limits.connections_per_worker_max, options.workers);
    let gateway = Gateway::start(options, Arc::clone(&records), Arc::clone(&plugins)).await?;
    lua.set_names(gateway.host_names());
    listeners::report(settings, &gateway);
    let certificates = api_tls.follow_files(&gateway, &request_logs.authorities, background_work)?;
    let served = lua_plugins.served(gateway.served(), tasks);
    cluster.set_served(served.clone());
    let expiring = expiry::remove_expired(Arc::clone(&cluster), records.clone(), plugins.catalog().load());
    tasks.spawn("expiry", shutdown.clone().run_until_stopped(expiring));
    let retaining = retention::run(Arc::clone(&cluster), part_options::retention(settings));
    tasks.spawn("history retention", shutdown.clone().run_until_stopped(retaining));

    let staleness_max = settings.ready_max_staleness.get();
    let admin_cluster = AdminCluster::new(Arc::clone(&cluster), served, staleness_max, shutdown.clone());
    let backups = Backups::new(
        BackupNode::new(&cluster, &store),
        store.clone(),
        settings,
        backup_target,
        (tasks, &shutdown),
    );
    admin_cluster.set_backups(Arc::new(AdminBackups(Arc::clone(&backups))));
    admin_cluster.set_encryption(Arc::new(AdminEncryption(Arc::clone(&encryption))));
    admin_cluster.set_certificates(Arc::clone(&certificates));
    let keeping = Arc::clone(&backups).keep_schedule();
    tasks.spawn("backups", shutdown.clone().run_until_stopped(keeping));
    let log_level = LogLevel::new(log_level_handle, effective(loaded, "log_level"));
    tasks.spawn(
        "log level reset",
        Arc::clone(&log_level).reset_when_due(shutdown.clone()),
    );
    let listening = Arc::clone(&log_level).listen(gateway.broadcasts(), shutdown.clone());
    tasks.spawn("log level broadcasts", listening);
    let metrics = Metrics {
        node,
        gateway: gateway.status(),
        cluster: Arc::clone(&cluster),
        store: Arc::clone(&store),
        tasks: tasks.clone(),
        exporter,
        backups: Arc::clone(&backups),
        certificates,
    };
    let mut api_options = part_options::admin_options(settings, &hostname);
    api_options.logins = AdminLogins::of(settings, background_work)?;
    let listeners = kong_listeners::all(settings, &gateway, [&bound.admin, &bound.status], &bound.console);
    let node_info = AdminNode::new(loaded, listeners.clone(), node_uuid, hostname, metrics, log_level);
    let syncing = counter_sync::sync_counters(Arc::clone(&cluster), Arc::clone(&counts), shutdown.clone());
    tasks.spawn("counter sync", syncing);
    cluster.set_query_handler(Arc::new(NodeQueries {
        node_info: node_info.clone(),
        cluster_counters: counts,
        flavor: settings.router_flavor,
        backups,
        encryption,
    }));
    let checking = flavor_check::watch(Arc::clone(&cluster), settings.router_flavor, shutdown.clone());
    tasks.spawn("flavor check", checking);
    cluster.wait_ready_if_only_voter(staleness_max).await;
    let mut api_servers = ApiServers::new();
    let (admin, status_api) = apis(
        api_options,
        Arc::clone(&records),
        plugins.catalog(),
        Arc::clone(&admin_cluster),
        node_info,
    );
    api_servers.open(
        Api::Status,
        &(Arc::clone(&status_api) as Arc<dyn Service>),
        bound.status,
        api_tls.status.as_ref(),
    )?;
    // Opened last: a client that gets an answer here may rely on all other parts.
    let admin_access = AdminAccess::start(settings, &admin, records, background_work);
    let service = lua_plugins.serve(plugins::with_endpoints(&plugins, admin.clone()));
    let admin = traced(settings, &admin, service, spans);
    let console = (&admin, &admin_cluster);
    admin_access.open_console(
        &mut api_servers,
        settings,
        console,
        bound.console,
        api_tls.console.as_ref(),
        background_work,
    )?;
    admin_access.open(
        &mut api_servers,
        settings,
        &admin,
        bound.admin,
        api_tls.admin.as_ref(),
    )?;
    if let Err(warning) = starter.tell_ready(settings, &listeners) {
        tracing::warn!("{warning}");
    }

    let exit_reason = wait_for_exit(&cluster, &shutdown).await;
    if matches!(exit_reason, ExitReason::Duplicate) {
        // The other process votes for this node.
        store.stop().await;
    }
    let has_readiness_checks = status_api.was_requested_within(READINESS_RECENT);
    let times = DrainTimes {
        notice: if has_readiness_checks {
            settings.drain_notice
        } else {
            Duration::ZERO
        },
        timeout: settings.drain_timeout,
    };
    let held = stop(
        times,
        &cluster,
        &store,
        gateway,
        api_servers,
        background,
        &shutdown,
    )
    .await;
    Ok((exit_reason, held))
}

/// A new node opens no listener before it has the configuration: it would answer each request with "no route".
async fn catch_up(cluster: &Cluster, shutdown: &Shutdown) -> Result<Option<ExitReason>> {
    tokio::select! {
        caught_up = cluster.catch_up() => caught_up?,
        exit_reason = wait_for_exit(cluster, shutdown) => return Ok(Some(exit_reason)),
    }
    cluster.needs_nobody();
    Ok(None)
}

async fn open_store(
    settings: &Settings,
    dir: &DataDir,
    bootstrapped: &Bootstrapped,
    raft: &Runtime,
) -> Result<(Arc<RaftStore>, Arc<PeerConnector>)> {
    let identity = bootstrapped.identity.clone();
    let cluster_id = identity.cluster_id().to_string();
    let mut options = part_options::store_options(settings, dir.path().to_owned(), identity.node_id());
    options.is_edge = identity.peer_identity().is_edge;
    let connector = Arc::new(PeerConnector::new(identity, raft.handle().clone()));
    let opening = RaftStore::open(options, cluster_id, connector.clone());
    let store = raft.spawn(opening).await.context("opening the store")??;
    Ok((store, connector))
}

async fn wait_for_exit(cluster: &Cluster, shutdown: &Shutdown) -> ExitReason {
    let mut departure = cluster.departure();
    let departed = async {
        match departure.wait_for(Option::is_some).await {
            Ok(why) => *why,
            Err(_) => None,
        }
    };
    tokio::select! {
        () = shutdown.draining() => ExitReason::Stopped,
        why = departed => {
            let (reason, exit_reason) = match why {
                Some(Departure::Duplicate) => ("another process runs as this node", ExitReason::Duplicate),
                Some(Departure::Removed) | None => ("this node was removed from the cluster", ExitReason::Removed),
            };
            shutdown.drain(reason);
            exit_reason
        }
    }
}

/// The node's UUID: the cluster id plus the node id. Stable, and different for each node.
fn node_uuid(bootstrapped: &Bootstrapped) -> Uuid {
    let cluster = bootstrapped.identity.cluster_id().as_u128();
    Uuid::from_u128(cluster.wrapping_add(u128::from(bootstrapped.identity.node_id())))
}
