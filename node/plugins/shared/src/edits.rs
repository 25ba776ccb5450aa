//! Changes of named values: headers, query arguments, members of a JSON object, parts of a form.
//! Changes are always applied in this order: remove, rename, replace existing values, add missing ones,
//! append.

use crate::config::{Config, wrong};
use serde_json::Value;
use troop_plugin_api::Misconfigured;
use troop_schema::Record;

/// A collection of named values of type `V` that can be changed.
pub trait Target<V = String> {
    fn has(&self, name: &str) -> bool;

    fn remove(&mut self, name: &str);

    /// Only called if `old` exists.
    fn rename(&mut self, old: &str, new: &str);

    /// Replaces all values of this name.
    fn set(&mut self, name: &str, value: V);

    /// Adds another value.
    fn append(&mut self, name: &str, value: V);

    /// A name that stands for several places may be both there and lacking.
    fn lacks(&self, name: &str) -> bool {
        !self.has(name)
    }

    /// Only called if the name is there.
    fn replace(&mut self, name: &str, value: V) {
        self.set(name, value);
    }

    /// Only called if the name is lacking.
    fn add(&mut self, name: &str, value: V) {
        self.set(name, value);
    }
}

/// The kinds of changes, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Remove,
    Rename,
    Replace,
    Add,
    Append,
}

/// The configured changes of one collection. Values of type `V` are templates, rendered for each request.
pub struct Changes<V> {
    remove: Vec<String>,
    rename: Vec<(String, String)>,
    replace: Vec<(String, V)>,
    add: Vec<(String, V)>,
    append: Vec<(String, V)>,
}

impl<V> Changes<V> {
    /// Reads the changes of `kind` (`headers`, `body`, …). `read` gets the action, the text of the value and
    /// its index in the list.
    pub fn configure(
        config: &Record,
        kind: &'static str,
        read: impl Fn(&str, &str, usize) -> Result<V, Misconfigured>,
    ) -> Result<Self, Misconfigured> {
        let values = |action: &'static str| {
            let entries = entries(config, action, kind)?.into_iter().enumerate();
            let named = entries.filter_map(|(at, (name, text))| Some((at, name, text?)));
            named
                .map(|(at, name, text)| Ok((name, read(action, &text, at)?)))
                .collect::<Result<Vec<_>, Misconfigured>>()
        };
        let removed = entries(config, "remove", kind)?.into_iter();
        let renamed = entries(config, "rename", kind)?.into_iter();
        Ok(Changes {
            // Kong: a value behind the name has no meaning.
            remove: removed.map(|(name, _)| name).collect(),
            rename: renamed.filter_map(|(old, new)| Some((old, new?))).collect(),
            replace: values("replace")?,
            add: values("add")?,
            append: values("append")?,
        })
    }

    /// All names in the changes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let removed = self.remove.iter();
        let renamed = self.rename.iter().flat_map(|(old, new)| [old, new]);
        let written = [&self.replace, &self.add, &self.append].into_iter().flatten();
        let names = removed.chain(renamed).chain(written.map(|(name, _)| name));
        names.map(String::as_str)
    }

    /// The new names that differ from the old ones only by case.
    pub fn respelled(&self) -> impl Iterator<Item = &String> {
        let pairs = self.rename.iter();
        pairs
            .filter(|(old, new)| old != new && old.eq_ignore_ascii_case(new))
            .map(|(_, new)| new)
    }

    /// Whether the receiver is not to see some values.
    pub fn hides_values(&self) -> bool {
        !self.remove.is_empty() || !self.replace.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.remove.is_empty()
            && self.rename.is_empty()
            && self.replace.is_empty()
            && self.add.is_empty()
            && self.append.is_empty()
    }

    /// Whether there is a change of this kind.
    pub fn has(&self, operation: Operation) -> bool {
        match operation {
            Operation::Remove => !self.remove.is_empty(),
            Operation::Rename => !self.rename.is_empty(),
            Operation::Replace => !self.replace.is_empty(),
            Operation::Add => !self.add.is_empty(),
            Operation::Append => !self.append.is_empty(),
        }
    }

    /// Applies the changes. `render` turns a template into a value.
    pub fn apply<T, E>(
        &self,
        target: &mut dyn Target<T>,
        render: impl FnMut(&V) -> Result<T, E>,
    ) -> Result<(), E> {
        self.apply_some(|_| true, target, render)
    }

    /// Applies the changes of some kinds.
    pub fn apply_some<T, E>(
        &self,
        is_wanted: impl Fn(Operation) -> bool,
        target: &mut dyn Target<T>,
        mut render: impl FnMut(&V) -> Result<T, E>,
    ) -> Result<(), E> {
        for name in self.remove.iter().filter(|_| is_wanted(Operation::Remove)) {
            target.remove(name);
        }
        for (old, new) in self.rename.iter().filter(|_| is_wanted(Operation::Rename)) {
            if old != new && target.has(old) {
                target.rename(old, new);
            }
        }
        for (name, value) in self.replace.iter().filter(|_| is_wanted(Operation::Replace)) {
            if target.has(name) {
                target.replace(name, render(value)?);
            }
        }
        for (name, value) in self.add.iter().filter(|_| is_wanted(Operation::Add)) {
            if target.lacks(name) {
                target.add(name, render(value)?);
            }
        }
        for (name, value) in self.append.iter().filter(|_| is_wanted(Operation::Append)) {
            target.append(name, render(value)?);
        }
        Ok(())
    }
}

/// Splits `name:value`. Kong: the name ends at the first colon; further colons right after it are skipped.
pub fn split(entry: &str) -> (&str, Option<&str>) {
    match entry.split_once(':') {
        None => (entry, None),
        Some((name, rest)) => {
            let value = rest.trim_start_matches(':');
            (name, Some(value).filter(|value| !value.is_empty()))
        }
    }
}

fn entries(
    config: &Record,
    action: &'static str,
    kind: &'static str,
) -> Result<Vec<(String, Option<String>)>, Misconfigured> {
    let texts = texts(config, action, kind)?;
    let owned = texts.iter().map(|text| {
        let (name, value) = split(text);
        (name.to_owned(), value.map(str::to_owned))
    });
    Ok(owned.collect())
}

/// The list `config.ACTION.KIND`; empty if there is none.
pub fn texts(config: &Record, action: &'static str, kind: &str) -> Result<Vec<String>, Misconfigured> {
    let list = Config(config).get(action).and_then(|of| of.get(kind));
    let Some(list) = list.filter(|list| !list.is_null()) else {
        return Ok(Vec::new());
    };
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let texts = list.as_array().and_then(|list| list.iter().map(text).collect());
    texts.ok_or_else(|| wrong(action, "not a list of strings"))
}
