//! Encrypts the ledger's values while the cluster encrypts its configuration. The keys of rows stay plain, so that they
//! keep their order. They hold only times, ids and hashes.

use crate::database::Database;
use arc_swap::ArcSwap;
use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use troop_encryption::{Keys, LedgerKeys};
use troop_ledger::{
    key::{self, Key, Kind},
    storage::{Batch, Pairs, Storage},
};
use troop_store::{Store, read};

/// The values that one step of a rewrite reads. The ledger's writes wait for a step.
const REWRITE_VALUES: usize = 2_000;

pub struct Sealed {
    pub database: Arc<Database>,
    operator: Arc<Keys>,
    keys: ArcSwap<LedgerKeys>,
    /// This is locked during each write.
    state: Mutex<State>,
}

struct State {
    /// Whether the keys have changed since they were written.
    has_new_keys: bool,
    /// While some values have an earlier form, this is the key at which their rewriting goes on.
    next_rewritten: Option<Key>,
}

fn key_of_keys() -> Key {
    Kind::Storage.key(0, &[])
}

fn key_of_progress() -> Key {
    Kind::Storage.key(1, &[])
}

impl Sealed {
    pub fn open(database: Database, operator: Arc<Keys>) -> io::Result<Self> {
        let keys = database
            .get(&key_of_keys())?
            .map(|bytes| LedgerKeys::read(&bytes, &operator));
        let keys = keys.transpose().map_err(io::Error::other)?.unwrap_or_default();
        let state = State {
            has_new_keys: false,
            next_rewritten: database.get(&key_of_progress())?,
        };
        Ok(Sealed {
            database: Arc::new(database),
            operator,
            keys: ArcSwap::from_pointee(keys),
            state: Mutex::new(state),
        })
    }

    /// Takes the keys that fit the encryption of `store`. They are written with the next value, or by [`Sealed::save_keys`].
    pub fn follow(&self, store: &dyn Store) -> io::Result<()> {
        let (mut state, before) = (self.state(), self.keys.load());
        if let Some(keys) =
            read(store, |view| before.following(&self.operator, view)).map_err(io::Error::other)?
        {
            if keys.current() != before.current() && self.database.exists() {
                state.next_rewritten = Some(Kind::Storage.all().end);
            }
            state.has_new_keys = true;
            self.keys.store(Arc::new(keys));
        }
        Ok(())
    }

    pub fn save_keys(&self) -> io::Result<()> {
        let mut state = self.state();
        if state.has_new_keys && self.database.exists() {
            self.write_stored(&mut state, Batch::new())?;
            self.database.sync()?;
        }
        Ok(())
    }

    /// Gives some more values the current form, and returns whether others remain.
    pub fn rewrite(&self) -> io::Result<bool> {
        self.save_keys()?;
        let (mut state, keys) = (self.state(), self.keys.load());
        let Some(first) = state.next_rewritten.clone() else {
            return Ok(false);
        };
        let (mut batch, mut next) = (Batch::new(), None);
        for pair in self.database.scan(first..vec![u8::MAX]).take(REWRITE_VALUES) {
            let (key, stored) = pair?;
            next = Some(key::after(&key));
            if !keys.is_current(&stored) {
                let plain = self.plain(&key, stored)?;
                let value = keys.seal(&key, &plain).unwrap_or(plain);
                batch.insert(key, Some(value));
            }
        }
        let has_more = next.is_some();
        batch.insert(key_of_progress(), next.clone());
        self.write_stored(&mut state, batch)?;
        state.next_rewritten = next;
        drop(state);
        if !has_more {
            self.database.compact(vec![0]..vec![u8::MAX]);
        }
        Ok(has_more)
    }

    fn write_stored(&self, state: &mut State, mut batch: Batch) -> io::Result<()> {
        if state.has_new_keys {
            batch.insert(key_of_keys(), Some(self.keys.load().to_bytes()));
            batch.insert(key_of_progress(), state.next_rewritten.clone());
        }
        self.database.write(&batch)?;
        state.has_new_keys = false;
        Ok(())
    }

    fn plain(&self, key: &[u8], stored: Vec<u8>) -> io::Result<Vec<u8>> {
        self.keys
            .load()
            .open(key, stored)
            .ok_or_else(|| io::Error::other("a value cannot be decrypted"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Storage for Sealed {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.database
            .get(key)?
            .map(|stored| self.plain(key, stored))
            .transpose()
    }

    fn scan(&self, range: Range<Key>) -> Pairs<'_> {
        Box::new(self.database.scan(range).map(|pair| {
            let (key, stored) = pair?;
            self.plain(&key, stored).map(|plain| (key, plain))
        }))
    }

    fn write(&self, batch: &Batch) -> io::Result<()> {
        let (mut state, keys) = (self.state(), self.keys.load());
        if keys.current().is_none() && !state.has_new_keys {
            return self.database.write(batch);
        }
        let sealed = batch.iter().map(|(key, value)| {
            (
                key.clone(),
                value
                    .as_ref()
                    .map(|plain| keys.seal(key, plain).unwrap_or_else(|| plain.clone())),
            )
        });
        self.write_stored(&mut state, sealed.collect())
    }

    fn sync(&self) -> io::Result<()> {
        self.database.sync()
    }

    fn delete(&self, range: Range<Key>) -> io::Result<()> {
        self.database.delete(range)
    }

    fn bytes(&self, range: Range<Key>) -> u64 {
        self.database.bytes(range)
    }

    fn marker(&self) -> io::Result<Option<Vec<u8>>> {
        self.database.marker()
    }

    fn set_marker(&self, bytes: Option<&[u8]>) -> io::Result<()> {
        self.database.set_marker(bytes)
    }

    fn use_reserve(&self) {
        self.database.use_reserve();
    }
}
