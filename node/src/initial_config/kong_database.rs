//! Imports the configuration from Kong's Postgres database at a cluster's first start, before the proxy listens. A file
//! in the data directory records whether the import has begun or finished, so an interrupted import continues and a
//! finished one is never repeated. If Postgres is unreachable, the node does not start, because an empty gateway would
//! accept traffic and respond with "no route".

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::{Request, header::CONTENT_TYPE};
use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};
use troop_admin::{Admin, Options};
use troop_catalog::Catalog;
use troop_cli::{CommandError, LocalAdminApi, Report, import_database};
use troop_cluster::{catch_up::catch_up, durable, member_records::FIRST_NODE_ID};
use troop_replica::{Process, Replica, WithoutProxy};
use troop_runtime::Shutdown;
use troop_settings::Database;
use troop_store::{Store, read};

/// How long the import keeps retrying while Postgres is unreachable. A database that is started together with the node
/// needs a few seconds.
const POSTGRES_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The file in the data directory that records the progress of the import.
const PROGRESS_FILE: &str = "kong-import";
const BEGUN: &str = "begun";
const FINISHED: &str = "finished";

/// Imports Kong's database if the settings name one, this node created the cluster, and the cluster has no
/// configuration yet.
///
/// # Errors
/// Fails if the database cannot be read, or if an enabled plugin cannot be imported. Nothing is lost, because the next
/// start tries again.
pub async fn import_once(process: &Process<'_>, replica: &Replica, catalog: &Catalog) -> Result<()> {
    let (settings, shutdown) = (process.settings, &process.shutdown);
    let (cluster, store) = (&replica.cluster, &replica.records);
    if cluster.node_id() != FIRST_NODE_ID {
        return Ok(());
    }
    let progress = settings.data_dir.join(PROGRESS_FILE);
    let state = durable::read_line(&progress).with_context(|| progress.display().to_string())?;
    let finish = || durable::write_line(&progress, FINISHED).with_context(|| progress.display().to_string());
    // Kong: `pg_host` defaults to this machine, so `pg_password` alone is enough to name a database.
    let is_described = settings.pg_host.is_some() || settings.pg_password.is_some();
    if !is_described || settings.database == Some(Database::Off) {
        // The user has chosen to continue with a partial import. Mark it as finished, because a later import would undo
        // changes made from now on.
        return if state == BEGUN { finish() } else { Ok(()) };
    }
    match state.as_str() {
        FINISHED => return Ok(()),
        BEGUN => {}
        _ if is_configured(&**store, catalog)? => return Ok(()),
        _ => {}
    }
    catch_up(cluster).await?;
    let admin = admin(process, replica);
    let started = Instant::now();
    let mut is_reported = false;
    let report = loop {
        let api = in_process_api(Arc::clone(&admin), progress.clone(), shutdown.clone());
        let settings = settings.clone();
        match spawn_blocking(move || import_database(&settings, api)).await? {
            Ok(report) => break report,
            Err(CommandError::NoTables { database, schema }) => {
                tracing::info!(database, schema, "no tables of Kong to import");
                return Ok(());
            }
            Err(error @ CommandError::NoDatabase { .. }) if started.elapsed() < POSTGRES_TIMEOUT => {
                if !std::mem::replace(&mut is_reported, true) {
                    tracing::warn!(%error, "Kong's database not imported yet; retrying");
                }
                sleep(RETRY_PAUSE).await;
            }
            Err(error) => {
                return Err(error).context(
                    "the configuration in Kong's database (pg_host, pg_password) was not imported; to start without it, remove these \
                     settings, or set database = off",
                );
            }
        }
    };
    log(&report);
    let missing = report.refused_active_plugins();
    if let Some(first) = missing.first() {
        bail!(
            "plugins that are enabled in Kong's database were not imported ({} in all), and what they protect would be open. The \
             first is {first}. Change them there, or remove the settings pg_host and pg_password to start without them",
            missing.len()
        );
    }
    finish()
}

fn log(report: &Report) {
    for reason in report.not_copied() {
        tracing::warn!(reason, "not imported from Kong's database");
    }
    tracing::info!(
        from = report.origin(),
        records = report.copied(),
        not_imported = report.not_taken(),
        "Kong's database imported"
    );
}

fn is_configured(store: &dyn Store, catalog: &Catalog) -> Result<bool> {
    Ok(read(store, |view| catalog.configured_at(view))?.is_some())
}

/// Creates an in-process Admin API without a listener. It does not know the proxy, so a change counts as served as
/// soon as it is applied.
pub fn admin(process: &Process<'_>, replica: &Replica) -> Arc<Admin> {
    let cluster = replica.admin_cluster(process, replica.records.applied(), None, None);
    let options = Options {
        body_size_max_bytes: u64::MAX,
        ..Options::default()
    };
    replica.admin(cluster, Arc::new(WithoutProxy), options)
}

fn in_process_api(admin: Arc<Admin>, progress: PathBuf, shutdown: Shutdown) -> LocalAdminApi {
    let runtime = Handle::current();
    let begun = OnceLock::new();
    let refusal = |reason: &str| (503, format!("{{\"message\": \"{reason}\"}}").into_bytes());
    Box::new(move |method, path, body| {
        if shutdown.is_draining() {
            return refusal("the node stops");
        }
        // Record the start of the import before the first write. Otherwise an interrupted import would be mistaken for
        // an existing configuration.
        if method != "GET" && !*begun.get_or_init(|| durable::write_line(&progress, BEGUN).is_ok()) {
            return refusal("the data directory cannot be written");
        }
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(CONTENT_TYPE, "application/json")
            .body(Bytes::from(body.unwrap_or_default().to_owned()));
        let Ok(request) = request else {
            return (400, Vec::new());
        };
        let response = runtime.block_on(admin.respond(request));
        let status = response.status().as_u16();
        match response.body().as_bytes() {
            Some(body) => (status, body.to_vec()),
            None => refusal("an import cannot read a response that is a stream"),
        }
    })
}
