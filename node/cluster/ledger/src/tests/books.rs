//! Books that exchange pages, fold, lose writes and run out of space.

use super::*;
use crate::{book::Page, calendar::DAY_S, key::Kind};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, time::Duration};
use troop_test_kit::seeds::seeds;

fn totals(book: &Book) -> BTreeMap<Key, u64> {
    book.rows(Kind::Usage.all())
        .map(Result::unwrap)
        .map(|(key, row)| (key, row.total(0)))
        .collect()
}

fn page(books: &[Book], from: usize, to: usize) -> Page {
    books[from]
        .changes(&books[to].cursor(from as u64).unwrap(), false)
        .unwrap()
}

fn settle(books: &[Book]) {
    let pairs = || {
        (0..books.len())
            .flat_map(|from| (1..books.len()).map(move |step| (from, (from + step) % books.len())))
    };
    for (from, to) in pairs().chain(pairs()) {
        while !books[to]
            .take(from as u64, page(books, from, to), true, |_, _| {})
            .unwrap()
        {}
    }
}

/// In half of the cases, books also fold while they lack each other's shares. That may lose counts, but repeats none.
#[test]
fn books_agree_and_count_once_despite_late_pages_old_disks_and_folding() {
    for seed in seeds(24) {
        let (mut random, folds_blindly) = (StdRng::seed_from_u64(seed), seed % 2 == 0);
        let disks = [(); 3].map(|()| Arc::<Disk>::default());
        let (mut books, mut images) = (disks.each_ref().map(open), [(); 3].map(|()| BTreeMap::new()));
        let (mut served, mut sent, mut day) = (BTreeMap::<Key, u64>::new(), Vec::new(), FIRST_DAY);
        for _ in 0..120 {
            let node = random.random_range(0..3);
            let other = (node + random.random_range(1..3)) % 3;
            match random.random_range(0..20) {
                0..6 => {
                    let subject = subject(random.random_range(0..3), 1);
                    count(&books[node], day, &[subject]).unwrap();
                    *served.entry(subject.key(Kind::Usage, day)).or_default() += 1;
                }
                6..9 => sent.push((node, other, page(&books, node, other))),
                9..14 if !sent.is_empty() => {
                    let (from, to, page) =
                        sent[random.random_range(sent.len().saturating_sub(6)..sent.len())].clone();
                    books[to].take(from as u64, page, true, |_, _| {}).unwrap();
                }
                14 => images[node] = disks[node].pairs.0.lock().unwrap().clone(),
                15 => {
                    settle(&books);
                    disks[node].pairs.0.lock().unwrap().clone_from(&images[node]);
                    books[node] = open(&disks[node]);
                }
                16 => disks[node].is_full.store(true, SeqCst),
                17 => day = Day(day.0 + 3),
                _ => {
                    if !folds_blindly {
                        settle(&books);
                    }
                    disks[node].is_full.store(false, SeqCst);
                    let upkeep = upkeep(&books[node], day);
                    upkeep.fold().and_then(|()| upkeep.expire()).unwrap();
                }
            }
            assert!(
                totals(&books[node])
                    .iter()
                    .all(|(key, total)| *total <= served[key]),
                "seed {seed}"
            );
        }
        settle(&books);
        let expected = if folds_blindly { totals(&books[0]) } else { served };
        books
            .iter()
            .for_each(|book| assert_eq!(totals(book), expected, "seed {seed}"));
    }
}

#[test]
fn a_new_member_copies_in_pages_and_gets_what_changes_meanwhile() {
    let books = [(); 2].map(|()| open(&Arc::default()));
    count(
        &books[0],
        FIRST_DAY,
        &Vec::from_iter((1..3_000).map(|consumer| subject(consumer, 1))),
    )
    .unwrap();
    let mut pages = 0;
    while !books[1].take(0, page(&books, 0, 1), true, |_, _| {}).unwrap() {
        pages += 1;
        count(&books[0], FIRST_DAY, &[subject(pages, 1)]).unwrap();
    }
    assert!(pages >= 2);
    assert_eq!(totals(&books[1]), totals(&books[0]));
    assert_eq!(page(&books, 0, 1).rows, []);
    assert_eq!(
        books[0].changes(&Default::default(), true).unwrap().rows,
        [],
        "an edge gets no usage"
    );
}

#[test]
fn the_size_depends_on_the_retention_and_not_on_restarts_or_age() {
    let (disk, mut sizes) = (Arc::<Disk>::default(), Vec::new());
    for day in (FIRST_DAY.0..).map(Day).take(91) {
        (0..10).for_each(|_| count(&open(&disk), day, &[subject(1, 1), subject(2, 1)]).unwrap());
        let book = open(&disk);
        let upkeep = Upkeep {
            retention: Some(Duration::from_secs(20 * DAY_S)),
            ..upkeep(&book, day)
        };
        upkeep.expire().and_then(|()| upkeep.fold()).unwrap();
        sizes.push(disk.bytes(vec![0]..vec![255]));
    }
    assert_eq!(sizes[90], sizes[60]);
    let (book, last) = (open(&disk), Day(FIRST_DAY.0 + 90));
    assert_eq!(totals(&book).values().sum::<u64>(), 21 * 20);
    let old = book
        .row(&subject(1, 1).key(Kind::Usage, last.minus(5)))
        .unwrap()
        .unwrap();
    assert_eq!((old.shares(), old.total(0)), (&[][..], 10));

    assert!(!upkeep(&book, last).fit(sizes[90]).unwrap());
    assert!(upkeep(&book, last).fit(sizes[90] - 1).unwrap());
    assert_eq!(totals(&book).values().sum::<u64>(), 20 * 20);
    assert!(upkeep(&book, last).fit(1).unwrap());
    assert_eq!(totals(&book).values().sum::<u64>(), 20, "today stays");
}

#[test]
fn a_full_disk_takes_bounded_memory_and_gets_everything_once_it_has_room() {
    let disk = Arc::<Disk>::default();
    let book = Book::open(disk.clone(), 20).unwrap();
    disk.is_full.store(true, SeqCst);
    (0..100).for_each(|_| count(&book, FIRST_DAY, &[subject(1, 1)]).unwrap());
    let accepted = (2..100)
        .filter(|consumer| count(&book, FIRST_DAY, &[subject(*consumer, 1)]).is_ok())
        .count();
    assert!((1..10).contains(&accepted) && book.sync().is_err(), "{accepted}");
    disk.is_full.store(false, SeqCst);
    book.sync().unwrap();
    assert_eq!(totals(&open(&disk)).values().sum::<u64>(), 100 + accepted as u64);
}

#[test]
fn stored_values_have_the_bytes_of_version_one() {
    let disk = Arc::<Disk>::default();
    let mut book = open(&disk);
    book.process = 9;
    let key = Kind::Quota.key(2, b"q");
    let change = |row: &mut crate::row::Row| {
        [4, 6]
            .into_iter()
            .for_each(|day| row.add(Day(day), 9, &[(3, 7)].into_iter().collect()));
        row.note.bytes.push(b'n');
        row.fold(Day(5))
    };
    book.edit(|edit| edit.update(&key, change)).unwrap();
    let golden: [(&[u8], &[u8]); 3] = [
        (b"\x02\0\0\0\0\0\0\0\0", &[1, 1, 0, 1, 9, 0, 0, 0, 0]),
        (b"\x04\0\0\0\0\0\0\0\x01", &key),
        (
            b"\x11\0\0\0\0\0\0\0\x02q",
            &[1, 1, 5, 1, 3, 7, 1, 6, 9, 0, 1, 3, 7, 0, 1, b'n'],
        ),
    ];
    assert_eq!(
        *disk.pairs.0.lock().unwrap(),
        golden.map(|(key, value)| (key.to_vec(), value.to_vec())).into()
    );
}

#[test]
fn periods_follow_the_calendar() {
    let days = |text| Day::parse_period(text).map(|days| format!("{} {}", days.start, days.end));
    assert_eq!(FIRST_DAY.to_string(), "2026-12-20");
    assert_eq!(days("2028-02").unwrap(), "2028-02-01 2028-03-01");
    assert_eq!(days("2026-12-31").unwrap(), "2026-12-31 2027-01-01");
    assert_eq!(
        ["2027-02-29", "2027", "1969-12", "2027-01-01-01", ""].map(days),
        [const { None }; 5]
    );
}
