//! Converts settings to the options of the store, of joining and of the history.

use std::path::PathBuf;
use troop_cluster::{retention::Retention, token::Role};
use troop_raft_store as raft_store;
use troop_settings::{self as settings, Settings};

pub(crate) fn store_options(settings: &Settings, data_dir: PathBuf, node_id: u64) -> raft_store::Options {
    raft_store::Options {
        snapshot_every_entries: settings.raft_snapshot_every,
        log_keep_entries: settings.raft_log_keep,
        disk_reserve_bytes: settings.disk_reserve.limit().unwrap_or_default(),
        urgent_entities: &[troop_schema::CALLER_BLOCKS],
        pinned_timing: raft_store::PinnedTiming {
            heartbeat: settings.raft_heartbeat.map(settings::Heartbeat::get),
            election_timeout: settings.raft_election_timeout.map(settings::ElectionTimeout::get),
        },
        ..raft_store::Options::new(data_dir, node_id)
    }
}

/// Returns the role that this node asks for when it joins, or `None` for the role of its token. Of Kong's roles, only
/// `data_plane` has a counterpart (edge), and only if `join` is set.
pub(crate) fn join_role(settings: &Settings) -> Option<Role> {
    match settings.role? {
        settings::StartRole::Voter => Some(Role::Voter),
        settings::StartRole::Learner => Some(Role::Learner),
        settings::StartRole::Edge => Some(Role::Edge),
        settings::StartRole::DataPlane => (!settings.join.is_empty()).then_some(Role::Edge),
        settings::StartRole::Traditional | settings::StartRole::ControlPlane => None,
    }
}

/// The fewest changes that the history keeps, so that a node that was briefly offline still finds all changes that it
/// missed.
const HISTORY_CHANGES_MIN: u64 = 1_000;
/// A change to one entity writes two events: the change itself, and the note that names its author.
const EVENTS_PER_CHANGE: u64 = 2;

pub(crate) fn retention(settings: &Settings) -> Retention {
    let changes = settings.history_max_changes.max(HISTORY_CHANGES_MIN);
    Retention {
        events: changes.saturating_mul(EVENTS_PER_CHANGE),
        bytes: settings.history_max_size.limit(),
        age: Some(settings.history_max_age).filter(|age| !age.is_zero()),
    }
}
