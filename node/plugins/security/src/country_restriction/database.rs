//! Keeps MaxMind databases in memory and follows their files. All instances with the same path share one copy. The file is
//! not mapped, because overwriting a mapped file can crash the process. While a changed file is unusable, the
//! last good copy stays in use for up to [`STALE_MAX`].

use arc_swap::ArcSwap;
use maxminddb::{LookupResult, MaxMindDbError, PathElement, PathElement::Key, Reader, WithinOptions};
use std::{
    collections::HashMap,
    fs::{self, File},
    io::Read as _,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::{Duration, Instant},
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
/// How long the last good copy is used while the file is unusable. It is limited because networks move between countries,
/// so that an old copy can admit the wrong clients.
const STALE_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Where a record may have its country code. MaxMind and DB-IP use the first place, ip-location-db and IPinfo Lite the
/// second, and IPinfo's other files the third.
const CODE_PATHS: [CodePath; 3] = [
    &[Key("country"), Key("iso_code")],
    &[Key("country_code")],
    &[Key("country")],
];

pub(super) type Country = [u8; 2];
type CodePath = &'static [PathElement<'static>];
type Loaded = Result<Arc<Countries>, String>;
/// The inode, size and change time of a file, or `None` if it is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

#[derive(Default)]
pub(super) struct Databases(Mutex<HashMap<String, Weak<Database>>>);

pub(super) struct Database {
    path: String,
    loaded: ArcSwap<Loaded>,
    /// When the file became unusable, if it still is.
    unusable_since: Mutex<Option<Instant>>,
}

struct Countries {
    reader: Reader<Vec<u8>>,
    code_path: CodePath,
}

impl Databases {
    /// Reads the file at once, so that no request finds it unread.
    pub(super) fn open(&self, path: &str, tasks: &Arc<dyn BackgroundTasks>) -> Arc<Database> {
        let database = Arc::new(Database {
            path: path.to_owned(),
            loaded: ArcSwap::from_pointee(Err("it is not read".to_owned())),
            unusable_since: Mutex::default(),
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
        database.take(load(path), Instant::now());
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
            Ok(countries) if address.is_ipv6() && countries.reader.metadata().ip_version == 4 => Ok(None),
            Ok(countries) => countries
                .reader
                .lookup(address)
                .and_then(|found| country_in(&found, countries.code_path))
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

    fn take(self: &Arc<Self>, loaded: Loaded, now: Instant) {
        let mut unusable_since = self.unusable_since.lock().unwrap_or_else(PoisonError::into_inner);
        let Err(reason) = &loaded else {
            *unusable_since = None;
            background::succeeded(&self.failure());
            return self.loaded.store(Arc::new(loaded));
        };
        let since = *unusable_since.get_or_insert(now);
        let keeps_copy = self.loaded.load().is_ok() && now < since + STALE_MAX;
        let effect = match keeps_copy {
            true => "the last good copy stays for up to 30 days, or until a restart",
            false => "its routes fail",
        };
        tracing::error!(
            path = self.path,
            reason,
            effect,
            "a country database cannot be used"
        );
        let used = Arc::downgrade(self);
        let cause = format!("{reason}; {effect}");
        background::failed_while(&self.failure(), &cause, move || used.strong_count() > 0);
        if !keeps_copy {
            self.loaded.store(Arc::new(loaded));
        }
    }

    fn has_outdated_copy(&self, now: Instant) -> bool {
        let since = *self.unusable_since.lock().unwrap_or_else(PoisonError::into_inner);
        since.is_some_and(|since| now >= since + STALE_MAX) && self.loaded.load().is_ok()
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
            if (now != read && now == seen) || database.has_outdated_copy(Instant::now()) {
                database.take(load(&database.path), Instant::now());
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
    let has_countries = |code_path: &CodePath| {
        let networks = reader.networks(WithinOptions::default()).into_iter().flatten();
        let first = networks
            .take(PROBED_NETWORKS)
            .find_map(|found| found.and_then(|found| country_in(&found, code_path)).transpose());
        matches!(first, Some(Ok(_)))
    };
    let code_path = CODE_PATHS
        .into_iter()
        .find(has_countries)
        .ok_or("it has no countries")?;
    Ok(Arc::new(Countries { reader, code_path }))
}

fn country_in(
    found: &LookupResult<'_, Vec<u8>>,
    code_path: CodePath,
) -> Result<Option<Country>, MaxMindDbError> {
    let code: Option<&str> = found.decode_path(code_path)?;
    let checked = |code: &str| {
        let country = Country::try_from(code.as_bytes())
            .ok()
            .filter(|code| code.iter().all(u8::is_ascii_uppercase));
        country.ok_or_else(|| MaxMindDbError::invalid_database("a country code is malformed"))
    };
    code.filter(|code| !code.is_empty()).map(checked).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use troop_test_kit::countries::{Layout, database_in};

    fn read(layout: Layout, ip_version: u8) -> Arc<Database> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, database_in(layout, ip_version, &[("192.0.2.0/24", "DE")])).expect("a database");
        let path = file.path().display().to_string();
        Arc::new(Database {
            loaded: ArcSwap::from_pointee(load(&path)),
            path,
            unusable_since: Mutex::default(),
        })
    }

    fn country(database: &Database, address: &str) -> Result<Country, String> {
        database.country(address.parse().expect("an address"))
    }

    #[test]
    fn the_layouts_of_all_makers_are_read_for_both_address_families() {
        for layout in [Layout::MaxMind, Layout::CodeAndName, Layout::Code] {
            for ip_version in [4, 6] {
                let database = read(layout, ip_version);
                let found =
                    ["192.0.2.1", "10.0.0.1", "2001:db8::1"].map(|address| country(&database, address));
                assert_eq!(
                    found,
                    [Ok(*b"DE"), Ok(UNKNOWN), Ok(UNKNOWN)],
                    "{layout:?} {ip_version}"
                );
            }
        }
    }

    #[test]
    fn the_last_good_copy_stays_for_a_limited_time() {
        let (database, start) = (read(Layout::MaxMind, 6), Instant::now());
        for (age, is_kept) in [(Duration::ZERO, true), (STALE_MAX / 2, true), (STALE_MAX, false)] {
            assert_eq!(database.has_outdated_copy(start + age), !is_kept);
            database.take(Err("garbage".into()), start + age);
            assert_eq!(country(&database, "192.0.2.1").is_ok(), is_kept, "{age:?}");
        }
    }
}
