//! Keeps MaxMind databases in memory and follows their files. All instances with the same path share one copy. The file is
//! not mapped, because overwriting a mapped file can crash the process.

use arc_swap::ArcSwap;
use maxminddb::{LookupResult, MaxMindDbError, PathElement, Reader, WithinOptions};
use std::{
    collections::HashMap,
    fs::{self, File},
    io::Read as _,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};
use troop_plugin_api::BackgroundTasks;
use troop_telemetry::background;

/// The code for an address that has no country, such as a private address.
pub(super) const UNKNOWN: Country = *b"ZZ";
/// A country database has about 10 MB, and a city database up to 130 MB.
const SIZE_MAX_BYTES: u64 = 256 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A file must have a country among its first so many networks. An ASN database has none, and would deny nobody.
const PROBED_NETWORKS: usize = 10_000;

pub(super) type Country = [u8; 2];
type Loaded = Result<Reader<Vec<u8>>, String>;
/// The inode, size and change time of a file, or `None` if it is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

#[derive(Default)]
pub(super) struct Databases(Mutex<HashMap<String, Weak<Database>>>);

pub(super) struct Database {
    path: String,
    loaded: ArcSwap<Loaded>,
}

impl Databases {
    /// Reads the file at once, so that no request finds it unread.
    pub(super) fn open(&self, path: &str, tasks: &Arc<dyn BackgroundTasks>) -> Arc<Database> {
        let database = Arc::new(Database {
            path: path.to_owned(),
            loaded: ArcSwap::from_pointee(Err("it is not read".to_owned())),
        });
        if tasks.is_for_validation() {
            return database;
        }
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|_, database| database.strong_count() > 0);
        if let Some(shared) = open.get(path).and_then(Weak::upgrade) {
            return shared;
        }
        let (following, closing) = (follow(Arc::downgrade(&database), stamp(path)), tasks.closing());
        database.take(load(path));
        open.insert(path.to_owned(), Arc::downgrade(&database));
        tasks.spawn(
            "country database",
            Box::pin(async move {
                tokio::select! {
                    () = following => {}
                    () = closing => {}
                }
            }),
        );
        database
    }
}

impl Database {
    pub(super) fn country(&self, address: IpAddr) -> Result<Country, String> {
        let found = match &**self.loaded.load() {
            Ok(reader) => reader
                .lookup(address)
                .and_then(|found| country_in(&found))
                .map_err(|error| error.to_string()),
            Err(reason) => Err(reason.clone()),
        };
        found
            .map(|country| country.unwrap_or(UNKNOWN))
            .map_err(|reason| format!("{}: {reason}", self.failure()))
    }

    fn failure(&self) -> String {
        format!("the country database {} cannot be used", self.path)
    }

    fn take(self: &Arc<Self>, loaded: Loaded) {
        match &loaded {
            Ok(_) => background::succeeded(&self.failure()),
            Err(reason) => {
                tracing::error!(
                    path = self.path,
                    reason,
                    "a country database cannot be used, so its routes fail"
                );
                let used = Arc::downgrade(self);
                background::failed_while(&self.failure(), reason, move || used.strong_count() > 0);
            }
        }
        self.loaded.store(Arc::new(loaded));
    }
}

/// Reads the file again once it has changed and then rested for one interval, so that a copy in progress fails no request.
async fn follow(database: Weak<Database>, first: Stamp) {
    let (mut read, mut seen) = (first, first);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(database) = database.upgrade() else {
            return;
        };
        let looking = tokio::task::spawn_blocking(move || {
            let now = stamp(&database.path);
            if now != read && now == seen {
                database.take(load(&database.path));
                return (now, now);
            }
            (read, now)
        });
        (read, seen) = looking.await.unwrap_or((read, seen));
    }
}

fn stamp(path: &str) -> Stamp {
    fs::metadata(path)
        .ok()
        .map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}

fn load(path: &str) -> Loaded {
    let file = fs::metadata(path).map_err(|error| error.to_string())?;
    if !file.is_file() || file.len() > SIZE_MAX_BYTES {
        return Err(format!(
            "it is no regular file of at most {} MiB",
            SIZE_MAX_BYTES >> 20
        ));
    }
    let mut bytes = Vec::with_capacity(file.len() as usize);
    File::open(path)
        .and_then(|open| open.take(file.len()).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    let reader = Reader::from_source(bytes).map_err(|error| error.to_string())?;
    let networks = reader
        .networks(WithinOptions::default())
        .map_err(|error| error.to_string())?;
    let first = networks
        .take(PROBED_NETWORKS)
        .find_map(|found| found.and_then(|found| country_in(&found)).transpose());
    first
        .ok_or("it has no countries")?
        .map_err(|error| error.to_string())?;
    Ok(reader)
}

fn country_in(found: &LookupResult<'_, Vec<u8>>) -> Result<Option<Country>, MaxMindDbError> {
    let code: Option<&str> =
        found.decode_path(&[PathElement::Key("country"), PathElement::Key("iso_code")])?;
    let checked = |code: &str| {
        let country = Country::try_from(code.as_bytes())
            .ok()
            .filter(|code| code.iter().all(u8::is_ascii_uppercase));
        country.ok_or_else(|| MaxMindDbError::invalid_database("a country code is malformed"))
    };
    code.map(checked).transpose()
}
