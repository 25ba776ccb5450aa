//! A cluster of a random shape, with busy clients, under random faults and operations that overlap. Now and then, and at
//! the end, all faults are healed and the cluster must settle.

use crate::{
    admin_client::Change,
    host::{
        clock,
        disk::{self, Crash, Disk, Restored},
        machine::Machine,
        network::{self, Condition},
        trace,
    },
    operator::{Command, Operator},
    world::Process,
};
use anyhow::Result;
use bytes::Bytes;
use rand::{random_range, random_ratio, seq::IndexedRandom as _};
use std::{path::PathBuf, time::Duration};
use troop_cluster::{token::Role, voters::VoterChange};

const EVENTS: usize = 25;
/// Each machine costs time in every step.
const MACHINES_MAX: usize = 9;

/// A disk image, and the voters at the time when it was taken.
struct Image {
    machine: Machine,
    path: PathBuf,
    voters: crate::operator::Machines,
}

pub fn run(operator: &mut Operator) -> Result<()> {
    operator.settings.has_short_log = random_ratio(1, 2);
    if random_ratio(1, 5) {
        operator.settings.dead_node_timeout = Duration::from_secs(10);
    }
    let has_changes = random_ratio(2, 3);
    operator
        .settings
        .encryption_keys
        .extend(random_ratio(1, 2).then_some(1));
    if random_ratio(1, 3) {
        operator.settings.history_max_age = Duration::from_secs(20);
    }
    operator.found(pick(&[1, 3, 3, 3, 3, 5]))?;
    if random_ratio(1, 2) {
        operator.add(pick(&[Role::Voter, Role::Learner]))?;
    }
    if random_ratio(1, 2) {
        let edge = operator.add(Role::Edge)?;
        if random_ratio(1, 3) {
            operator.add_joining(Role::Edge, vec![edge, Machine(1)])?;
        }
    }
    if has_changes {
        operator.make(Change::SetUp)?;
    }
    operator.world.history.borrow_mut().is_paused = false;
    let mut image = None;
    use_image(operator, &mut image, 0)?;
    for event in 1..=EVENTS {
        if has_changes {
            operator.begin_change(any_change());
        }
        match random_range(0..100) {
            0..22 => crash(operator)?,
            22..38 => break_links(operator),
            38..42 => close_one_side(operator),
            42..47 => pause(operator),
            47..55 => break_machine(operator),
            55..78 => operate(operator, &present(operator))?,
            78..83 => use_image(operator, &mut image, event)?,
            83..85 => recover(operator)?,
            _ => operator.heal(),
        }
        let longest_ms = pick(&[100, 1_000, 5_000]);
        operator.wait(Duration::from_millis(random_range(0..longest_ms)))?;
        for machine in operator
            .world
            .machines()
            .into_iter()
            .filter(|_| random_ratio(1, 2))
        {
            operator.world.start(machine);
        }
    }
    calm(operator)
}

fn calm(operator: &mut Operator) -> Result<()> {
    for machine in operator.world.machines() {
        Disk(machine).crash_after(None);
    }
    operator.heal();
    operator.settle()
}

pub(super) fn pick<T: Copy>(choices: &[T]) -> T {
    *choices
        .choose(&mut rand::rng())
        .expect("invariant: there is a choice")
}

/// The machines whose nodes have not left the cluster.
pub(super) fn present(operator: &Operator) -> Vec<Machine> {
    let mut machines = operator.world.machines();
    machines.retain(|machine| {
        !operator.world.host(*machine).is_left_out
            && !matches!(operator.world.process(*machine), Process::Removed)
    });
    machines
}

/// A fault of the leader is more likely to show a bug than that of another node.
fn victim(operator: &Operator) -> Machine {
    let leader = operator.leader().filter(|_| random_ratio(1, 3));
    leader.map_or_else(|| pick(&present(operator)), |(machine, _)| machine)
}

fn crash(operator: &mut Operator) -> Result<()> {
    let crash = pick(&[Crash::Kill, Crash::PowerFailure, Crash::PowerFailure]);
    match random_range(0..6) {
        0 => present(operator)
            .into_iter()
            .try_for_each(|machine| operator.world.crash(machine, crash)),
        1 | 2 => operator.world.crash(victim(operator), crash),
        _ => {
            Disk(victim(operator)).crash_after(Some((random_range(1..=12), crash)));
            operate(operator, &present(operator))
        }
    }
}

pub(super) fn break_links(operator: &mut Operator) {
    let mut side = vec![victim(operator)];
    side.extend(random_ratio(1, 3).then(|| victim(operator)));
    let mut others = operator.world.machines();
    let reaches_some = random_ratio(1, 4);
    others.retain(|machine| !side.contains(machine) && (!reaches_some || random_ratio(1, 2)));
    let narrow = Condition::Narrow {
        bytes_per_second: random_range(32_000..250_000),
    };
    let (outwards, inwards) = pick(&[
        (Condition::Cut, Condition::Cut),
        (Condition::Cut, Condition::Cut),
        (Condition::Cut, Condition::Open),
        (Condition::Open, Condition::Cut),
        (Condition::CallsBlocked, Condition::Open),
        (Condition::Open, Condition::CallsBlocked),
        (narrow, narrow),
        (Condition::Open, Condition::Open),
    ]);
    let latency = (outwards == inwards && outwards != Condition::Cut)
        .then(|| Duration::from_millis(random_range(5..600)));
    trace::note(format_args!(
        "{side:?} to {others:?}: {outwards:?}, back: {inwards:?}, latency: {latency:?}"
    ));
    for (&one, &other) in side
        .iter()
        .flat_map(|one| others.iter().map(move |other| (one, other)))
    {
        network::set_condition(one, other, outwards);
        network::set_condition(other, one, inwards);
        if let Some(latency) = latency {
            network::set_latency(one, other, latency);
        }
    }
}

fn close_one_side(operator: &Operator) {
    let (at, other) = (victim(operator), victim(operator));
    trace::note(format_args!("{at} loses its connections to {other}"));
    network::close_one_side(at, other);
}

/// Pauses a process, or lets a paused one go on.
fn pause(operator: &mut Operator) {
    let machine = victim(operator);
    let is_paused = &mut operator.world.host_mut(machine).is_paused;
    *is_paused = !*is_paused;
    trace::note(format_args!("{machine} is paused: {is_paused}"));
}

fn any_change() -> Change {
    let argument = pick(&[
        "guard=5s",
        "confirm_within=3s",
        "rollout=5s",
        "rollout=5s&confirm_within=6s",
    ]);
    let guarded = |is_harmful| Change::Guarded { argument, is_harmful };
    pick(&[
        Change::Document,
        Change::RollBackDocument,
        guarded(false),
        guarded(false),
        guarded(true),
        Change::EndGuard(pick(&["confirm", "undo"])),
        Change::Encrypt(random_ratio(2, 3)),
        Change::NewDataKey,
        Change::PurgeHistory,
        Change::RaiseLevel,
        Change::LowerLevel,
        Change::Expiring,
        Change::Revoke,
    ])
}

fn break_machine(operator: &Operator) {
    let machine = victim(operator);
    if random_ratio(1, 3) {
        let ahead_ms = pick(&[3_000, 60_000, 3_600_000]) * pick(&[-1, 1]);
        trace::note(format_args!("the clock of {machine} is {ahead_ms} ms ahead"));
        return clock::set_ahead(machine, ahead_ms);
    }
    let slow = disk::Condition::Slow(Duration::from_millis(pick(&[50, 400, 6_000])));
    let condition = pick(&[slow, slow, disk::Condition::NearlyFull, disk::Condition::Full]);
    trace::note(format_args!("the disk of {machine} is {condition:?}"));
    Disk(machine).set_condition(condition);
}

/// Begins an operation with any of these nodes, also one that makes no sense and must be refused. Nobody waits for its end.
fn operate(operator: &mut Operator, machines: &[Machine]) -> Result<()> {
    let (voters, through) = (operator.voters_now(), pick(machines));
    let (with_vote, without): (Vec<Machine>, Vec<Machine>) =
        machines.iter().partition(|machine| voters.contains(machine));
    let id_among = |likely: &[Machine]| {
        operator.id_of(pick(if likely.is_empty() || random_ratio(1, 8) {
            machines
        } else {
            likely
        }))
    };
    let change = |promote: usize, demote: usize, remove: bool| {
        Command::ChangeVoters(VoterChange {
            promote: (0..promote).map(|_| id_among(&without)).collect(),
            demote: (0..demote).map(|_| id_among(&with_vote)).collect(),
            remove,
        })
    };
    let command = match random_range(0..10) {
        0..3 if operator.world.machines().len() < MACHINES_MAX => {
            let role = pick(&[Role::Voter, Role::Voter, Role::Learner, Role::Edge]);
            return operator.begin_adding(role, operator.world.machines()).map(drop);
        }
        0..5 => change(1, 1, true),
        5 => change(1, 1, false),
        6 => pick(
            &[(2, 0), (0, 2), (1, 0), (0, 1)]
                .map(|(promote, demote)| change(promote, demote, false))
                .each_ref(),
        )
        .clone(),
        7 => Command::Remove(id_among(machines)),
        _ => Command::Transfer(random_ratio(1, 2).then(|| id_among(&with_vote))),
    };
    operator.command(through, command);
    Ok(())
}

/// Takes an image of a disk, or restores the one that was taken.
fn use_image(operator: &mut Operator, image: &mut Option<Image>, event: usize) -> Result<()> {
    calm(operator)?;
    let voters = operator.voters_now();
    let is_usable = |image: &Image| image.voters == voters && operator.world.node(image.machine).is_some();
    let Some(Image { machine, path, .. }) = image.take().filter(is_usable) else {
        let (machine, path) = (victim(operator), PathBuf::from(format!("image-{event}")));
        if voters.len() >= 3 {
            trace::note(format_args!("takes an image of {machine}"));
            Disk(machine).save_image(&path)?;
            *image = Some(Image {
                machine,
                path,
                voters,
            });
        }
        return Ok(());
    };
    let way = pick(&[Restored::AsFiles, Restored::AsDisk]);
    // A voter that can notice its loss must stand the worst case: the other voters that have its last entries are off. One
    // that cannot notice it counts as failed until it has heard the leader, so nothing else fails until then.
    let others = voters
        .iter()
        .copied()
        .filter(|voter| *voter != machine && way == Restored::AsFiles);
    let (behind, witnesses): (Vec<Machine>, Vec<Machine>) = others.partition(|voter| {
        voters.range(..voter).filter(|before| **before != machine).count() < (voters.len() - 1) / 2
    });
    behind
        .iter()
        .try_for_each(|voter| operator.world.crash(*voter, Crash::Kill))?;
    operator.write(&Bytes::new())?;
    witnesses
        .iter()
        .chain([&machine])
        .try_for_each(|voter| operator.world.crash(*voter, Crash::PowerFailure))?;
    trace::note(format_args!("restores the image of {machine} {way:?}"));
    Disk(machine).restore_image(&path, way)?;
    operator.world.history.borrow_mut().forget_floor(machine);
    behind
        .iter()
        .chain([&machine])
        .for_each(|voter| operator.world.start(*voter));
    operator.wait(Duration::from_secs(4))?;
    calm(operator)
}

/// A member misses some changes, all others lose power, it is recovered, and they return.
fn recover(operator: &mut Operator) -> Result<()> {
    calm(operator)?;
    let voters: Vec<Machine> = operator.voters_now().into_iter().collect();
    if voters.len() < 3 {
        return Ok(());
    }
    let survivor = pick(&voters);
    operator.world.crash(survivor, Crash::PowerFailure)?;
    // The others must not remove the survivor: members never obey a node that they have removed.
    let mut others = present(operator);
    others.retain(|machine| *machine != survivor);
    for _ in 0..random_range(0..5) {
        operate(operator, &others)?;
        operator.wait(Duration::from_millis(random_range(0..2_000)))?;
    }
    for machine in operator.world.machines() {
        if operator.world.host(machine).settings.role != Some(Role::Edge) {
            operator.world.crash(machine, Crash::PowerFailure)?;
        }
    }
    // The command refuses while an edge still reports a quorum.
    operator.wait(Duration::from_secs(5))?;
    operator.recover(survivor)?;
    calm(operator)?;
    operator.world.history.borrow_mut().is_paused = false;
    Ok(())
}
