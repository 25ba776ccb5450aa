//! Finds and loads the modules of plugins.

use crate::{
    distributed::PluginSources,
    modules::{self, base::error_text},
    runtime::Runtime,
    vm::module_path,
};
use mlua::{Error, Function, Lua, LuaOptions, Result, StdLib, Table, Value};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use troop_plugin_api::PluginFiles;

/// Returns the directory `kong/plugins/NAME` of each named plugin that has a handler or schema file on the Lua path. No
/// plugin code is run, and an unreadable file counts as present.
///
/// # Errors
/// The Lua path could not be determined.
pub fn directories_of<'a>(
    runtime: &Runtime,
    names: &[&'a str],
) -> std::result::Result<BTreeMap<&'a str, PathBuf>, String> {
    let usual = || -> Result<String> {
        let lua = Lua::new_with(StdLib::PACKAGE, LuaOptions::default())?;
        lua.globals().get::<Table>("package")?.get("path")
    };
    let usual = usual().map_err(|error| error.to_string())?;
    let places = module_path(&runtime.options.package_path, &usual);
    let directory = |name: &str| {
        let files = places.split(';').flat_map(|place| {
            ["handler", "schema"].map(|module| place.replace('?', &format!("kong/plugins/{name}/{module}")))
        });
        let file = files
            .map(PathBuf::from)
            .find(|file| file.symlink_metadata().is_ok())?;
        let directory = file.ancestors().find(|directory| directory.ends_with(name))?;
        Some(directory.to_owned())
    };
    Ok(names
        .iter()
        .filter_map(|name| Some((*name, directory(name)?)))
        .collect())
}

/// Returns the path of the file that defines a module.
///
/// # Errors
/// The module was not found. The message says where it was looked for.
pub(super) fn find(lua: &Lua, module: &str) -> std::result::Result<String, String> {
    if let Some(texts) = PluginSources::of(lua) {
        return texts.file(module);
    }
    find_on_path(lua, module)
}

/// Returns whether `require` would load the module from a Lua source file, as opposed to a built-in module.
pub(super) fn is_in_files(lua: &Lua, module: &str) -> bool {
    !modules::is_built_in(module) && (find(lua, module).is_ok() || find_on_path(lua, module).is_ok())
}

/// Like [`find`], but searches only the Lua path and ignores the files of an uploaded plugin.
pub(super) fn find_on_path(lua: &Lua, module: &str) -> std::result::Result<String, String> {
    let search = || -> Result<(Option<String>, Option<String>)> {
        let package: Table = lua.globals().get("package")?;
        let search: Function = package.get("searchpath")?;
        search.call((module, package.get::<String>("path")?))
    };
    match search() {
        Ok((Some(file), _)) => Ok(file),
        Ok((None, places)) => {
            let places = places.unwrap_or_default();
            let places = places.split('\'').skip(1).step_by(2).collect::<Vec<_>>();
            Err(format!("there is no file {}", places.join(" or ")))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Returns whether an optional module of a plugin exists and loads. Kong: a module that itself raises a "module not
/// found" error for its name counts as absent. Plugins that wrap other plugins rely on this.
pub(super) fn has_optional(lua: &Lua, module: &str) -> Result<bool> {
    if find(lua, module).is_err() {
        return Ok(false);
    }
    match lua.globals().get::<Function>("require")?.call::<()>(module) {
        Ok(()) => Ok(true),
        Err(error) if error_text(&error).contains(&format!("module '{module}' not found")) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Loads a module with Lua's `require`, and fails unless the module returns a table.
pub(super) fn require(lua: &Lua, module: &str) -> Result<Table> {
    require_by(lua, &lua.globals().get("require")?, module)
}

/// Like [`require`], but uses the given Lua function instead of the global `require`.
pub(super) fn require_by(lua: &Lua, require: &Function, module: &str) -> Result<Table> {
    match require.call(module)? {
        Value::Table(table) => Ok(table),
        other => {
            let file = find(lua, module).unwrap_or_else(|_| module.to_owned());
            let kind = other.type_name();
            Err(Error::runtime(format!(
                "{file}: it returns a {kind} instead of a table; end it with `return` and the plugin's table"
            )))
        }
    }
}

/// The maximum number of Lua files that are read from a plugin's directory. Further files, and files larger than
/// `FILE_MAX_BYTES`, are skipped.
const FILES_MAX: usize = 100;
const FILE_MAX_BYTES: u64 = 1 << 20;

/// Reads the Lua files of a plugin, keyed by their path relative to `directory`.
pub(super) fn read_lua_files(directory: &Path) -> PluginFiles {
    let (mut texts, mut open) = (PluginFiles::new(), vec![directory.to_owned()]);
    while let Some(folder) = open.pop() {
        for path in fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
        {
            let is_lua = path.extension().is_some_and(|end| end == "lua");
            let Ok(about) = path.symlink_metadata() else {
                continue;
            };
            if about.is_dir() {
                open.push(path);
            } else if is_lua
                && texts.len() < FILES_MAX
                && about.len() <= FILE_MAX_BYTES
                && let Ok(text) = troop_text::read(&path)
                && let Ok(name) = path.strip_prefix(directory)
            {
                texts.insert(name.to_string_lossy().into_owned(), text);
            }
        }
    }
    texts
}

/// Returns whether `word` occurs in any source file of the plugin that `handler_file` belongs to. Also returns true if
/// the files cannot be read.
pub(super) fn may_mention(lua: &Lua, handler_file: &str, word: &str) -> bool {
    if let Some(texts) = PluginSources::of(lua) {
        return texts.mention(word);
    }
    let texts = Path::new(handler_file)
        .parent()
        .map(read_lua_files)
        .unwrap_or_default();
    !texts.contains_key("handler.lua") || texts.values().any(|text| text.contains(word))
}
