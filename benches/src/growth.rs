//! Whether costs grow with the work and no faster: each step is done with N entities of a kind and with ten times as
//! many. Times are CPU times of the nodes and their commands.
//!
//! On a shared machine, the CPU time of the same work varies by half from one second to the next. So ten nodes with N
//! entities take a step in turn while one node with 10 N takes it, all on one core. Both sides then work about equally
//! long, and whatever slows the core slows them alike.

mod group;

use crate::{
    args::GrowthArgs,
    entity_kinds::{Kind, Probe},
    figure::Report,
    machine, origin,
};
use anyhow::{Context, Result};
use group::{Group, joined};
use std::{net::SocketAddr, path::Path, thread};

const FACTOR: usize = 10;
/// A shorter time counts as this one, because the node's timers would decide its ratio.
const TIME_MIN_S: f64 = 0.05;
/// The same for memory: the allocator and the store take theirs in pieces of some MiB.
const MEMORY_MIN_MIB: f64 = 8.0;

// Steps that are also compared with each other.
const MAKE: &str = "make";
const FOUND: &str = "10,000 requests";
const PLAIN: &str = "10,000 requests to a plain route";
const MEMORY: &str = "memory after the start";
const DELETE: &str = "delete";

/// Returns the cost for one node of the group.
type Step = fn(&mut Group) -> Result<f64>;

/// Names, units and steps, in the order in which they are taken.
const STEPS: [(&str, &str, Step); 10] = [
    (MAKE, "s", Group::apply),
    ("peak memory of making", "MiB", Group::peak_memory),
    ("apply again", "s", Group::apply),
    ("change one, 100 times", "s", Group::change),
    (FOUND, "s", |group| group.request(&group.kind.probe())),
    (PLAIN, "s", |group| group.request(&Probe::plain())),
    ("export", "s", Group::export),
    ("start", "s", Group::start),
    (MEMORY, "MiB", Group::memory_after_start),
    (DELETE, "s", Group::delete),
];

struct Cost {
    step: &'static str,
    unit: &'static str,
    with_few: f64,
    with_many: f64,
}

impl Cost {
    fn growth(&self) -> f64 {
        let floor = if self.unit == "MiB" {
            MEMORY_MIN_MIB
        } else {
            TIME_MIN_S
        };
        self.with_many.max(floor) / self.with_few.max(floor)
    }
}

pub fn measure(troop: &Path, args: &GrowthArgs, report: &mut Report) -> Result<()> {
    let origin = origin::start(machine::cores())?;
    for kind in &args.kinds {
        if let Err(error) = compare(troop, *kind, args.entities_few, origin, report) {
            report.failed(&format!("{kind:?}"), &error);
        }
    }
    Ok(())
}

fn compare(troop: &Path, kind: Kind, few: usize, origin: SocketAddr, report: &mut Report) -> Result<()> {
    let many = few * FACTOR;
    let small = Group::create(troop, kind, few, FACTOR, origin)?;
    let large = Group::create(troop, kind, many, 1, origin)?;
    let costs = costs(small, large)?;
    for cost in &costs {
        let Cost { step, unit, .. } = cost;
        let note = format!(
            "{:.3} {unit} with {many}, {:.3} {unit} with {few}",
            cost.with_many, cost.with_few
        );
        report.count(
            format!("{kind:?}: {step}"),
            cost.growth(),
            "x",
            "growth_ratio",
            note,
        );
    }
    let of = |step: &str| {
        costs
            .iter()
            .find(|cost| cost.step == step)
            .context("no such step")
    };
    for (what, step, baseline, ceiling) in [
        ("a request over a plain one", FOUND, PLAIN, "growth_request_ratio"),
        ("deleting over making", DELETE, MAKE, "growth_delete_ratio"),
    ] {
        let ratio = of(step)?.with_many.max(TIME_MIN_S) / of(baseline)?.with_many.max(TIME_MIN_S);
        report.time(
            format!("{kind:?}: {what}"),
            ratio,
            "x",
            ceiling,
            format!("with {many}"),
        );
    }
    let memory = of(MEMORY)?;
    let kib = (memory.with_many - memory.with_few) * 1024.0 / (many - few) as f64;
    let has_classes = matches!(kind, Kind::ClassRoutes | Kind::ExpressionRoutes);
    let ceiling = if has_classes { "growth_class_route_kib" } else { "" };
    report.count(
        format!("{kind:?}: memory of one"),
        kib,
        "KiB",
        ceiling,
        "after the start",
    );
    Ok(())
}

/// Takes each step with both groups at the same time.
fn costs(mut small: Group, mut large: Group) -> Result<Vec<Cost>> {
    let cores = machine::cores();
    let mut costs = Vec::new();
    for (step, unit, take) in STEPS {
        let [with_few, with_many] = thread::scope(|scope| {
            let taking = [&mut small, &mut large].map(|group| {
                scope.spawn(move || {
                    machine::leave_proxy_core(cores)?;
                    take(group).with_context(|| format!("{step}, with {} entities", group.entities))
                })
            });
            taking.map(joined)
        });
        costs.push(Cost {
            step,
            unit,
            with_few: with_few?,
            with_many: with_many?,
        });
    }
    Ok(costs)
}
