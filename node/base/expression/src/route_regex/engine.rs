//! A compiled regex with the scratch space that its searches need.
//!
//! `regex-automata` would keep such a cache for each regex and each thread, at about 13 KiB. Here a regex has one cache, which
//! any thread borrows without waiting. A thread that finds it in use makes its own, and keeps only a few of those.

use regex_automata::{
    Input, Match,
    meta::{Cache, Regex},
    util::captures::{Captures, GroupInfo},
};
use std::{
    cell::RefCell,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// The caches that a thread keeps for itself. Only the busiest regexes are ever in use on two threads at once.
const OWN_CACHES: usize = 64;

/// A cache, with the id of its regex.
type OwnCache = Option<(usize, Box<Cache>)>;

thread_local! {
    static OWN: RefCell<[OwnCache; OWN_CACHES]> = const { RefCell::new([const { None }; OWN_CACHES]) };
}

static IDS: AtomicUsize = AtomicUsize::new(0);

pub(super) struct Engine {
    regex: Regex,
    id: usize,
    /// This is `None` until the first search.
    shared: Mutex<Option<Box<Cache>>>,
}

impl Engine {
    pub(super) fn new(regex: Regex) -> Self {
        Engine {
            regex,
            id: IDS.fetch_add(1, Relaxed),
            shared: Mutex::new(None),
        }
    }

    #[cfg(test)]
    pub(super) fn memory_usage(&self) -> usize {
        self.regex.memory_usage()
    }

    pub(super) fn group_info(&self) -> &GroupInfo {
        self.regex.group_info()
    }

    pub(super) fn is_match(&self, input: Input<'_>) -> bool {
        self.with_cache(|cache| self.regex.search_half_with(cache, &input.earliest(true)))
            .is_some()
    }

    pub(super) fn find(&self, input: Input<'_>) -> Option<Match> {
        self.with_cache(|cache| self.regex.search_with(cache, &input))
    }

    pub(super) fn captures(&self, input: Input<'_>) -> Captures {
        let mut groups = self.regex.create_captures();
        self.with_cache(|cache| self.regex.search_captures_with(cache, &input, &mut groups));
        groups
    }

    #[inline]
    fn with_cache<R>(&self, search: impl FnOnce(&mut Cache) -> R) -> R {
        OWN.with_borrow_mut(|own| match &mut own[self.id % OWN_CACHES] {
            Some((id, cache)) if *id == self.id => search(cache),
            slot => match self.shared.try_lock() {
                Ok(mut shared) => search(shared.get_or_insert_with(|| self.new_cache())),
                Err(_) => search(&mut slot.insert((self.id, self.new_cache())).1),
            },
        })
    }

    #[cold]
    fn new_cache(&self) -> Box<Cache> {
        Box::new(self.regex.create_cache())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_does_not_wait_for_another_and_never_gets_the_cache_of_another_regex() {
        let engine = |number| Engine::new(Regex::new(&format!("^/[a-z]+/{number}$")).unwrap());
        let engines = Vec::from_iter((0..3 * OWN_CACHES).map(engine));
        let _in_use = Vec::from_iter(engines.iter().map(|engine| engine.shared.lock().unwrap()));
        for wanted in [5, 5 + OWN_CACHES, 5] {
            let text = format!("/a/{wanted}");
            let matching = (0..engines.len()).filter(|at| engines[*at].is_match(Input::new(&text)));
            assert_eq!(Vec::from_iter(matching), [wanted]);
        }
    }
}
