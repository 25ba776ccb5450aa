//! The endurance test. Three members and an edge serve a low load in which nothing repeats, while their memory,
//! descriptors, threads, tasks, disk space and metric series are sampled. None of these may still grow in the last
//! third of the run, and no node may exceed its memory limit. A run is invalid if a part of its load did not happen.

mod charts;
mod client;
mod connections;
mod entities;
mod load;
mod operators;
mod parts;
mod requests;
mod samples;
mod servers;
pub mod summary;
mod verdict;

use crate::{
    args::EndureArgs,
    check::Findings,
    cluster::{Cluster, ClusterConfig},
    conditions::ConditionLog,
    host::Host,
    run::{self, Interrupts},
};
use anyhow::{Context as _, Result, ensure};
use client::Shared;
use futures_util::future::join_all;
use load::Load;
use samples::{Measure, Sample, Scrape, memory_of};
use servers::Servers;
use std::{
    fs,
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use summary::Summary;
use tokio::time::{Instant, sleep};
use troop_test_kit::tls_files::TlsFiles;
use verdict::{Expectations, NodeSamples};

const MEMBERS: usize = 3;
const EDGES: usize = 1;
/// The number of samples of each node in a run of up to twenty minutes. Each sample costs the node a scrape.
const SAMPLES: u32 = 120;
/// A longer run has more samples, because a floor is found only if the samples meet the low moments.
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How often the memory of the nodes is read between two samples, to find its peak.
const PEAK_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// The modules that log the failing backends and the dead log sink of the load.
const EXPECTED_ERRORS: [&str; 4] = [
    "troop_gateway::upstream::attempt",
    "troop_gateway::proxy::client::outcome",
    "troop_export::queue",
    "troop_telemetry::repeats",
];

/// Does the run and writes its report. An error means that the run could not start. `progress` gets a line each minute.
pub async fn run(args: &EndureArgs, progress: impl Fn(&str)) -> Result<Summary> {
    let mut interrupts = Interrupts::listen()?;
    let (program, directory) = (
        run::program(args.troop.as_deref())?,
        args.directory().join("nodes"),
    );
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("clearing {}", directory.display()))?;
    }
    let expected = Expectations {
        span: Duration::from_secs_f64(args.minutes * 60.0),
        rate: args.rate,
        memory_limit_mib: args.memory_limit,
        has_full_histories: args.full_histories,
    };
    let (version, servers) = (run::version(&program), Servers::start().await?);
    let config = cluster_config(program, directory.clone(), args, &servers);
    let mut cluster = Cluster::create(config, MEMBERS, EDGES, None)
        .await
        .context("starting the cluster")?;
    let hosts = Vec::from_iter(
        cluster
            .node_table()
            .node_entries()
            .into_iter()
            .map(|node| node.host),
    );
    // Histories of the usual size would still be filling at the end of a short run, which would look like a leak.
    ensure!(
        args.full_histories || Scrape::of(&hosts[0]).await?.has_short_histories(),
        "only a debug build can shorten its histories; run this program with --full-histories --minutes 120"
    );
    let shared = Arc::new(Shared {
        servers,
        authority: TlsFiles::make(),
        members: hosts[..MEMBERS].iter().map(|host| host.admin).collect(),
        newest_tenant: AtomicU64::new(0),
        numbers: AtomicU64::new(1),
    });
    operators::configure(&shared)
        .await
        .context("configuring the cluster")?;

    let (mut nodes, mut findings) = (Vec::new(), Findings::default());
    let running = Load::start(&shared, &hosts, expected.rate, expected.span);
    tokio::select! {
        () = watch(&mut cluster, &hosts, expected.span, &mut nodes, progress) => {}
        () = interrupts.any() => findings.undecided("run", "run", "it was interrupted"),
    }
    let load = running.record();
    drop(running);
    for number in cluster.numbers() {
        cluster.kill(number);
    }

    let log_lines = run::error_lines(&directory, &EXPECTED_ERRORS);
    let panics = log_lines.iter().filter(|line| line.contains("panicked"));
    for text in cluster.unexpected_exits.iter().chain(panics) {
        findings.violated("processes", "cluster", 0, text.as_str());
    }
    for node in &nodes {
        findings.add(node.check(expected));
    }
    for text in load.missing() {
        findings.undecided("load", "cluster", text);
    }
    if findings.is_clean() {
        run::clear_data(&directory);
    }
    let summary = Summary {
        version,
        expected,
        nodes,
        load,
        findings,
        log_lines,
    };
    summary.write(&args.directory())?;
    Ok(summary)
}

fn cluster_config(
    program: PathBuf,
    directory: PathBuf,
    args: &EndureArgs,
    servers: &Servers,
) -> ClusterConfig {
    let flags = [
        ("--memory-limit", format!("{}m", args.memory_limit)),
        ("--dns-resolver", servers.name_server.to_string()),
        ("--trusted-ips", "127.0.0.1".to_owned()),
        ("--workers", "2".to_owned()),
        // By default, these histories on the disk would grow for days. With these sizes, they are full after four
        // minutes.
        ("--history-max-changes", "1000".to_owned()),
        ("--raft-snapshot-every", "25".to_owned()),
        ("--raft-log-keep", "25".to_owned()),
        ("--audit-log-size", "640k".to_owned()),
    ];
    ClusterConfig {
        program,
        previous: None,
        directory,
        flags: flags
            .into_iter()
            .flat_map(|(flag, value)| [flag.to_owned(), value])
            .collect(),
        variables: Vec::from_iter((!args.full_histories).then_some(("SHORT_HISTORIES", "1"))),
        own_disks: false,
        files_max: None,
        pipes_log: false,
        serves_tls_and_console: true,
        shim: None,
        staleness_max: None,
        conditions: ConditionLog::default(),
    }
}

/// Samples all nodes until the time is over or a node has exited.
async fn watch(
    cluster: &mut Cluster,
    hosts: &[Host],
    span: Duration,
    nodes: &mut Vec<NodeSamples>,
    progress: impl Fn(&str),
) {
    let numbers = cluster.numbers();
    nodes.extend(numbers.iter().map(|number| NodeSamples {
        name: format!(
            "node-{number}{}",
            if cluster.node(*number).is_edge {
                " (edge)"
            } else {
                ""
            }
        ),
        samples: Vec::new(),
    }));
    let (began, mut shown) = (Instant::now(), Instant::now());
    let (mut due, mut peaks) = (began, vec![0.0_f64; numbers.len()]);
    loop {
        sleep(PEAK_INTERVAL).await;
        cluster.check_exits();
        let time = began.elapsed().div_duration_f64(span);
        if time >= 1.0 || !cluster.unexpected_exits.is_empty() {
            return;
        }
        for (peak, number) in peaks.iter_mut().zip(&numbers) {
            *peak = peak.max(memory_of(cluster.node(*number)).unwrap_or(0.0));
        }
        if Instant::now() < due {
            continue;
        }
        due = Instant::now() + SAMPLE_INTERVAL_MAX.min(span / SAMPLES);
        let all = numbers.iter().zip(hosts).zip(&peaks);
        let taken = all.map(|((number, host), peak)| Sample::take(cluster.node(*number), host, time, *peak));
        let samples = join_all(taken).await;
        if shown.elapsed() >= PROGRESS_INTERVAL {
            shown += PROGRESS_INTERVAL;
            let memory = samples
                .iter()
                .filter_map(|sample| sample.values.get(&Measure::Memory));
            let memory = Vec::from_iter(memory.map(|size| format!("{size:.1}"))).join(", ");
            progress(&format!(
                "minute {}: the nodes use {memory} MiB",
                began.elapsed().as_secs() / 60
            ));
        }
        for (node, sample) in nodes.iter_mut().zip(samples) {
            node.samples.push(sample);
        }
    }
}
