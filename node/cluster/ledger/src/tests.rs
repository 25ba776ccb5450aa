//! Tests of books and accounts, without a network. The simulation tests whole nodes.

mod books;
mod gaps;
mod quota_accounts;

use crate::{
    book::Book,
    calendar::Day,
    key::Key,
    storage::{Batch, MemoryStorage, Pairs, Storage},
    upkeep::Upkeep,
    usage::{Column, Counted, Intake, Subject},
};
use std::{
    io,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};
use uuid::Uuid;

/// 2026-12-20, so that the tests pass the turn of a year.
const FIRST_DAY: Day = Day(20_807);

#[derive(Default)]
struct Disk {
    pairs: MemoryStorage,
    is_full: AtomicBool,
}

impl Storage for Disk {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.pairs.get(key)
    }

    fn scan(&self, range: Range<Key>) -> Pairs<'_> {
        self.pairs.scan(range)
    }

    fn write(&self, batch: &Batch) -> io::Result<()> {
        match self.is_full.load(SeqCst) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => self.pairs.write(batch),
        }
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn delete(&self, range: Range<Key>) -> io::Result<()> {
        self.pairs.delete(range)
    }

    fn bytes(&self, range: Range<Key>) -> u64 {
        self.pairs.bytes(range)
    }

    fn marker(&self) -> io::Result<Option<Vec<u8>>> {
        self.pairs.marker()
    }

    fn set_marker(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        self.pairs.set_marker(bytes)
    }
}

fn open(disk: &Arc<Disk>) -> Book {
    Book::open(disk.clone(), 100_000).unwrap()
}

fn subject(consumer: u128, service: u128) -> Subject {
    Subject {
        consumer: Uuid::from_u128(consumer),
        service: Uuid::from_u128(service),
        route: Uuid::from_u128(service),
    }
}

/// Counts one request for each subject.
fn count(book: &Book, day: Day, subjects: &[Subject]) -> io::Result<()> {
    let (intake, mut counted) = (Intake::new(usize::MAX), Counted::default());
    for subject in subjects {
        counted
            .usage
            .entry(*subject)
            .or_default()
            .add(Column::Requests, 1);
    }
    intake.add(&mut counted, day.start_s() * 1_000);
    intake.take(0).write(book, day)
}

fn upkeep(book: &Book, day: Day) -> Upkeep<'_> {
    Upkeep {
        book,
        now_s: day.start_s(),
        retention: None,
        has_heard_all: true,
        is_stopping: &|| false,
    }
}
