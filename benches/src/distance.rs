//! Writes to five members that are far apart, compared with the round trips that Raft needs for them. Three members have
//! the given round trip and two have twice as much, so a leader that waited for more than a majority would show.

use crate::{
    args::DistanceArgs,
    figure::Report,
    node::{Cluster, Node, Setup},
    spread::Spread,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// The round trip to each member, in multiples of the given one. The first leads.
const DISTANCES: [u32; 5] = [1, 1, 1, 2, 2];
/// Writes before the first one is timed: they open the connections.
const WARM_WRITES: usize = 3;

pub fn measure(troop: &Path, args: &DistanceArgs, report: &mut Report) -> Result<()> {
    for &round_trip_ms in &args.round_trips_ms {
        let dir = tempfile::tempdir()?;
        let setups = DISTANCES.map(|distance| Setup {
            round_trip: Some(Duration::from_millis(round_trip_ms) * distance),
            ..Setup::plain(troop)
        });
        let cluster = Cluster::of_each(&setups, dir.path())?;
        for (node, role, round_trips) in [(0, "leader", 1), (1, "follower", 2)] {
            let times = write(&cluster.nodes[node], role, args.distant_writes)?;
            ensure!(
                cluster.leader()? == 0,
                "the leader has changed at {round_trip_ms} ms"
            );
            let needed_ms = round_trip_ms * round_trips;
            let note = format!(
                "p50 {:.1} ms, slowest {:.1} ms; the round trips take {needed_ms} ms",
                times.median(),
                times.at(1.0)
            );
            report.time(
                format!("write at the {role}, {round_trip_ms} ms from the majority, over its round trips"),
                times.median() / needed_ms as f64,
                "times",
                "distant_write_ratio",
                note,
            );
        }
    }
    Ok(())
}

fn write(node: &Node, role: &str, count: usize) -> Result<Spread> {
    let mut admin = node.admin()?;
    let mut times = Vec::new();
    for number in 0..WARM_WRITES + count {
        let service = json!({"name": format!("{role}-{number}"), "host": "localhost"});
        let started = Instant::now();
        admin.post("/services", &service)?;
        times.push(started.elapsed());
    }
    Ok(Spread::of_millis(times.split_off(WARM_WRITES)))
}
