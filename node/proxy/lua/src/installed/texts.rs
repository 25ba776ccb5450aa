//! Reads attributes of definitions in Lua. Texts among them live as long as the program, because schemas and
//! plugins have constant names. Each is kept once, so loading a plugin again needs no more memory.

use crate::modules::base::error_text;
use mlua::{Error, FromLua, Result, Table};
use std::{
    collections::HashSet,
    sync::{LazyLock, Mutex, PoisonError},
};

static KEPT: LazyLock<Mutex<HashSet<&'static str>>> = LazyLock::new(Mutex::default);

pub(super) fn kept(text: &str) -> &'static str {
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = kept.get(text) {
        return known;
    }
    let new: &'static str = Box::leak(Box::<str>::from(text));
    kept.insert(new);
    new
}

/// An attribute of a definition.
pub(super) fn optional<T: FromLua>(path: &str, definition: &Table, name: &str) -> Result<Option<T>> {
    definition.get(name).map_err(|error| {
        let reason = match &error {
            Error::FromLuaConversionError { from, to, .. } => format!("it is a {from} instead of a {to}"),
            other => error_text(other),
        };
        Error::runtime(format!("{path}.{name}: {reason}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_kept_once() {
        let (first, second) = (kept("a text"), kept(&String::from("a text")));
        assert!(std::ptr::eq(first, second));
    }
}
