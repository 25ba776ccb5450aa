//! `rig` measures troop against a baseline in the same run: other proxies, or a bare `fdatasync`. So the
//! ratios are comparable between machines. Instructions and memory are absolute counts.
//!
//! ```text
//!  other cores         first core
//!  load ──────────────► proxy (troop | nginx …) ──────► origin (other cores)
//! ```
//!
//! | file | subject |
//! |---|---|
//! | `proxy.rs`, `instructions.rs`, `writes.rs`, `distance.rs`, `edges.rs`, `memory.rs`, `connections.rs`, `idle.rs`, `http2.rs`, `http3.rs`, `document.rs`, `churn.rs`, `handshakes.rs`, `access_log.rs`, `workers.rs`, `snapshot.rs`, `plugins.rs`, `cache.rs`, `compression.rs` | one measurement each |
//! | `etcd.rs`, `etcd/` | the comparison with etcd |
//! | `kubernetes.rs`, `kubernetes/` | the controller, compared with Traefik |
//! | `growth.rs`, `entity_kinds.rs` | costs with N and with 10 N entities |
//! | `large_inputs.rs`, `hashing.rs` | memory for large bodies and exports; consistent hashing with many targets |
//! | `large.rs` | the largest installations |
//! | `scale.rs` | routes with counts or query parameters; a slow log server |
//! | `args.rs` | the command line |
//! | `compare.rs` | selection of measurements |
//! | `callgrind.rs`, `hot.rs` | counting instructions, and where they are spent |
//! | `program.rs`, `node.rs`, `baseline.rs`, `relay.rs`, `certificate.rs` | measured processes |
//! | `load.rs`, `request_kind.rs`, `steady_load.rs`, `origin.rs`, `response.rs`, `admin.rs` | clients and the backend |
//! | `rounds.rs` | comparing two proxies in turn |
//! | `delayed_port.rs` | round trips between nodes |
//! | `disk.rs` | time of a bare sync |
//! | `figure.rs`, `ceilings.rs`, `spread.rs`, `machine.rs` | figures and their circumstances |
//!
//! It does not build the program. Single functions are measured by `cargo bench --bench micro`.

mod access_log;
mod admin;
mod args;
mod baseline;
mod cache;
mod callgrind;
mod ceilings;
mod certificate;
mod churn;
mod compare;
mod compression;
mod connections;
mod delayed_port;
mod disk;
mod distance;
mod document;
mod edges;
mod entity_kinds;
mod etcd;
mod figure;
mod growth;
mod handshakes;
mod hashing;
mod hot;
mod http2;
mod http3;
mod idle;
mod instructions;
mod kubernetes;
mod large;
mod large_inputs;
mod load;
mod machine;
mod memory;
mod node;
mod origin;
mod plugins;
mod program;
mod proxy;
mod relay;
mod request_kind;
mod response;
mod rounds;
mod scale;
mod snapshot;
mod spread;
mod steady_load;
mod workers;
mod writes;

use crate::{
    args::{Cli, Subject},
    ceilings::Ceilings,
    figure::Report,
};
use anyhow::{Context, Result};
use clap::Parser;
use std::{env, io::Write, path::PathBuf, process::ExitCode};

fn main() -> Result<ExitCode> {
    let cli = Cli::parse();
    if let Subject::Relay { listen, origin } = cli.subject {
        return relay::run(listen, origin).map(|()| ExitCode::SUCCESS);
    }
    let troop = match cli.troop {
        Some(path) => path,
        None => release_build()?,
    };
    let mut report = Report::new(Ceilings::read()?, &troop)?;
    compare::measure(&troop, &cli.subject, &mut report);
    let text = report.markdown();
    std::io::stdout().lock().write_all(text.as_bytes())?;
    if let Some(out) = cli.out {
        report.write(&out)?;
    }
    Ok(if report.passes(cli.strict) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn release_build() -> Result<PathBuf> {
    let target = match env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => PathBuf::from(env::var_os("HOME").context("HOME is not set")?).join(".cache/troop/target"),
    };
    Ok(target.join("release/troop"))
}
