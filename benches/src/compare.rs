//! Runs the selected measurements. If one fails, the others still run; the failure is reported at the end and
//! the run fails.

use crate::{
    access_log,
    args::{CompareArgs, Subject},
    cache, churn, compression, connections, distance, document, edges, etcd,
    figure::Report,
    growth, handshakes, hashing, http2, http3, idle, instructions, kubernetes, large_inputs, memory, plugins,
    proxy, snapshot, workers, writes,
};
use anyhow::Result;
use std::path::Path;

pub fn measure(troop: &Path, subject: &Subject, report: &mut Report) {
    match subject {
        Subject::Proxy(args) => part(report, "proxy", |report| proxy::measure(troop, args, report)),
        Subject::Instructions(args) => part(report, "instructions", |report| {
            instructions::measure(troop, args, report)
        }),
        Subject::Writes(args) => part(report, "writes", |report| writes::measure(troop, *args, report)),
        Subject::Distance(args) => part(report, "distance", |report| {
            distance::measure(troop, args, report)
        }),
        Subject::Edges(args) => part(report, "edges", |report| edges::measure(troop, args, report)),
        Subject::Memory(args) => part(report, "memory", |report| memory::measure(troop, *args, report)),
        Subject::Document(args) => part(report, "document", |report| {
            document::measure(troop, *args, report)
        }),
        Subject::Scale => part(report, "scale", |report| crate::scale::measure(troop, report)),
        Subject::Large { kinds, percent } => part(report, "large", |report| {
            crate::large::measure(troop, kinds, *percent, report)
        }),
        Subject::LargeInputs => part(report, "large inputs", |report| {
            large_inputs::measure(troop, report)
        }),
        Subject::Cache => part(report, "cache", |report| cache::measure(troop, report)),
        Subject::Hashing => part(report, "hashing", |report| hashing::measure(troop, report)),
        Subject::Growth(args) => part(report, "growth", |report| growth::measure(troop, args, report)),
        Subject::Churn(args) => part(report, "churn", |report| churn::measure(troop, *args, report)),
        Subject::Handshakes(args) => part(report, "handshakes", |report| {
            handshakes::measure(troop, *args, report)
        }),
        Subject::Http3(args) => part(report, "HTTP/3", |report| http3::measure(troop, *args, report)),
        Subject::AccessLog(args) => part(report, "access log", |report| {
            access_log::measure(troop, *args, report)
        }),
        Subject::Workers(args) => part(report, "workers", |report| workers::measure(troop, *args, report)),
        Subject::Plugins(args) => part(report, "plugins", |report| plugins::measure(troop, *args, report)),
        Subject::Compression(args) => part(report, "compression", |report| {
            compression::measure(troop, *args, report)
        }),
        Subject::Connections(args) => part(report, "connections", |report| {
            connections::measure(troop, *args, report)
        }),
        Subject::Idle => part(report, "idle", |report| idle::measure(troop, report)),
        Subject::Http2 => part(report, "HTTP/2", |report| http2::measure(troop, report)),
        Subject::Etcd(args) => part(report, "etcd", |report| etcd::measure(troop, args, report)),
        Subject::Snapshot(args) => part(report, "snapshot", |report| {
            snapshot::measure(troop, *args, report)
        }),
        Subject::Kubernetes(args) => part(report, "kubernetes", |report| {
            kubernetes::measure(troop, *args, report)
        }),
        Subject::Compare(args) => everything(troop, args, report),
        Subject::Relay { .. } => {}
    }
}

fn everything(troop: &Path, args: &CompareArgs, report: &mut Report) {
    let subjects = [
        Subject::Instructions(args.instructions.clone()),
        Subject::Proxy(args.proxy.clone()),
        Subject::Handshakes(args.proxy.rounds),
        Subject::AccessLog(args.proxy.rounds),
        Subject::Workers(args.proxy.rounds),
        Subject::Plugins(args.proxy.rounds),
        Subject::Cache,
        Subject::Compression(args.proxy.rounds),
        Subject::Churn(args.churn),
        Subject::Connections(args.connections),
        Subject::Idle,
        Subject::Http2,
        Subject::Memory(args.memory),
        Subject::Writes(args.writes),
        Subject::Distance(args.distance.clone()),
    ];
    for subject in subjects {
        measure(troop, &subject, report);
    }
}

fn part(report: &mut Report, name: &str, measure: impl FnOnce(&mut Report) -> Result<()>) {
    if let Err(error) = measure(report) {
        report.failed(name, &error);
    }
}
