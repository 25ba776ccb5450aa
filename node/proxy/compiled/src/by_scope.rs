//! A persistent map whose values contain their keys, which are scopes. A scope takes 68 bytes, so the map stores a hash of it
//! instead, and reads the scope itself only from a value with the same hash.

use equivalent::{Comparable, Equivalent};
use imbl::OrdSet;
use rustc_hash::FxBuildHasher;
use std::{cmp::Ordering, hash::BuildHasher, sync::Arc};
use troop_model::Scope;

pub(crate) trait Scoped {
    fn whole_scope(&self) -> Scope;
}

pub(crate) struct ByScope<T>(OrdSet<Element<T>>);

struct Element<T>(u64, Arc<T>);

struct Key(u64, Scope);

impl<T: Scoped> ByScope<T> {
    /// Adds a value, or replaces the one with the same scope.
    pub(crate) fn insert(&mut self, value: Arc<T>) {
        let key = Key::of(value.whole_scope());
        self.0.remove(&key);
        self.0.insert(Element(key.0, value));
    }

    pub(crate) fn get(&self, scope: Scope) -> Option<&Arc<T>> {
        self.0.get(&Key::of(scope)).map(|element| &element.1)
    }

    pub(crate) fn remove(&mut self, scope: Scope) {
        self.0.remove(&Key::of(scope));
    }

    /// Iterates over the values in the order of their hashes.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.iter().map(|element| &element.1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Key {
    fn of(scope: Scope) -> Self {
        Key(FxBuildHasher.hash_one(scope), scope)
    }
}

impl<T: Scoped> Comparable<Element<T>> for Key {
    fn compare(&self, element: &Element<T>) -> Ordering {
        let by_scope = || self.1.cmp(&element.1.whole_scope());
        self.0.cmp(&element.0).then_with(by_scope)
    }
}

impl<T: Scoped> Equivalent<Element<T>> for Key {
    fn equivalent(&self, element: &Element<T>) -> bool {
        self.compare(element).is_eq()
    }
}

impl<T: Scoped> Ord for Element<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_scope = || self.1.whole_scope().cmp(&other.1.whole_scope());
        self.0.cmp(&other.0).then_with(by_scope)
    }
}

impl<T: Scoped> PartialOrd for Element<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Scoped> PartialEq for Element<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Scoped> Eq for Element<T> {}

impl<T> Clone for Element<T> {
    fn clone(&self) -> Self {
        Element(self.0, Arc::clone(&self.1))
    }
}

impl<T> Clone for ByScope<T> {
    fn clone(&self) -> Self {
        ByScope(self.0.clone())
    }
}

impl<T> Default for ByScope<T> {
    fn default() -> Self {
        ByScope(OrdSet::new())
    }
}
