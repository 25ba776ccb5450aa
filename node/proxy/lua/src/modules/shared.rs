//! `ngx.shared`: dictionaries that all workers of a node share.
//! Each dictionary has a size limit in bytes. When it is full, the least recently used entries are evicted.

mod dictionary;
pub(super) mod lock;

use dictionary::{Dictionary, Found, Full, Item};
use mlua::{
    Error, FromLuaMulti, Lua, LuaString, MultiValue, Result, Table, UserData, UserDataMethods, Value,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::Duration,
};
use troop_stdx::memory::{self, Part};

const MIB: usize = 1024 * 1024;

/// The predefined shared dictionaries and their sizes: those of Kong, and those that `lua-resty-openidc` expects.
/// The dictionary of `kong.cache` is not listed, because its size follows the node's memory budget.
const DEFAULTS: [(&str, usize); 12] = [
    ("discovery", MIB),
    ("introspection", 10 * MIB),
    ("jwks", MIB),
    ("kong", 5 * MIB),
    ("kong_cluster_events", 5 * MIB),
    ("kong_core_db_cache", 128 * MIB),
    ("kong_core_db_cache_miss", 12 * MIB),
    ("kong_db_cache_miss", 12 * MIB),
    ("kong_healthchecks", 5 * MIB),
    ("kong_locks", 8 * MIB),
    ("kong_rate_limiting_counters", 12 * MIB),
    ("kong_secrets", 5 * MIB),
];

type Dictionaries = BTreeMap<String, Arc<Mutex<Dictionary>>>;

static DICTIONARIES: LazyLock<Mutex<Dictionaries>> = LazyLock::new(|| {
    let new = |(name, max_bytes): (&str, usize)| (name.to_owned(), dictionary(max_bytes));
    let cache = ("kong_db_cache".to_owned(), cache_in_budget());
    Mutex::new(DEFAULTS.into_iter().map(new).chain([cache]).collect())
});

fn cache_in_budget() -> Arc<Mutex<Dictionary>> {
    let cache = dictionary(memory::max_bytes(Part::LuaCache));
    memory::track_resizable(
        Part::LuaCache,
        &cache,
        |cache| {
            let entries = cache.lock().unwrap_or_else(PoisonError::into_inner);
            entries.max_bytes() - entries.free_bytes()
        },
        |cache, max_bytes| {
            cache
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .resize(max_bytes)
        },
    );
    cache
}

fn dictionary(max_bytes: usize) -> Arc<Mutex<Dictionary>> {
    Arc::new(Mutex::new(Dictionary::new(max_bytes)))
}

/// Adds a dictionary to `ngx.shared` for all VMs that are created afterwards. If the dictionary already exists, it
/// keeps its size and entries.
pub fn define_dictionary(name: &str, max_bytes: usize) {
    let mut dictionaries = DICTIONARIES.lock().unwrap_or_else(PoisonError::into_inner);
    dictionaries
        .entry(name.to_owned())
        .or_insert_with(|| dictionary(max_bytes));
}

/// Returns the name, the capacity in bytes and the used bytes of each shared dictionary.
pub fn dictionary_sizes() -> Vec<(String, usize, usize)> {
    let dictionaries = DICTIONARIES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    let sizes = |(name, dictionary)| {
        Handle(dictionary).with(|entries| {
            (
                name,
                entries.max_bytes(),
                entries.max_bytes().saturating_sub(entries.free_bytes()),
            )
        })
    };
    dictionaries.into_iter().map(sizes).collect()
}

/// Removes keys from a shared dictionary and increments its entry `counter`. Both happen under one lock, so that no
/// worker sees one change without the other.
pub(crate) fn forget(dictionary: &str, keys: &[String], counter: &str) {
    change(dictionary, |entries| {
        keys.iter().for_each(|key| _ = entries.remove(key.as_bytes()));
        increment(entries, counter);
    });
}

/// The number of entries removed per lock acquisition. Other workers then wait for tens of microseconds at most.
const BATCH: usize = 100;

/// Like [`forget`], but removes all keys that start with `prefix`. The keys are removed in batches, so this is not
/// atomic.
pub(crate) fn forget_all(dictionary: &str, prefix: &str, counter: &str) {
    let mut keys = Vec::new();
    change(dictionary, |entries| keys = entries.keys(usize::MAX));
    keys.retain(|key| key.starts_with(prefix.as_bytes()));
    for some in keys.chunks(BATCH) {
        change(dictionary, |entries| {
            some.iter().for_each(|key| _ = entries.remove(key))
        });
    }
    change(dictionary, |entries| increment(entries, counter));
}

fn change(name: &str, work: impl FnOnce(&mut Dictionary)) {
    let dictionaries = DICTIONARIES.lock().unwrap_or_else(PoisonError::into_inner);
    let dictionary = dictionaries.get(name).cloned();
    drop(dictionaries);
    if let Some(dictionary) = dictionary {
        Handle(dictionary).with(work);
    }
}

/// Increments the entry `counter`. A missing counter starts at 1, which is safe because no reader has seen an earlier
/// value.
fn increment(entries: &mut Dictionary, counter: &str) {
    if entries.add(counter.as_bytes(), 1.0).is_none() {
        _ = entries.set(counter.as_bytes(), Item::Number(1.0), None, 0, true);
    }
}

pub(super) fn add_to(lua: &Lua, ngx: &Table) -> Result<()> {
    let shared = lua.create_table()?;
    let dictionaries = DICTIONARIES.lock().unwrap_or_else(PoisonError::into_inner);
    for (name, dictionary) in &*dictionaries {
        shared.raw_set(name.as_str(), Handle(Arc::clone(dictionary)))?;
    }
    ngx.raw_set("shared", shared)
}

struct Handle(Arc<Mutex<Dictionary>>);

impl Handle {
    /// Runs `work` with the dictionary locked. A poisoned lock is ignored, because the dictionary is a cache and a
    /// partial change does no harm.
    fn with<T>(&self, work: impl FnOnce(&mut Dictionary) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The options that distinguish `set`, `add`, `replace` and their `safe_` variants.
#[derive(Clone, Copy)]
struct Write {
    only_if: Option<Presence>,
    /// Whether other entries may be evicted to make room.
    evicts: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Absent,
    Present,
}

impl UserData for Handle {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        add(methods, "get", |lua, handle, key, ()| {
            match handle.with(|dictionary| dictionary.get(key)) {
                Some(found) => found_entry(lua, &found, None),
                None => lua.pack_multi(Value::Nil),
            }
        });
        add(methods, "get_stale", |lua, handle, key, ()| {
            match handle.with(|dictionary| dictionary.get_stale(key)) {
                Some((found, stale)) => found_entry(lua, &found, Some(stale)),
                None => lua.pack_multi(Value::Nil),
            }
        });
        let writes = [
            ("set", None, true),
            ("safe_set", None, false),
            ("add", Some(Presence::Absent), true),
            ("safe_add", Some(Presence::Absent), false),
            ("replace", Some(Presence::Present), true),
        ];
        for (name, only_if, evicts) in writes {
            let write = Write { only_if, evicts };
            add(methods, name, move |lua, handle, key, args| {
                set(lua, handle, write, key, args)
            });
        }
        add(methods, "delete", |lua, handle, key, ()| {
            handle.with(|dictionary| dictionary.remove(key));
            lua.pack_multi(true)
        });
        add(methods, "incr", incr);
        add(methods, "ttl", |lua, handle, key, ()| {
            let ttl = handle.with(|dictionary| dictionary.ttl(key));
            lua.pack_multi(ttl.ok_or("not found"))
        });
        add(methods, "expire", |lua, handle, key, seconds: f64| {
            let ttl = time_to_live(Some(seconds))?;
            let found = handle.with(|dictionary| dictionary.expire(key, ttl));
            lua.pack_multi(if found { Ok(true) } else { Err("not found") })
        });
        for (name, at_front) in [("lpush", true), ("rpush", false)] {
            add(methods, name, move |lua, handle, key, value: Value| {
                let Some(item) = item_of(&value).filter(|item| !matches!(item, Item::Boolean(_))) else {
                    return lua.pack_multi((Value::Nil, "bad value type"));
                };
                lua.pack_multi(handle.with(|dictionary| dictionary.push(key, item, at_front)))
            });
        }
        for (name, at_front) in [("lpop", true), ("rpop", false)] {
            add(methods, name, move |lua, handle, key, ()| {
                match handle.with(|dictionary| dictionary.pop(key, at_front)) {
                    Ok(Some(item)) => lua.pack_multi(value_of(lua, &item)?),
                    Ok(None) => lua.pack_multi(Value::Nil),
                    Err(error) => lua.pack_multi((Value::Nil, error)),
                }
            });
        }
        add(methods, "llen", |lua, handle, key, ()| {
            lua.pack_multi(handle.with(|dictionary| dictionary.length(key)))
        });
        methods.add_method("get_keys", |lua, handle, max: Option<usize>| {
            // As in nginx, the default limit is 1024 keys, and 0 means all keys.
            let max = match max {
                Some(0) => usize::MAX,
                max => max.unwrap_or(1024),
            };
            let keys = handle.with(|dictionary| dictionary.keys(max));
            let list = lua.create_table_with_capacity(keys.len(), 0)?;
            for key in &keys {
                list.raw_push(lua.create_string(key)?)?;
            }
            Ok(list)
        });
        methods.add_method("flush_all", |_, handle, ()| {
            drop(handle.with(Dictionary::clear));
            Ok(())
        });
        methods.add_method("flush_expired", |_, handle, max: Option<usize>| {
            let max = max.filter(|max| *max > 0).unwrap_or(usize::MAX);
            let mut removed = 0;
            loop {
                let next = BATCH.min(max - removed);
                let last = handle.with(|dictionary| dictionary.remove_expired(next));
                removed += last;
                if last < next || removed == max {
                    return Ok(removed);
                }
            }
        });
        methods.add_method("capacity", |_, handle, ()| {
            Ok(handle.with(|dictionary| dictionary.max_bytes()))
        });
        methods.add_method("free_space", |_, handle, ()| {
            Ok(handle.with(|dictionary| dictionary.free_bytes()))
        });
    }
}

/// Registers a dictionary method whose first argument is a key. For an invalid key, the method returns nil and an
/// error.
fn add<M: UserDataMethods<Handle>, A: FromLuaMulti>(
    methods: &mut M,
    name: &str,
    method: impl Fn(&Lua, &Handle, &[u8], A) -> Result<MultiValue> + 'static,
) {
    methods.add_method(name, move |lua, handle, mut args: MultiValue| {
        let key = lua.coerce_string(args.pop_front().unwrap_or(Value::Nil))?;
        let error = match key.as_ref().map(LuaString::as_bytes) {
            None => "nil key",
            Some(key) if key.is_empty() => "empty key",
            Some(key) if key.len() > KEY_MAX_BYTES => "key too long",
            Some(key) => return method(lua, handle, &key, A::from_lua_multi(args, lua)?),
        };
        lua.pack_multi((Value::Nil, error))
    });
}

/// The maximum length of a dictionary key, the same as in nginx.
const KEY_MAX_BYTES: usize = 65_535;

fn item_of(value: &Value) -> Option<Item> {
    Some(match value {
        Value::String(text) => Item::Text(text.as_bytes().as_ref().into()),
        Value::Integer(number) => Item::Number(*number as f64),
        Value::Number(number) => Item::Number(*number),
        Value::Boolean(flag) => Item::Boolean(*flag),
        _ => return None,
    })
}

fn value_of(lua: &Lua, item: &Item) -> Result<Value> {
    Ok(match item {
        Item::Text(text) => Value::String(lua.create_string(text)?),
        Item::Number(number) => Value::Number(*number),
        Item::Boolean(flag) => Value::Boolean(*flag),
        Item::List(_) => Value::Nil,
    })
}

/// Builds the return values of `get` and `get_stale`: the value, its flags unless they are 0, and for `get_stale`
/// whether the entry has expired.
fn found_entry(lua: &Lua, found: &Found, stale: Option<bool>) -> Result<MultiValue> {
    if matches!(found.item, Item::List(_)) {
        return lua.pack_multi((Value::Nil, "value is a list"));
    }
    let (value, flags) = (
        value_of(lua, &found.item)?,
        (found.flags != 0).then_some(found.flags),
    );
    match (flags, stale) {
        (None, None) => lua.pack_multi(value),
        (flags, None) => lua.pack_multi((value, flags)),
        (flags, stale) => lua.pack_multi((value, flags, stale)),
    }
}

/// Converts an `exptime` argument in seconds to a TTL. Zero or nil means that the entry never expires.
fn time_to_live(seconds: Option<f64>) -> Result<Option<Duration>> {
    match seconds {
        None | Some(0.0) => Ok(None),
        Some(seconds) if seconds < 0.0 => Err(Error::runtime("bad \"exptime\" argument")),
        // A TTL that is too large for a `Duration` means that the entry never expires.
        Some(seconds) => Ok(Duration::try_from_secs_f64(seconds).ok()),
    }
}

fn set(
    lua: &Lua,
    handle: &Handle,
    write: Write,
    key: &[u8],
    (value, ttl, flags): (Value, Option<f64>, Option<u32>),
) -> Result<MultiValue> {
    let ttl = time_to_live(ttl)?;
    if value.is_nil() && write.only_if == Some(Presence::Absent) {
        return lua.pack_multi((false, "attempt to add or replace nil values", false));
    }
    if value.is_nil() {
        let removed = handle.with(|dictionary| dictionary.remove(key));
        return match write.only_if {
            Some(Presence::Present) if !removed => lua.pack_multi((false, "not found", false)),
            _ => lua.pack_multi((true, Value::Nil, false)),
        };
    }
    let Some(item) = item_of(&value) else {
        return lua.pack_multi((Value::Nil, "bad value type"));
    };
    let written = handle.with(|dictionary| {
        if let Some(wanted) = write.only_if {
            let is_present = dictionary.get(key).is_some();
            if is_present != (wanted == Presence::Present) {
                return Err(if is_present { "exists" } else { "not found" });
            }
        }
        let set = dictionary.set(key, item, ttl, flags.unwrap_or(0), write.evicts);
        set.map_err(|Full| "no memory")
    });
    // The return values are success, the error message, and whether other entries were evicted.
    match written {
        Ok(evicted) => lua.pack_multi((true, Value::Nil, evicted)),
        Err(error) => lua.pack_multi((false, error, false)),
    }
}

fn incr(
    lua: &Lua,
    handle: &Handle,
    key: &[u8],
    (by, init, init_ttl): (f64, Option<f64>, Option<f64>),
) -> Result<MultiValue> {
    let init_ttl = time_to_live(init_ttl)?;
    let new = handle.with(|dictionary| {
        if let Some(new) = dictionary.add(key, by) {
            return new.map(|new| (new, None));
        }
        let first = init.ok_or("not found")? + by;
        let set = dictionary.set(key, Item::Number(first), init_ttl, 0, true);
        set.map(|evicted| (first, Some(evicted)))
            .map_err(|Full| "no memory")
    });
    match new {
        Ok((new, evicted)) => lua.pack_multi((new, Value::Nil, evicted)),
        Err(error) => lua.pack_multi((Value::Nil, error)),
    }
}
