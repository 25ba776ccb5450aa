//! The modules of a plugin whose code is in the replicated store. `handler.lua` of the plugin `x` is the module
//! `kong.plugins.x.handler`, as on the Lua path. Each version has its own modules and global variables, so
//! requests can end with the old version while others run the new one.

use crate::{kept::Kept, limits, modules};
use mlua::{Error, Function, Lua, Result, Table, chunk::ChunkMode};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::{Arc, Weak},
};
use troop_catalog::LIBRARY_DIRECTORY;
use troop_plugin_api::PluginFiles;

/// The files of one version, by the modules that they are.
#[derive(Debug)]
pub(crate) struct Texts {
    /// How the names of the plugin's own modules begin.
    prefix: String,
    modules: BTreeMap<String, Arc<Source>>,
}

#[derive(Debug)]
struct Source {
    /// As errors name it: `x/handler.lua`.
    file: String,
    text: String,
}

/// The module with further methods of `kong.db.ENTITY`.
pub(crate) struct Methods {
    pub texts: Arc<Texts>,
    pub module: &'static str,
}

/// The functions `require` of the versions that a VM has used, as its app data.
#[derive(Default)]
struct Requires(RefCell<Vec<(Weak<Texts>, Kept)>>);

impl Texts {
    pub fn new(plugin: &str, files: &PluginFiles) -> Self {
        let (prefix, mut modules) = (format!("kong.plugins.{plugin}."), BTreeMap::new());
        for (path, text) in files {
            let source = Arc::new(Source {
                file: format!("{plugin}/{path}"),
                text: text.clone(),
            });
            let library = path.strip_prefix(LIBRARY_DIRECTORY);
            let stem = library.unwrap_or(path);
            let stem = stem.strip_suffix(".lua").unwrap_or(stem);
            // As on the Lua path, `a.lua` comes before `a/init.lua`.
            for stem in [Some(stem), stem.strip_suffix("/init")].into_iter().flatten() {
                let name = stem.replace('/', ".");
                if library.is_none() {
                    let own = modules.entry(format!("{prefix}{name}"));
                    own.or_insert_with(|| Arc::clone(&source));
                }
                // A library that the plugin brings along has its usual name, unless there is a built-in one.
                if modules::is_built_in(&name) {
                    continue;
                }
                if library.is_some() {
                    modules.insert(name, Arc::clone(&source));
                } else if name.contains('.') {
                    modules.entry(name).or_insert_with(|| Arc::clone(&source));
                }
            }
        }
        Texts { prefix, modules }
    }

    pub fn mention(&self, word: &str) -> bool {
        self.modules.values().any(|source| source.text.contains(word))
    }

    /// The file of a module.
    ///
    /// # Errors
    /// There is none.
    pub fn file(&self, module: &str) -> std::result::Result<String, String> {
        let source = self.modules.get(module);
        let missing = || format!("module '{module}' is not among the files of the plugin");
        source.map(|source| source.file.clone()).ok_or_else(missing)
    }

    pub fn text(&self, module: &str) -> Option<&str> {
        self.modules.get(module).map(|source| source.text.as_str())
    }

    /// The modules below the plugin's name that may run here. Migrations never do.
    pub fn own_modules(&self) -> Vec<String> {
        let runs = |rest: &str| !rest.starts_with("migrations") && !rest.ends_with(".init");
        let names = self.modules.keys();
        names
            .filter(|name| name.strip_prefix(&self.prefix).is_some_and(runs))
            .cloned()
            .collect()
    }

    /// The function `require` of this version on a VM.
    pub fn require(self: &Arc<Self>, lua: &Lua) -> Result<Function> {
        if lua.app_data_ref::<Requires>().is_none() {
            lua.set_app_data(Requires::default());
        }
        let known = lua.app_data_ref::<Requires>().and_then(|all| {
            let mut all = all.0.borrow_mut();
            all.retain(|(texts, _)| texts.strong_count() > 0);
            let own = all
                .iter()
                .find(|(texts, _)| texts.as_ptr() == Arc::as_ptr(self))?;
            own.1.get(lua).transpose()
        });
        if let Some(known) = known {
            return known;
        }
        let require = self.new_require(lua)?;
        let kept = Kept::new(lua, &require)?;
        if let Some(all) = lua.app_data_ref::<Requires>() {
            all.0.borrow_mut().push((Arc::downgrade(self), kept));
        }
        Ok(require)
    }

    fn new_require(self: &Arc<Self>, lua: &Lua) -> Result<Function> {
        // The function must not keep the version, or the VM would keep both for ever.
        let texts = Texts {
            prefix: self.prefix.clone(),
            modules: self.modules.clone(),
        };
        let compile = move |lua: &Lua, (name, environment): (String, Table)| {
            let compile = |source: &Arc<Source>| {
                let chunk = lua.load(&source.text).set_name(format!("@{}", source.file));
                let chunk = chunk.set_mode(ChunkMode::Text).set_environment(environment);
                chunk.into_function()
            };
            // Lua makes a path of the name, so `a/b` is `a.b`.
            let name = name.replace('/', ".");
            // Other nodes may lack a file that this one has.
            if name.starts_with(&texts.prefix) {
                texts.file(&name).map_err(Error::runtime)?;
            }
            texts.modules.get(&name).map(compile).transpose()
        };
        let compile = lua.create_function(compile)?;
        let make = lua.load(include_str!("distributed.lua")).set_name("=scripts");
        let ended_runs = lua.create_function(|_, ()| Ok(limits::ended_runs()))?;
        make.call((compile, ended_runs))
    }

    /// Makes the VM one of this version alone.
    pub fn install(self: &Arc<Self>, lua: &Lua) -> Result<()> {
        let require = self.require(lua)?;
        lua.set_app_data(Arc::clone(self));
        lua.globals().raw_set("require", require)
    }

    /// The version that was installed on a VM.
    pub fn of(lua: &Lua) -> Option<Arc<Texts>> {
        lua.app_data_ref::<Arc<Texts>>().map(|texts| Arc::clone(&texts))
    }
}
