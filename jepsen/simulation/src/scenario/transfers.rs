//! A node behind a narrow link is off while megabytes are written. When it returns, it must catch up in about the time that
//! the link needs, by entries or by a snapshot, whatever interrupts the transfer. Little may be sent twice.
//!
//! The bits of the seed choose the node, the link, the way and the size of the entries.

use crate::{
    host::{
        clock,
        disk::Crash,
        machine::Machine,
        network::{self, Condition},
        tcp, trace,
    },
    operator::Operator,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use rand::{Rng as _, random_range};
use std::time::Duration;
use troop_cluster::token::Role;
use troop_raft_store::options::PIECE_BYTES;
use troop_store::Store as _;

const WRITTEN_BYTES: usize = 1_344 << 10;
/// A large entry needs longer on the slow link than the time between two interruptions.
const ENTRY_BYTES: [usize; 2] = [28 << 10, 672 << 10];
/// More than a short log keeps.
const WRITES_MIN: usize = 48;
/// For connecting, and for finding out what the node lacks.
const START_TIME: Duration = Duration::from_secs(15);
/// The same after each interruption, with the time that the nodes need to notice it.
const RESTART_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Transfer {
    /// Nothing interrupts it.
    NarrowLinks,
    /// The line drops out for 2 or 8 seconds, again and again.
    Gaps,
    /// The node is paused for 9 seconds at a time.
    Pauses,
    /// Its sources lose their connections to the node, which does not learn of that.
    HalfClosed,
}

pub fn run(operator: &mut Operator, transfer: Transfer, seed: u64) -> Result<String> {
    let bit = |number: u32| (seed >> number) as usize % 2;
    let bytes_per_second = [250_000, 32_000][bit(1)];
    operator.settings.has_short_log = bit(2) == 1;
    let far = fall_behind(operator, [Role::Edge, Role::Voter][bit(0)], ENTRY_BYTES[bit(3)])?;
    trace::note(format_args!("{far} has {bytes_per_second} bytes per second"));
    let narrow = Condition::Narrow { bytes_per_second };
    set_line(operator, far, narrow);
    let (latest, _) = operator
        .world
        .history
        .borrow()
        .latest_write()
        .context("nothing was written")?;
    // A snapshot has each value twice: in its row and in its event.
    let needed = (WRITTEN_BYTES * (1 + bit(2))) as u64;
    let on_the_link = Duration::from_secs(needed) / bytes_per_second;
    let (began, carried_before) = (clock::elapsed(), network::bytes_carried(far));
    let (mut limit, mut interruptions) = (START_TIME + on_the_link * 3 / 2, 0);
    let next_interruption =
        || clock::elapsed() + on_the_link.mul_f64(random_range(0.1..0.35)) + RESTART_TIME / 2;
    let mut interrupted_at = next_interruption();
    operator.bring_up(far)?;
    while operator
        .world
        .node(far)
        .is_none_or(|node| *node.store.applied().borrow() < latest)
    {
        ensure!(
            clock::elapsed() < began + limit && interruptions < 30,
            "{far} has not caught up within {limit:?}"
        );
        operator.wait(Duration::from_millis(100))?;
        if transfer != Transfer::NarrowLinks && clock::elapsed() >= interrupted_at {
            limit += interrupt(operator, transfer, far)? + RESTART_TIME;
            set_line(operator, far, narrow);
            (interrupted_at, interruptions) = (next_interruption(), interruptions + 1);
        }
    }
    let (carried, time) = (
        network::bytes_carried(far) - carried_before,
        clock::elapsed() - began,
    );
    let figures = format!("{carried} bytes for {needed} in {time:.1?}, with {interruptions} interruptions");
    // The kernel of a leader still sends what it has buffered for a connection that the leader has given up.
    let lost_max = interruptions * [PIECE_BYTES * 2, PIECE_BYTES * 2 + tcp::BUFFER_BYTES][bit(0)] as u64;
    ensure!(
        carried <= needed * 5 / 4 + lost_max,
        "too much was sent twice: {figures}"
    );
    operator.heal();
    operator.settle()?;
    Ok(figures)
}

/// Returns a node with this role that is off, and lacks the entries.
fn fall_behind(operator: &mut Operator, role: Role, entry_bytes: usize) -> Result<Machine> {
    operator.found(3)?;
    let far = if role == Role::Edge {
        operator.add(role)?
    } else {
        Machine(3)
    };
    operator.settle()?;
    operator.world.crash(far, Crash::Kill)?;
    for number in 0..WRITES_MIN {
        let mut value = vec![
            0;
            if number < WRITTEN_BYTES / entry_bytes {
                entry_bytes
            } else {
                0
            }
        ];
        rand::rng().fill_bytes(&mut value);
        operator.write(&Bytes::from(value))?;
    }
    Ok(far)
}

/// Returns how long the interruption has lasted.
fn interrupt(operator: &mut Operator, transfer: Transfer, far: Machine) -> Result<Duration> {
    let seconds = match transfer {
        Transfer::NarrowLinks => 0,
        Transfer::Gaps => {
            set_line(operator, far, Condition::Cut);
            [2, 8][random_range(0..2)]
        }
        Transfer::Pauses => {
            operator.world.host_mut(far).is_paused = true;
            9
        }
        Transfer::HalfClosed => {
            operator
                .world
                .machines()
                .into_iter()
                .for_each(|source| network::close_one_side(source, far));
            0
        }
    };
    trace::note(format_args!("interrupts the transfer for {seconds} s"));
    operator.wait(Duration::from_secs(seconds))?;
    operator.world.host_mut(far).is_paused = false;
    Ok(Duration::from_secs(seconds))
}

fn set_line(operator: &Operator, far: Machine, condition: Condition) {
    for other in operator
        .world
        .machines()
        .into_iter()
        .filter(|other| *other != far)
    {
        network::set_condition(other, far, condition);
        network::set_condition(far, other, condition);
        network::set_latency(far, other, Duration::from_millis(40));
    }
}
