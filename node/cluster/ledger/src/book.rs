//! The rows of one node on its disk. Every method may block.
//!
//! Each change of a row gets the next position, and an index has the latest position of each row. Another node thus needs
//! to remember only a [`Cursor`] to get what has changed. It stores the cursor together with the rows, so that both are
//! lost together. A cursor also names the process that gave out the position, because a disk that has lost writes, or
//! that was put back from an image, gives out the same positions again.

use crate::{
    codec::{decode, encode},
    key::{self, Key, Kind},
    row::Row,
    storage::{Batch, Buffered, Storage, locked},
};
use serde::{Deserialize, Serialize};
use std::{
    io,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

/// The size of a page of changes. It passes a line of 256 kbit/s within the timeout of a call.
const PAGE_BYTES: usize = 64 << 10;

/// How many processes a book remembers. A node whose cursor is older than all of them reads everything again.
const LINEAGE_MAX: usize = 16;

pub struct Book {
    pub(crate) storage: Buffered,
    pub(crate) process: u64,
    /// This is locked during each write.
    head: Mutex<Head>,
    /// A copy of the head's position, which can be read while the disk hangs.
    position: AtomicU64,
    is_unsynced: AtomicBool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    pub position: u64,
    /// The index has been deleted up to this position.
    pub floor: u64,
    /// The processes that have changed rows, each with the position at which it began.
    lineage: Vec<(u64, u64)>,
    /// A time in seconds, and the position at that time, which will be the next floor.
    pub next_floor: (u64, u64),
    /// The usage before this time, in seconds, has been folded.
    pub folded_before_s: u64,
}

/// How far a node has read the changes of another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    process: u64,
    position: u64,
    /// While all rows are read in the order of their keys, this is the next key. The changes after `position` follow.
    next_key: Option<Key>,
}

impl Cursor {
    /// Returns the position up to which the reader has everything.
    pub(crate) fn complete_position(&self) -> u64 {
        if self.next_key.is_some() { 0 } else { self.position }
    }

    fn covers(&self, other: &Cursor) -> bool {
        self == other
            || (self.process == other.process && self.next_key.is_none() && self.position >= other.position)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    from: Cursor,
    to: Cursor,
    pub rows: Vec<(Key, Row)>,
    pub has_more: bool,
}

/// One atomic change of a book.
pub struct Edit<'a> {
    book: &'a Book,
    pub(crate) head: Head,
    batch: Batch,
    /// Whether the other nodes are to learn of the changed rows.
    pub(crate) is_news: bool,
}

impl Book {
    /// `unwritten_max` limits the values that wait in memory while the disk refuses them.
    pub fn open(storage: Arc<dyn Storage>, unwritten_max: usize) -> io::Result<Book> {
        let stored = storage.get(&Kind::Head.key(0, &[]))?;
        let head: Head = stored
            .map(|bytes| decode(&bytes))
            .transpose()?
            .unwrap_or_default();
        Ok(Book {
            storage: Buffered::new(storage, unwritten_max),
            process: rand::random(),
            position: AtomicU64::new(head.position),
            head: Mutex::new(head),
            is_unsynced: AtomicBool::new(false),
        })
    }

    /// Returns the position of the latest change. It never blocks.
    pub fn position(&self) -> u64 {
        self.position.load(SeqCst)
    }

    /// Returns about how much space the book takes on the disk.
    pub fn bytes(&self) -> u64 {
        self.storage.disk.bytes(vec![0]..vec![u8::MAX])
    }

    pub fn row(&self, key: &[u8]) -> io::Result<Option<Row>> {
        self.storage.get(key)?.map(|bytes| row_in(&bytes)).transpose()
    }

    pub fn rows(&self, range: Range<Key>) -> impl Iterator<Item = io::Result<(Key, Row)>> {
        self.storage
            .scan(range)
            .map(|pair| pair.and_then(|(key, bytes)| Ok((key, row_in(&bytes)?))))
    }

    /// Returns the number in the first key of a range.
    pub fn first_number(&self, range: Range<Key>) -> io::Result<Option<u64>> {
        let first = self.storage.scan(range).next().transpose()?;
        Ok(first.map(|(key, _)| key::number(&key)))
    }

    /// After an error, the edit has had no effect. An edit that changes no row writes nothing.
    pub fn edit<T>(&self, work: impl FnOnce(&mut Edit<'_>) -> io::Result<T>) -> io::Result<T> {
        let mut head = locked(&self.head);
        let mut edit = Edit {
            book: self,
            head: head.clone(),
            batch: Batch::new(),
            is_news: true,
        };
        let result = work(&mut edit)?;
        if !edit.batch.is_empty() || edit.head.floor != head.floor {
            edit.batch
                .insert(Kind::Head.key(0, &[]), Some(encode(&edit.head)));
            self.storage.write(edit.batch)?;
            self.is_unsynced.store(true, SeqCst);
        }
        *head = edit.head;
        self.position.store(head.position, SeqCst);
        Ok(result)
    }

    pub(crate) fn is_synced(&self) -> bool {
        !self.is_unsynced.load(SeqCst)
    }

    /// Makes all edits survive a power failure.
    pub fn sync(&self) -> io::Result<()> {
        let _writing = locked(&self.head);
        if !self.is_synced() {
            self.storage.retry()?;
            self.storage.disk.sync()?;
            self.is_unsynced.store(false, SeqCst);
        }
        Ok(())
    }

    /// Returns how far this node has read the changes of `node`.
    pub fn cursor(&self, node: u64) -> io::Result<Cursor> {
        let stored = self.storage.get(&Kind::Cursor.key(node, &[]))?;
        stored.map_or(Ok(Cursor::default()), |bytes| decode(&bytes))
    }

    /// Returns the next rows for a node that has read this book up to `from`.
    pub fn changes(&self, from: &Cursor, only_limits: bool) -> io::Result<Page> {
        let head = locked(&self.head);
        let mut page = Page {
            from: from.clone(),
            to: head.resume(from),
            rows: Vec::new(),
            has_more: false,
        };
        let mut bytes = 0;
        if let Some(next_key) = page.to.next_key.take() {
            let rows = key::rows(only_limits);
            for pair in self.storage.scan(next_key.max(rows.start)..rows.end) {
                let (key, value) = pair?;
                if bytes >= PAGE_BYTES {
                    (page.to.next_key, page.has_more) = (Some(key), true);
                    return Ok(page);
                }
                bytes += key.len() + value.len();
                page.rows.push((key, row_in(&value)?));
            }
        }
        for change in self.index(page.to.position + 1..head.position + 1, only_limits) {
            let (position, key) = change?;
            if bytes >= PAGE_BYTES {
                page.has_more = true;
                return Ok(page);
            }
            (page.to.position, bytes) = (position, bytes + key.len());
            if let Some(value) = self.storage.get(&key)? {
                bytes += value.len();
                page.rows.push((key, row_in(&value)?));
            }
        }
        // An edge would have to store a new cursor for changes that it does not even get.
        if !only_limits {
            page.to.position = head.position;
        }
        Ok(page)
    }

    /// Returns the keys that have changed at these positions, in order.
    fn index(
        &self,
        positions: Range<u64>,
        only_limits: bool,
    ) -> impl Iterator<Item = io::Result<(u64, Key)>> {
        let scan = |kind: Kind, positions| {
            let pairs = self.storage.scan(kind.range(positions));
            pairs
                .map(|pair| pair.map(|(entry, key)| (key::number(&entry), key)))
                .peekable()
        };
        let mut limits = scan(Kind::LimitChange, positions.clone());
        let mut others = scan(Kind::OtherChange, if only_limits { 0..0 } else { positions });
        std::iter::from_fn(move || match (limits.peek(), others.peek()) {
            (Some(Ok(limit)), Some(Ok(other))) if other.0 < limit.0 => others.next(),
            (None, _) | (_, Some(Err(_))) => others.next(),
            _ => limits.next(),
        })
    }

    /// Merges a page of `node`'s changes, which this node passes on if `is_news` is set. `changed` is called with each
    /// changed row. Returns whether this book now has all that the node had.
    pub fn take(
        &self,
        node: u64,
        page: Page,
        is_news: bool,
        mut changed: impl FnMut(&[u8], &Row),
    ) -> io::Result<bool> {
        self.edit(|edit| {
            edit.is_news = is_news;
            let rows = key::rows(false);
            for (key, copy) in page.rows.into_iter().filter(|(key, _)| rows.contains(key)) {
                edit.update(&key, |row| row.merge(copy).then(|| changed(&key, row)).is_some())?;
            }
            let stored = self.cursor(node)?;
            let follows = stored.covers(&page.from);
            if follows && stored != page.to && (stored == page.from || !stored.covers(&page.to)) {
                edit.batch
                    .insert(Kind::Cursor.key(node, &[]), Some(encode(&page.to)));
            }
            Ok(follows && !page.has_more)
        })
    }
}

impl Head {
    /// Returns the cursor from which a reader has to go on, in this book as it is now.
    fn resume(&self, cursor: &Cursor) -> Cursor {
        let process = self.lineage.last().map_or(0, |(process, _)| *process);
        let known = self
            .lineage
            .iter()
            .position(|(process, _)| *process == cursor.process);
        let end = known.map(|at| {
            self.lineage
                .get(at + 1)
                .map_or(self.position, |(_, start)| *start)
        });
        match end.map(|end| end.min(cursor.position)) {
            Some(position) if position >= self.floor => Cursor {
                process,
                position,
                next_key: cursor.next_key.clone(),
            },
            _ if self.position == 0 => Cursor::default(),
            _ => Cursor {
                process,
                position: self.position,
                next_key: Some(Key::new()),
            },
        }
    }

    fn advance(&mut self, process: u64) -> u64 {
        if self.lineage.last().is_none_or(|(last, _)| *last != process) {
            self.lineage.push((process, self.position));
            self.lineage
                .drain(..self.lineage.len().saturating_sub(LINEAGE_MAX));
        }
        self.position += 1;
        self.position
    }
}

impl Edit<'_> {
    /// Lets `change` work on a row, which is empty if it does not exist. `change` returns whether it has changed the row.
    pub fn update(&mut self, key: &[u8], change: impl FnOnce(&mut Row) -> bool) -> io::Result<()> {
        let edited = self.batch.get(key).cloned();
        let stored = edited.map_or_else(|| self.book.storage.get(key), Ok)?;
        let (mut position, mut row) = stored.map_or(Ok((0, Row::default())), |bytes| decode(&bytes))?;
        if !change(&mut row) {
            return Ok(());
        }
        if self.is_news {
            let index = if key::is_limit(key) {
                Kind::LimitChange
            } else {
                Kind::OtherChange
            };
            if position > self.head.floor {
                self.batch.insert(index.key(position, &[]), None);
            }
            position = self.head.advance(self.book.process);
            self.batch.insert(index.key(position, &[]), Some(key.to_vec()));
        }
        self.batch.insert(key.to_vec(), Some(encode(&(position, row))));
        Ok(())
    }

    pub(crate) fn delete(&mut self, key: Key) {
        self.batch.insert(key, None);
    }
}

/// A stored value consists of the position of the row's latest change, and the row.
pub(crate) fn row_in(value: &[u8]) -> io::Result<Row> {
    decode::<(u64, Row)>(value).map(|(_, row)| row)
}
