//! The command line of `troop-jepsen`.

use crate::{
    fault::{Capabilities, KINDS, Kind},
    network::rules::{ROUND_TRIP_MAX, Rules},
    workload,
};
use clap::{Parser, Subcommand, ValueEnum};
use std::{env, fmt, path::PathBuf, str::FromStr, time::Duration};

/// Runs real clusters of troop under faults and checks what their clients saw
#[derive(Debug, Parser)]
#[command(
    name = "troop-jepsen",
    after_help = "Exit codes: 0 valid and clean, 1 a violation was found, 2 invalid, undecided or not run."
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster under faults
    Run(Box<RunArgs>),
    /// Repeat a run from its report: same nodes, minutes, faults, workloads and schedule
    Replay(ReplayArgs),
    /// Run a cluster under a load in which nothing repeats, and look for leaks
    Endure(EndureArgs),
    /// List faults, workloads and planted bugs
    List,
    /// Build a program of the workspace with a planted bug, and print its path
    Plant { bug: String, program: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NetworkMode {
    /// Use network namespaces if this machine and user can have them
    Auto,
    /// Require network namespaces
    On,
    /// All nodes share the loopback; there are no network faults
    Off,
}

#[derive(Clone, Debug, clap::Args)]
pub struct RunArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub nodes: u8,
    /// Number of edges: nodes that follow the cluster without being members
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=20))]
    pub edges: u8,
    /// How long faults are injected, in minutes
    #[arg(long, default_value_t = 2.0, value_parser = minutes)]
    pub minutes: f64,
    /// Seed of the schedule [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Faults by name, `greedy` (stuck backends, scripts and the like), `all` others (the default), or `none`. Each
    /// must happen for the run to be valid. A fault named twice happens twice as often
    #[arg(long, value_delimiter = ',')]
    pub faults: Vec<String>,
    /// Most faults that overlap
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub at_once: u8,
    /// Share of the faults, in per cent, that last long enough for the checks of the workload `health`. Some kinds
    /// always do
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub lasting: u8,
    /// Round trips between the nodes during the whole run, in milliseconds: `1-250` spreads them over sites that are
    /// up to 250 ms apart. Needs network namespaces
    #[arg(long, value_name = "MIN-MAX")]
    pub round_trips: Option<RoundTrips>,
    /// Workloads by name, or `all`, which leaves out what is not possible with the faults
    #[arg(long, value_delimiter = ',', default_value = "all")]
    pub workloads: Vec<String>,
    /// Directory of the report [default: `troop-jepsen/seed-N` in the directory for temporary files]
    #[arg(long)]
    pub out: Option<PathBuf>,
    /// Program under test [default: `troop` beside this program]
    #[arg(long)]
    pub troop: Option<PathBuf>,
    /// The previous version of the program, for the fault `upgrade`: all nodes run it until then
    #[arg(long, value_name = "FILE", env = "TROOP_PREVIOUS_BIN")]
    pub previous: Option<PathBuf>,
    /// Test a program built with this bug from a copy of the source. The run must find a violation. The
    /// default for `--faults` is then the faults that expose the bug
    #[arg(long, conflicts_with = "troop")]
    pub planted_bug: Option<String>,
    /// A network namespace for each node
    #[arg(long, value_enum, default_value_t = NetworkMode::Auto)]
    pub network: NetworkMode,
    /// Mean pause between two operations of a client, in milliseconds
    #[arg(long, default_value_t = 40)]
    pub pace_ms: u64,
    /// Log entries between two snapshots
    #[arg(long, default_value_t = 500)]
    pub snapshot_every: u64,
    /// Log entries kept behind a snapshot. Small, so that nodes that were down receive a snapshot
    #[arg(long, default_value_t = 100)]
    pub log_keep: u64,
    /// Keep the data directories of a clean run
    #[arg(long)]
    pub keep: bool,
    /// Internal: set for the process that runs in the driver's namespace
    #[arg(long, hide = true)]
    pub inside: Option<u32>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct ReplayArgs {
    /// Seed of the report
    #[arg(long)]
    pub seed: u64,
    /// Directory of the report [default: the default directory of that seed]
    #[arg(long)]
    pub from: Option<PathBuf>,
    /// Directory of the new report [default: `replay` in the old one]
    #[arg(long)]
    pub out: Option<PathBuf>,
    /// Program under test [default: `troop` beside this program]
    #[arg(long)]
    pub troop: Option<PathBuf>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct EndureArgs {
    /// Length of the run, in minutes. In less than ten, the caches and histories do not fill up
    #[arg(long, default_value_t = 10.0, value_parser = minutes)]
    pub minutes: f64,
    /// Requests per second for each node
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
    /// `memory_limit` of the nodes, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..))]
    pub memory_limit: u32,
    /// Let the caches and histories in memory have their usual sizes instead of an eighth. They then fill for an hour,
    /// so the run must last two hours. An optimised build needs this option
    #[arg(long)]
    pub full_histories: bool,
    /// Directory of the report [default: `troop-jepsen/endurance` in the directory for temporary files]
    #[arg(long)]
    pub out: Option<PathBuf>,
    /// Program under test [default: `troop` beside this program]
    #[arg(long)]
    pub troop: Option<PathBuf>,
    /// Test a program built with this bug from a copy of the source. The run must find a violation
    #[arg(long, conflicts_with = "troop")]
    pub planted_bug: Option<String>,
}

impl EndureArgs {
    /// The report directory.
    pub fn directory(&self) -> PathBuf {
        let default = || env::temp_dir().join("troop-jepsen").join("endurance");
        self.out.clone().unwrap_or_else(default)
    }
}

/// The shortest and the longest round trip between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundTrips {
    shortest: Duration,
    longest: Duration,
}

impl FromStr for RoundTrips {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (shortest, longest) = text.split_once('-').unwrap_or((text, text));
        match [shortest, longest].map(|ms| ms.parse().map(Duration::from_millis)) {
            [Ok(shortest), Ok(longest)] if shortest <= longest && longest <= ROUND_TRIP_MAX => {
                Ok(RoundTrips { shortest, longest })
            }
            _ => Err(format!(
                "expected milliseconds such as 1-250 or 100, up to {}",
                ROUND_TRIP_MAX.as_millis()
            )),
        }
    }
}

impl fmt::Display for RoundTrips {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.shortest.as_millis(), self.longest.as_millis())
    }
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes: f64 = text
        .parse()
        .map_err(|_| "expected a number of minutes".to_owned())?;
    if (0.05..=24.0 * 60.0).contains(&minutes) {
        Ok(minutes)
    } else {
        Err("expected 0.05 to 1440 minutes".into())
    }
}

/// The report directory without `--out`.
pub fn default_directory(seed: u64) -> PathBuf {
    env::temp_dir().join("troop-jepsen").join(format!("seed-{seed}"))
}

impl RunArgs {
    /// The report directory.
    pub fn directory(&self, seed: u64) -> PathBuf {
        self.out.clone().unwrap_or_else(|| default_directory(seed))
    }

    /// One host more than nodes and edges, for a temporary learner.
    pub fn hosts(&self) -> usize {
        usize::from(self.nodes) + usize::from(self.edges) + 1
    }

    /// The links between the hosts while there is no fault.
    pub fn distances(&self) -> Rules {
        self.round_trips.map_or_else(Rules::default, |range| {
            Rules::distances(
                self.hosts(),
                usize::from(self.nodes),
                &(range.shortest..=range.longest),
            )
        })
    }

    pub fn span(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }

    /// The requested kinds of faults. `all` means all that are possible with these capabilities and this
    /// number of nodes, except the greedy ones, which change the limits of the nodes.
    pub fn kinds(&self, capabilities: Capabilities) -> Result<Vec<Kind>, String> {
        let mut kinds = Vec::new();
        let all = ["all".to_owned()];
        let names = if self.faults.is_empty() {
            &all[..]
        } else {
            &self.faults
        };
        for name in names {
            match name.as_str() {
                "none" => {}
                "all" | "greedy" => kinds.extend(
                    KINDS
                        .iter()
                        .map(|entry| entry.kind)
                        .filter(|kind| kind.is_greedy() == (name == "greedy"))
                        .filter(|kind| capabilities.allow(*kind) && kind.min_voters() <= self.nodes),
                ),
                name => {
                    let kind = Kind::from_name(name);
                    kinds.push(kind.ok_or_else(|| format!("there is no fault {name}; `list` shows them"))?);
                }
            }
        }
        if let Some(kind) = kinds.iter().find(|kind| kind.min_voters() > self.nodes) {
            return Err(format!(
                "the fault {} needs at least {} nodes, and this run has {}",
                kind.name(),
                kind.min_voters(),
                self.nodes
            ));
        }
        match kinds.iter().find(|kind| !capabilities.allow(**kind)) {
            Some(kind) => Err(format!(
                "the fault {} is not possible in this run; it needs: {:?}",
                kind.name(),
                kind.needs()
            )),
            None => Ok(kinds),
        }
    }

    /// The requested workloads. `all` means all that are possible with these faults.
    pub fn workloads(&self, kinds: &[Kind]) -> Result<Vec<&'static str>, String> {
        let obstacle = |name: &str| {
            let is_greedy = kinds.iter().any(|kind| kind.is_greedy());
            (is_greedy && workload::PROXIED.contains(&name))
                .then_some("greedy faults, because it expects every proxy to respond at all times")
        };
        let mut names = Vec::new();
        for name in &self.workloads {
            match workload::NAMES.iter().find(|known| *known == name) {
                Some(known) => {
                    if let Some(obstacle) = obstacle(known) {
                        return Err(format!("the workload {known} is not possible with {obstacle}"));
                    }
                    names.push(*known);
                }
                None if name == "all" => {
                    names.extend(
                        workload::NAMES
                            .into_iter()
                            .filter(|name| obstacle(name).is_none()),
                    );
                }
                None => return Err(format!("there is no workload {name}; `list` shows them")),
            }
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: Capabilities = Capabilities {
        network: true,
        disks: true,
        shim: true,
        previous: true,
        edges: true,
    };

    fn run(arguments: &[&str]) -> RunArgs {
        let all = ["troop-jepsen", "run"].iter().chain(arguments);
        match Cli::try_parse_from(all).unwrap().command {
            Command::Run(args) => *args,
            _ => panic!("not a run"),
        }
    }

    #[test]
    fn all_selects_every_possible_fault() {
        let args = run(&[]);
        assert_eq!(args.kinds(ALL).unwrap().len(), KINDS.len() - 5);
        assert!(
            args.kinds(Capabilities::default())
                .unwrap()
                .iter()
                .all(|kind| !kind.is_network_fault())
        );
        assert_eq!(args.workloads(&[]).unwrap(), workload::NAMES);
    }

    #[test]
    fn greedy_faults_need_no_privileges_and_exclude_workloads_that_use_the_proxy() {
        let args = run(&["--faults", "greedy"]);
        let kinds = args.kinds(Capabilities::default()).unwrap();
        assert!(kinds.len() == 5 && kinds.iter().all(|kind| kind.is_greedy()));
        let names = args.workloads(&kinds).unwrap();
        assert!(names.contains(&"set") && !names.contains(&"served"), "{names:?}");
    }

    #[test]
    fn a_single_node_gets_no_fault_that_needs_another_node() {
        let kinds = run(&["--nodes", "1"]).kinds(ALL).unwrap();
        assert!(kinds.contains(&Kind::KillLeader) && kinds.contains(&Kind::PowerAll));
        assert!(!kinds.contains(&Kind::Halves) && !kinds.contains(&Kind::Replace));
        assert!(
            run(&["--nodes", "1", "--faults", "halves"])
                .kinds(ALL)
                .unwrap_err()
                .contains("needs at least 2 nodes")
        );
    }

    #[test]
    fn round_trips_are_a_range_within_what_troop_promises() {
        let parsed = |text: &str| text.parse::<RoundTrips>().ok().map(|range| range.to_string());
        assert_eq!(parsed("1-250").as_deref(), Some("1-250"));
        assert_eq!(parsed("100").as_deref(), Some("100-100"));
        for text in ["250-1", "1-301", "", "1-", "1ms", "-5"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }

    #[test]
    fn unknown_names_are_refused() {
        let args = run(&["--faults", "kill-one,halves", "--workloads", "set"]);
        assert_eq!(args.kinds(ALL), Ok(vec![Kind::KillOne, Kind::Halves]));
        assert!(
            args.kinds(Capabilities::default())
                .unwrap_err()
                .contains("fault halves is not possible")
        );
        assert_eq!(args.workloads(&[]), Ok(vec!["set"]));
        assert!(
            run(&["--faults", "flood"])
                .kinds(ALL)
                .unwrap_err()
                .contains("no fault flood")
        );
        assert!(
            run(&["--workloads", "bank"])
                .workloads(&[])
                .unwrap_err()
                .contains("no workload bank")
        );
        assert_eq!(run(&["--faults", "none"]).kinds(ALL), Ok(vec![]));
    }
}
