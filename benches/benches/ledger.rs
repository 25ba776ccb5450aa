//! Writes a year of usage for a million consumers, of which 100,000 are active each day, into a real ledger. It prints the
//! size on disk and the memory after each month, and then the time of a month's reports. An argument sets the number of days.
//!
//! Each active consumer uses one of 100 routes with one key. The benchmark fails if the ledger exceeds its stated size.

#![allow(clippy::print_stdout, reason = "the figures are the output")]

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::index::sample};
use std::{
    env, fs, io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use troop_ledger::{
    book::Book,
    calendar::{DAY_S, Day},
    upkeep::Upkeep,
    usage::{Column, Counted, Intake, Label, Subject},
};
use troop_ledger_reports::pages::{self, By, Offset, UsageQuery};
use troop_ledger_store::{Database, FOLDER};
use uuid::Uuid;

const CONSUMERS: usize = 1_000_000;
const ACTIVE: usize = 100_000;
const SERVICES: usize = 100;
const CONSUMERS_PER_WRITE: usize = 10_000;
/// 2026-01-01.
const FIRST_DAY: u32 = 20_454;
/// The size that the manual states for this year.
const BYTES_MAX: u64 = 3 << 30;

fn main() -> io::Result<()> {
    let days = env::args()
        .find_map(|argument| argument.parse().ok())
        .unwrap_or(365);
    let directory = tempfile::tempdir()?;
    let book = Book::open(Arc::new(Database::open(directory.path(), || true)?), 0)?;
    let (mut random, mut requests) = (StdRng::seed_from_u64(1), 0);
    for day in (FIRST_DAY..FIRST_DAY + days).map(Day) {
        requests = write_day(&book, day, &mut random)? + if day == day.month().start { 0 } else { requests };
        let retention = Some(Duration::from_secs(400 * DAY_S));
        let upkeep = Upkeep {
            book: &book,
            now_s: day.start_s(),
            retention,
            has_heard_all: true,
            is_stopping: &|| false,
        };
        upkeep.expire().and_then(|()| upkeep.fold())?;
        let bytes = size_of_folder(&directory.path().join(FOLDER))?;
        assert!(bytes <= BYTES_MAX, "{bytes} bytes on {day}");
        if day.next() == day.month().end {
            println!("{day}: {} MiB on disk, {} resident", bytes >> 20, resident()?);
        }
    }
    for by in [By::Consumer, By::Both, By::Service] {
        let began = Instant::now();
        let (rows, reported) = report(&book, Day(FIRST_DAY + days - 1), by)?;
        assert_eq!(reported, requests);
        println!(
            "the last month by {by:?}: {rows} rows in {:.2?}, {} resident",
            began.elapsed(),
            resident()?
        );
    }
    Ok(())
}

/// Returns the id of an entity. It looks random, so that it compresses as badly as a real one.
fn id(number: usize) -> Uuid {
    Uuid::from_u128((number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// Returns the number of requests.
fn write_day(book: &Book, day: Day, random: &mut StdRng) -> io::Result<u64> {
    let (intake, mut counted, mut all) = (Intake::new(usize::MAX), Counted::default(), 0);
    for consumers in sample(random, CONSUMERS, ACTIVE)
        .into_vec()
        .chunks(CONSUMERS_PER_WRITE)
    {
        for &consumer in consumers {
            let subject = Subject {
                consumer: id(consumer),
                service: id(2 * CONSUMERS + consumer % SERVICES),
                route: id(3 * CONSUMERS + consumer % SERVICES),
            };
            let (usage, requests) = (
                counted.usage.entry(subject).or_default(),
                random.random_range(1..2_000),
            );
            usage.add(Column::Requests, requests);
            usage.add(Column::ClientErrors, requests / 50);
            usage.add(Column::BytesReceived, requests * random.random_range(0..1_000));
            usage.add(Column::BytesSent, requests * random.random_range(100..20_000));
            let name = format!("customer-{consumer}").into_bytes();
            counted.names.push((Label::Name, subject.consumer, name));
            counted.credentials.insert(id(CONSUMERS + consumer).as_u128());
            all += requests;
        }
        intake.add(&mut counted, day.start_s() * 1_000);
        intake.take(0).write(book, day)?;
    }
    Ok(all)
}

/// Reads all pages for the month of a day, and returns the numbers of rows and requests.
fn report(book: &Book, day: Day, by: By) -> io::Result<(usize, u64)> {
    let mut query = UsageQuery {
        days: day.month(),
        is_by_month: true,
        by,
        consumer: None,
        services: None,
        offset: None,
        size: 5_000,
    };
    let (mut rows, mut requests) = (0, 0);
    loop {
        let page = pages::usage(book, &query)?;
        rows += page.data.len();
        requests += page.data.iter().map(|row| row.requests).sum::<u64>();
        query.offset = page.offset.as_deref().and_then(Offset::parse);
        if query.offset.is_none() {
            return Ok((rows, requests));
        }
    }
}

fn size_of_folder(path: &Path) -> io::Result<u64> {
    // A compaction may delete a file in the meantime.
    Ok(fs::read_dir(path)?
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.len()))
        .sum())
}

fn resident() -> io::Result<String> {
    let status = fs::read_to_string("/proc/self/status")?;
    Ok(status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:"))
        .unwrap_or_default()
        .trim()
        .to_owned())
}
