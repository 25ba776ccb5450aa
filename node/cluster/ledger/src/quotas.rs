//! Quotas are the counts of rate limits for an hour or longer. They are on disk, and in memory while they are in use.

use crate::{
    accounts::{Account, AccountKey, Accounts, Family, KeyedShare},
    calendar::Day,
    codec::{decode, encode},
    key::Kind,
    row::Share,
    storage::locked,
};
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
};
use uuid::Uuid;

/// The most consumer groups whose plans are searched for counts of release 0.5.0. Each costs a lookup at a caller's first request.
const GROUPS_MAX: usize = 256;

/// What one caller has used of one limit in its current window.
#[derive(Clone, Debug, Default)]
pub struct QuotaCount {
    pub plugin: String,
    pub plugin_id: Uuid,
    /// What the limit counts, such as `requests`.
    pub counts: String,
    /// The name of the window, such as `month`, or its length in seconds.
    pub window: String,
    pub limit: f64,
    pub used: u64,
    pub resets_at: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaKey {
    /// A keyed hash of the limit and the caller. The caller itself is not stored, because it may be a secret in a header.
    pub name: u64,
    pub ends_s: u64,
}

impl AccountKey for QuotaKey {
    const KIND: Kind = Kind::Quota;
    const TOPIC: &'static str = "quotas";
    // The counters of the shorter windows are exchanged with the same nodes, and the verdict watches those.
    const WATCHED_AS: Option<&'static str> = None;
    const IS_RESIDENT: bool = false;

    fn day(now_ms: u64) -> Day {
        Day::of(now_ms / 1_000)
    }

    fn expires_s(&self) -> u64 {
        self.ends_s
    }

    fn name(&self) -> Option<u64> {
        Some(self.name)
    }

    fn relative(&self, name: u64) -> Option<Self> {
        Some(QuotaKey { name, ..*self })
    }

    fn to_stored(&self) -> (Vec<u8>, Vec<u8>) {
        (self.name.to_be_bytes().to_vec(), Vec::new())
    }

    fn from_stored(ends_s: u64, subject: &[u8], _: &[u8]) -> Option<Self> {
        Some(QuotaKey {
            name: u64::from_be_bytes(subject.try_into().ok()?),
            ends_s,
        })
    }

    fn write(shares: &[KeyedShare<Self>], out: &mut Vec<u8>) {
        out.extend(encode(&Vec::from_iter(
            shares.iter().map(|(key, share)| (**key, share)),
        )));
    }

    fn read(bytes: &[u8]) -> Option<Vec<KeyedShare<Self>>> {
        let shares: Vec<(QuotaKey, Share)> = decode(bytes).ok()?;
        Some(
            shares
                .into_iter()
                .map(|(key, share)| (Arc::new(key), share))
                .collect(),
        )
    }
}

/// Who decides how many different callers a limit sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// The configuration decides, as with consumers. These callers have room even during a flood.
    Known,
    /// Clients decide, as with addresses.
    Anybody,
}

/// One caller's window of a configured limit.
pub struct CallerWindow {
    pub resets_at: u64,
    /// The accounts that make up the window's count, each with its family and the share of it that still counts.
    pub accounts: Vec<(QuotaKey, Family, f64)>,
}

/// A caller as an operator names it.
#[derive(Clone)]
pub enum Identifier {
    Text(String),
    Consumer {
        id: String,
        username: Option<String>,
        custom_id: Option<String>,
    },
}

impl Identifier {
    /// Returns the text by which a limit with this `counter_key` counts the caller.
    pub fn text(&self, counter_key: Option<&str>) -> &[u8] {
        let text = match (self, counter_key) {
            (
                Identifier::Consumer {
                    username: Some(text), ..
                },
                Some("consumer.username"),
            )
            | (
                Identifier::Consumer {
                    custom_id: Some(text),
                    ..
                },
                Some("consumer.custom_id"),
            )
            | (Identifier::Consumer { id: text, .. } | Identifier::Text(text), _) => text,
        };
        text.as_bytes()
    }
}

/// Returns the window of the caller with a given identifier, at a time in milliseconds.
pub type WindowOf = dyn Fn(&Quotas, &Identifier, u64) -> CallerWindow + Send + Sync;

/// A configured limit.
pub struct Rule {
    /// The description of the limit, without `used` and `resets_at`.
    pub about: QuotaCount,
    /// The consumer group whose plan the limit is.
    pub group: Option<Uuid>,
    pub window: Box<WindowOf>,
}

#[derive(Default)]
pub struct Quotas {
    pub accounts: Arc<Accounts<QuotaKey>>,
    rules: Mutex<Vec<Weak<Rule>>>,
    groups: ArcSwap<BTreeSet<Uuid>>,
    /// The secrets of the clusters whose counts were imported.
    pub(crate) former_secrets: ArcSwap<Vec<u128>>,
    pub(crate) generation: AtomicU32,
    /// Whether quotas have filled their part of the disk.
    pub(crate) is_flooded: AtomicBool,
}

impl Quotas {
    /// Makes a limit known to operators, for as long as the caller holds `rule`.
    pub fn add_rule(&self, rule: &Arc<Rule>) {
        let mut rules = locked(&self.rules);
        if rules.len() == rules.capacity() {
            rules.retain(|rule| rule.strong_count() > 0);
            let living = rules.len();
            rules.reserve(living);
        }
        rules.push(Arc::downgrade(rule));
        let groups = self.groups();
        if let Some(group) = rule
            .group
            .filter(|group| groups.len() < GROUPS_MAX && !groups.contains(group))
        {
            self.groups
                .store(Arc::new(groups.iter().copied().chain([group]).collect()));
        }
        self.accounts.mark_needed();
    }

    /// Returns the configured limits by the ids of their plugin instances.
    pub fn rules(&self) -> BTreeMap<Uuid, Vec<Arc<Rule>>> {
        let newest_first = Vec::from_iter(locked(&self.rules).iter().rev().filter_map(Weak::upgrade));
        let mut rules = BTreeMap::<Uuid, Vec<Arc<Rule>>>::new();
        for rule in newest_first {
            // An instance that was changed also has its former rules, until the requests of that configuration have ended.
            let (new, known) = (&rule.about, rules.entry(rule.about.plugin_id).or_default());
            if !known
                .iter()
                .any(|other| other.about.counts == new.counts && other.about.window == new.window)
            {
                known.push(rule);
            }
        }
        rules
    }

    /// Returns the consumer groups that have had a plan since this node started.
    pub fn groups(&self) -> Arc<BTreeSet<Uuid>> {
        self.groups.load_full()
    }

    /// Returns the secrets under which former clusters have named their accounts.
    pub fn former_secrets(&self) -> Arc<Vec<u128>> {
        self.former_secrets.load_full()
    }

    /// Returns a number that rises with each import of another cluster's counts, after which all families are read again.
    pub(crate) fn generation(&self) -> u32 {
        self.generation.load(Relaxed) + 1
    }

    /// Whether an account is in memory with its whole family.
    #[inline]
    pub fn is_ready(&self, key: &QuotaKey) -> bool {
        self.accounts
            .get(key)
            .is_some_and(|account| account.has_joined(self.generation()))
    }

    /// Waits until an account is in memory with its whole family, unless the disk fails or hangs.
    pub async fn prepare(&self, account: &Arc<Account<QuotaKey>>, family: impl FnOnce() -> Family) {
        self.accounts.want_family(account, self.generation(), family);
        self.accounts.load(account).await;
    }

    /// Returns an account, which may still have to be read from the disk, or `None` if there is no room for it.
    pub fn account(&self, key: QuotaKey, callers: Callers) -> Option<Arc<Account<QuotaKey>>> {
        let account = self.accounts.get(&key).or_else(|| {
            let (count, count_max) = self.accounts.occupancy();
            let has_room = match callers {
                Callers::Known => count < count_max,
                Callers::Anybody => count < count_max / 4 * 3 && !self.is_flooded.load(Relaxed),
            };
            has_room.then(|| self.accounts.open(&Arc::new(key)))
        })?;
        self.accounts.want(&account);
        Some(account)
    }
}
