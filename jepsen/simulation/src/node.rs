//! The programs that run on a machine: a node, `troop recover` and `troop snapshot restore`. They are those of the crate
//! `troop-replica`, and this file has what the simulation passes to them.

use crate::{
    host::{disk::Disk, machine::Machine, network::PeerPort},
    proxy::MadeUpProxy,
};
use anyhow::Result;
use std::{
    rc::Rc,
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};
use tokio::runtime::Handle;
use troop_admin::{AccessControl, AdminToken, Authenticated, Options, RevisionHeaders};
use troop_backup::{SnapshotReader, rows};
use troop_catalog::Catalog;
use troop_cluster::{
    cluster::Cluster,
    cluster_secret::ClusterSecret,
    data_dir::DataDir,
    identity::NodeIdentity,
    token::{JoinToken, Role},
};
use troop_encryption::{EncryptedStore, Keys};
use troop_raft_store::RaftStore;
use troop_replica::{
    ExitReason, Joining, Process, Program, Replica, Schemas, Started, WithoutProxy,
    backups::{StoredRows, is_in_snapshot},
};
use troop_schema::{Flavor, Registry};
use troop_settings::{Loaded, Sources};
use troop_stdx::clock::now_ms;
use troop_store::{Store as _, WritableStore};

pub const SECRET: &str = "the secret of the cluster in the simulation";
/// More than the clients of a case write, and quick to apply.
pub const RECOVERY_SKIPS_REVISIONS: usize = 2_000;
const MEMORY_LIMIT_BYTES: u64 = 4 << 30;
/// The plugins that the clients configure. Further ones would only slow each start.
const PLUGINS: [&str; 2] = ["key-auth", "request-termination"];

static CATALOG: LazyLock<Arc<Catalog>> = LazyLock::new(|| {
    let mut plugins = troop_plugins::bundled();
    plugins.retain(|plugin| PLUGINS.contains(&plugin.name()));
    let registry = Registry::of_flavor(Flavor::default(), troop_plugins::schemas(&plugins));
    Arc::new(Catalog::new(Arc::new(
        registry.expect("invariant: the bundled schemas agree"),
    )))
});

#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Without any machine to join, the node creates a cluster.
    pub join: Vec<Machine>,
    /// Without a token, the node joins with the secret of the cluster.
    pub token: Option<JoinToken>,
    pub role: Option<Role>,
    /// With it, a node that was away for a few writes needs a snapshot.
    pub has_short_log: bool,
    pub dead_node_timeout: Duration,
    /// The numbers of `encryption_key` and of `encryption_key_previous`.
    pub encryption_keys: Vec<u8>,
    pub history_max_age: Duration,
    pub has_ledger: bool,
}

/// A node that runs.
#[derive(Clone)]
pub struct Node {
    pub cluster: Arc<Cluster>,
    pub store: Arc<RaftStore>,
    /// The same store with values in plain text.
    pub records: Arc<dyn WritableStore>,
    pub admin: Arc<Authenticated>,
    pub replica: Rc<Replica>,
}

impl Settings {
    fn load(&self, machine: Machine) -> Result<Loaded> {
        let join = Vec::from_iter(self.join.iter().map(|machine| machine.peer_address()));
        let seconds = |time: Duration| format!("{}s", time.as_secs());
        let mut flags = vec![
            ("node_name", machine.to_string()),
            ("data_dir", Disk(machine).data_dir().display().to_string()),
            ("dead_node_timeout", seconds(self.dead_node_timeout)),
            ("history_max_age", seconds(self.history_max_age)),
        ];
        flags.extend((!join.is_empty()).then(|| ("join", join.join(","))));
        flags.extend(self.role.map(|role| ("role", role.to_string())));
        let keys = self.encryption_keys.iter().map(|number| encryption_key(*number));
        flags.extend(
            ["encryption_key", "encryption_key_previous"]
                .into_iter()
                .zip(keys),
        );
        if self.has_short_log {
            flags.extend([
                ("raft_snapshot_every", "20".to_owned()),
                ("raft_log_keep", "5".to_owned()),
            ]);
        }
        Ok(troop_settings::load(&Sources {
            flags: &flags,
            ..Sources::default()
        })?)
    }
}

pub fn encryption_key(number: u8) -> String {
    format!("{number:043}")
}

fn process(machine: Machine, loaded: &Loaded) -> Process<'_> {
    Process {
        hostname: machine.to_string(),
        adjust_store: Arc::new(move |options| {
            options.recovery_skips_revisions = RECOVERY_SKIPS_REVISIONS;
            options.simulated_disk = Some(Arc::new(Disk(machine)));
        }),
        ..Process::new(loaded, &Handle::current(), MEMORY_LIMIT_BYTES)
    }
}

/// The cell receives the store when it is opened, because the simulation also reads and writes below the plans. The flag
/// says whether the node runs a ledger.
struct Simulated<'a>(&'a Process<'a>, &'a OnceLock<Arc<RaftStore>>, bool);

impl Program for Simulated<'_> {
    type Plugins = ();
    type Proxy = MadeUpProxy;

    fn load_plugins(&mut self, _: &NodeIdentity) -> Result<((), Schemas)> {
        let (catalog, descriptors) = (
            Arc::clone(&CATALOG).into(),
            CATALOG.registry().descriptors().clone(),
        );
        Ok(((), Schemas { catalog, descriptors }))
    }

    fn store_opened(&mut self, store: &Arc<RaftStore>, advertise: String) -> Result<String> {
        self.1.get_or_init(|| Arc::clone(store));
        Ok(advertise)
    }

    async fn configure(&mut self, replica: &Replica, (): &()) -> Result<()> {
        if self.2 {
            replica.start_ledger(self.0, Arc::default(), Vec::new())?;
        }
        Ok(())
    }

    async fn start_proxy(self, replica: &Replica, (): &()) -> Result<MadeUpProxy> {
        if let Some(open) = replica.ledger() {
            open.ledger.begin_run();
        }
        Ok(MadeUpProxy::start(self.0, replica))
    }
}

/// Returns the node when it would open its listeners, or why it has ended before that.
pub async fn start(machine: Machine, settings: Settings) -> Result<Result<Node, ExitReason>> {
    let loaded = settings.load(machine)?;
    let process = &process(machine, &loaded);
    let joining = Joining {
        peer: PeerPort::bind()?,
        dir: DataDir::open(&loaded.settings.data_dir)?,
        peer_address: machine.peer_address().parse()?,
        advertise: machine.peer_address(),
        token: settings.token,
        cluster_secret: Some(ClusterSecret::new(SECRET)),
    };
    let opened = OnceLock::new();
    let (replica, proxy) =
        match troop_replica::start(process, joining, Simulated(process, &opened, settings.has_ledger)).await?
        {
            Started::Serving(replica, (), proxy) => (replica, proxy),
            Started::Ended(exit_reason) => return Ok(Err(exit_reason)),
        };
    let store = opened
        .into_inner()
        .expect("invariant: a serving node has opened its store");
    let cluster = replica.admin_cluster(process, store.applied(), Some(proxy.rollout_reports), None);
    let options = Options {
        revision_headers: RevisionHeaders::Always,
        ..Options::default()
    };
    let admin = replica.admin(cluster, Arc::new(WithoutProxy), options);
    replica.check_guards(process, &admin);
    let access = AccessControl::new(Arc::clone(&admin), AdminToken::generate());
    Ok(Ok(Node {
        cluster: Arc::clone(&replica.cluster),
        store: Arc::clone(&store),
        records: EncryptedStore::new(store, Keys::of(process.settings)),
        admin: Authenticated::new(admin, &access, troop_admin::TokenRule::Never),
        replica: Rc::new(replica),
    }))
}

pub async fn recover(machine: Machine, settings: Settings) -> Result<()> {
    let (loaded, address) = (settings.load(machine)?, machine.peer_address());
    troop_replica::recover::recover(&process(machine, &loaded), &address, |_, _| Ok(true)).await?;
    Ok(())
}

/// Returns a snapshot file.
pub fn back_up(store: &RaftStore) -> Result<Vec<u8>> {
    let mut stored = StoredRows {
        state: store.backup(is_in_snapshot)?,
        ledger: None,
        is_of_edge: false,
    };
    let head = rows::head(store.cluster(), &stored, Flavor::default().as_str(), now_ms());
    Ok(rows::write_snapshot(&mut stored, head, Vec::new())?.0)
}

pub fn restore(machine: Machine, file: &[u8]) -> Result<()> {
    let loaded = Settings::default().load(machine)?;
    let (snapshot, dir) = (
        SnapshotReader::open(file)?,
        DataDir::open(&loaded.settings.data_dir)?,
    );
    troop_replica::restore::restore(snapshot, &dir, &process(machine, &loaded), machine.peer_address())?;
    Ok(())
}
