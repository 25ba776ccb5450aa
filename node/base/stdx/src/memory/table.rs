//! The table from which every cache, history and buffer of a node takes its size.
//!
//! A part may use its share of the memory limit, up to its full size. The shares add up to more than the limit, because
//! few nodes fill them all. If a node does, its caches and histories [shrink](super::Pressure).

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// A lower memory limit counts as this much for the parts that have a full size. The process needs about this much
/// anyway, and RocksDB would write a file for every few changes if its buffers were smaller.
const LIMIT_MIN_BYTES: u64 = 64 * MIB;

/// How often caches and histories can be halved, which leaves an eighth. Smaller ones would free little more.
pub const HALVINGS_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The part gives memory back when the process is short of it.
    Shrinks,
    /// Like `Shrinks`. Each worker has its own copy of the part, and the workers divide the share among them.
    ShrinksPerWorker,
    /// The part keeps its size, because it cannot be resized, or because what it holds cannot be read again.
    Stays,
}

/// The size of a part on a node with plenty of memory.
#[derive(Clone, Copy)]
enum Full {
    Bytes(u64),
    /// A number of entries, and the estimated bytes of one entry.
    Entries(u64, u64),
    /// The part always gets its whole share.
    Unbounded,
    /// The part always gets its whole share, and fills it with entries of this estimated size.
    AnyEntries(u64),
}

struct Row {
    label: &'static str,
    kind: Kind,
    /// The share of the memory limit, in thousandths.
    permille: u64,
    full: Full,
}

macro_rules! parts {
    ($($(#[doc = $text:literal])+ $part:ident = $label:literal, $kind:ident, $permille:literal, $full:expr;)+) => {
        /// A user of memory. If a node has several instances of a part, such as log files, its size applies to each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Part {
            $($(#[doc = $text])+ $part),+
        }

        impl Part {
            pub const ALL: &[Part] = &[$(Part::$part),+];

            const fn row(self) -> Row {
                use Full::{AnyEntries, Bytes, Entries, Unbounded};
                match self {
                    $(Part::$part => Row { label: $label, kind: Kind::$kind, permille: $permille, full: $full }),+
                }
            }
        }
    };
}

// The columns are the label in metrics, the kind, the share of the memory limit in thousandths, and the full size.
parts! {
    /// The compiled configuration. A node holds two during a reload.
    Configuration = "configuration", Stays, 400, Unbounded;
    /// Buffered bodies of requests and responses.
    Bodies = "bodies", Stays, 300, Unbounded;
    /// What clients have sent and no request has taken yet: unfinished handshakes and heads, and uploads that wait in the
    /// HTTP/2 codec. The workers divide the share. While the process has plenty of free memory, the part may exceed it.
    ClientInput = "client_input", Stays, 100, Unbounded;
    /// The large windows of HTTP/2 and the large read buffers of uploads. The workers divide the share.
    TransferBuffers = "transfer_buffers", Stays, 100, Unbounded;
    /// The request bodies of the Admin API. Large bodies may take as much again once they are parsed.
    AdminBodies = "admin_bodies", Stays, 150, Unbounded;
    /// The connections of one listener of the Admin API, each with a request head of the maximum size.
    AdminConnections = "admin_connections", Stays, 125, Entries(4_096, 64 * KIB);
    /// The queues of all plugins that send logs or spans.
    LogQueues = "log_queues", Stays, 100, Unbounded;
    /// The lines that wait for one access log. Standard output and standard error each get half as much.
    LogLines = "log_lines", Stays, 15, Bytes(8 * MIB);
    /// The responses in `proxy-cache`. The full size is Kong's default.
    Responses = "responses", Shrinks, 150, Bytes(128 * MIB);
    /// The counts of the last hour. The full size fits about 1,500 services, routes and targets that all have traffic
    /// in every second.
    TrafficHistory = "traffic_history", Shrinks, 80, Bytes(64 * MIB);
    /// The heaviest callers of the last hour. The full size fits 140 time slices with as many callers as a slice keeps.
    CallerHistory = "caller_history", Shrinks, 40, Bytes(50 * MIB);
    /// The sample of recent requests for previews. An entry with very long strings takes up to 3 KB.
    RequestSample = "request_sample", Shrinks, 10, Entries(10_000, 400);
    /// The consumers, credentials and groups that requests have looked up.
    Lookups = "lookups", Shrinks, 50, AnyEntries(KIB);
    /// The tokens that the `jwt` plugin has verified. The full size fits about 2,000 typical tokens.
    VerifiedTokens = "verified_tokens", ShrinksPerWorker, 20, Bytes(4 * MIB);
    /// The authentication results, or the sessions, of all instances of the OpenID Connect plugins.
    OpenidResults = "openid_results", Shrinks, 15, AnyEntries(4 * KIB);
    /// The tokens that the OpenID Connect plugins have just renewed. They cannot be fetched again, because a provider may accept
    /// a refresh token only once.
    OpenidRenewals = "openid_renewals", Stays, 20, Entries(8_192, 4 * KIB);
    /// The verified chains, or the revocation statuses, of client certificates.
    ClientCertificates = "client_certificates", Shrinks, 25, Entries(16_384, 3 * KIB);
    /// The results of LDAP binds. Most gateways have fewer active users than the full size.
    LdapResults = "ldap_results", Shrinks, 5, Entries(50_000, 100);
    /// The shortcuts from a request to its rows in the `prometheus` plugin.
    MetricLookups = "metric_lookups", ShrinksPerWorker, 10, Entries(7_000, 300);
    /// The shared dictionary of `kong.cache`. The full size is Kong's default.
    LuaCache = "lua_cache", Shrinks, 65, Bytes(128 * MIB);
    /// The entities that were read for scripts and log entries. Ten thousand routes take a few megabytes.
    LuaEntities = "lua_entities", Shrinks, 10, Bytes(16 * MIB);
    /// The cached DNS names, each with the task that renews it.
    DnsNames = "dns_names", Stays, 50, Entries(10_000, 2 * KIB);
    /// One table of rate limit counters.
    RateLimitCounters = "rate_limit_counters", Stays, 50, Bytes(12 * MIB);
    /// The names of the counters that one plugin instance has not yet sent to Redis.
    RedisIncrements = "redis_increments", Stays, 20, Bytes(16 * MIB);
    /// The quotas in memory. As many rows of each kind may wait for the ledger's disk.
    Quotas = "quotas", Stays, 125, Entries(250_000, KIB);
    /// The block cache of the replicated state. Frequently read entities take a few megabytes, and the rest is left to
    /// the operating system's page cache.
    StateCache = "state_cache", Shrinks, 35, Bytes(16 * MIB);
    /// The write buffers of the replicated state, two for each of its four column families.
    StateBuffers = "state_buffers", Stays, 65, Bytes(64 * MIB);
    /// The block cache of the Raft log. An entry is usually read while it is still in the write buffer.
    RaftLogCache = "raft_log_cache", Shrinks, 5, Bytes(4 * MIB);
    /// The two write buffers of the Raft log. Larger ones mean fewer files to drop when entries are purged.
    RaftLogBuffers = "raft_log_buffers", Stays, 35, Bytes(32 * MIB);
    /// The block cache of the ledger, which also holds its indexes and filters.
    LedgerCache = "ledger_cache", Shrinks, 15, Bytes(8 * MIB);
    /// The two write buffers of the ledger. Larger ones would save little, because the rows of one second overwrite
    /// those of the last.
    LedgerBuffers = "ledger_buffers", Stays, 15, Bytes(8 * MIB);
    /// The decoded events of the latest revisions. The full size holds about a thousand changes of usual size, far more
    /// than a healthy reader lags behind.
    RecentChanges = "recent_changes", Stays, 4, Bytes(MIB);
    /// The encoded log entries that all edges share. The full size covers a few seconds at the highest write rate.
    EdgeFeed = "edge_feed", Shrinks, 10, Bytes(8 * MIB);
}

impl Part {
    pub const fn label(self) -> &'static str {
        self.row().label
    }

    /// Returns the part's share of the memory limit, in thousandths.
    pub const fn permille(self) -> u64 {
        self.row().permille
    }

    /// Returns whether the part gives memory back when the process is short of it.
    pub const fn shrinks(self) -> bool {
        !matches!(self.row().kind, Kind::Stays)
    }

    /// Returns the part's size on a node with plenty of memory, or `usize::MAX` if only its share limits it.
    pub const fn full_bytes(self) -> usize {
        match self.row().full {
            Full::Bytes(bytes) => bytes as usize,
            Full::Entries(count, bytes) => (count * bytes) as usize,
            Full::Unbounded | Full::AnyEntries(_) => usize::MAX,
        }
    }

    /// Returns the estimated size of one entry, or 1 for a part that counts its bytes itself.
    pub const fn entry_bytes(self) -> usize {
        match self.row().full {
            Full::Entries(_, bytes) | Full::AnyEntries(bytes) => bytes as usize,
            Full::Bytes(_) | Full::Unbounded => 1,
        }
    }
}

/// The facts about a process from which the size of each part follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub limit_bytes: u64,
    pub workers: usize,
    /// How often the caches and histories have been halved because memory is short.
    pub halvings: u32,
}

impl Sizes {
    /// Returns the sizes for a process with one worker that is not short of memory.
    pub const fn within(limit_bytes: u64) -> Self {
        Sizes {
            limit_bytes,
            workers: 1,
            halvings: 0,
        }
    }

    /// Returns the size of one instance of a part.
    pub fn max_bytes(self, part: Part) -> usize {
        let row = part.row();
        let limit = match row.full {
            Full::Unbounded => self.limit_bytes,
            Full::Bytes(_) | Full::Entries(..) | Full::AnyEntries(_) => self.limit_bytes.max(LIMIT_MIN_BYTES),
        };
        let share = limit / 1_000 * row.permille + limit % 1_000 * row.permille / 1_000;
        let share = usize::try_from(share).unwrap_or(usize::MAX);
        match row.kind {
            Kind::Stays => share.min(part.full_bytes()),
            Kind::Shrinks => share.min(part.full_bytes()) >> self.halvings,
            Kind::ShrinksPerWorker => (share / self.workers.max(1)).min(part.full_bytes()) >> self.halvings,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Generates limits from 64 MiB to 128 GiB, with as many small ones as large ones.
    fn sizes() -> impl Strategy<Value = Sizes> {
        (LIMIT_MIN_BYTES..2 * LIMIT_MIN_BYTES, 0..11_u32, 1..=64_usize).prop_map(
            |(bytes, doublings, workers)| Sizes {
                workers,
                ..Sizes::within(bytes << doublings)
            },
        )
    }

    /// Adds up the selected parts, with one copy for each worker where workers have their own.
    fn total(sizes: Sizes, is_selected: impl Fn(Part) -> bool) -> u64 {
        let copies = |part: Part| match part.row().kind {
            Kind::ShrinksPerWorker => sizes.workers,
            Kind::Shrinks | Kind::Stays => 1,
        };
        let parts = Part::ALL.iter().filter(|part| is_selected(**part));
        parts
            .map(|part| (sizes.max_bytes(*part) * copies(*part)) as u64)
            .sum()
    }

    proptest! {
        #[test]
        fn full_caches_and_store_buffers_leave_a_third_of_any_limit(sizes in sizes()) {
            let buffers = [Part::StateBuffers, Part::RaftLogBuffers, Part::LedgerBuffers];
            let used = total(sizes, |part| part.shrinks() || buffers.contains(&part));
            prop_assert!(used <= sizes.limit_bytes / 3 * 2, "{used}");
        }

        #[test]
        fn a_shortage_takes_the_caches_below_a_tenth_of_any_limit_and_spares_the_other_parts(sizes in sizes()) {
            let short = Sizes { halvings: HALVINGS_MAX, ..sizes };
            prop_assert!(total(short, Part::shrinks) <= sizes.limit_bytes / 10);
            for part in Part::ALL {
                prop_assert_eq!(short.max_bytes(*part) < sizes.max_bytes(*part), part.shrinks());
                prop_assert!(short.max_bytes(*part) >= part.entry_bytes(), "{part:?}");
            }
        }

        #[test]
        fn more_memory_makes_no_part_smaller(sizes in sizes(), more in 0..u64::MAX / 2, scale in 0..64_u32) {
            let larger = Sizes { limit_bytes: sizes.limit_bytes + (more >> scale), ..sizes };
            for part in Part::ALL {
                prop_assert!(sizes.max_bytes(*part) <= larger.max_bytes(*part), "{part:?}");
            }
        }

        #[test]
        fn from_two_gibibytes_on_every_part_has_its_full_size(limit in any::<u64>(), scale in 0..33_u32) {
            let sizes = Sizes { workers: 8, ..Sizes::within(u64::max(limit >> scale, 2 << 30)) };
            for part in Part::ALL.iter().filter(|part| part.full_bytes() < usize::MAX) {
                prop_assert_eq!(sizes.max_bytes(*part), part.full_bytes(), "{:?}", part);
            }
        }
    }

    #[test]
    fn the_manual_lists_every_part_with_its_share_and_full_size() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/src/reference/limits.md"
        );
        let page = std::fs::read_to_string(path).unwrap();
        for part in Part::ALL {
            let full = match part.row().full {
                Full::Bytes(bytes) => format!("{} MiB", bytes / MIB),
                Full::Entries(count, _) => format!("{},{:03} entries", count / 1_000, count % 1_000),
                Full::Unbounded | Full::AnyEntries(_) => "none".to_owned(),
            };
            let shrinks = if part.shrinks() { "yes" } else { "no" };
            let start = format!("| `{}` |", part.label());
            let end = format!("| {} % | {full} | {shrinks} |", part.permille() as f64 / 10.0);
            let is_listed = page
                .lines()
                .any(|line| line.starts_with(&start) && line.ends_with(&end));
            assert!(is_listed, "limits.md lacks {start} ... {end}");
        }
    }
}
