//! Finds modules and functions that a plugin uses but this node lacks, before a request fails on them. The analysis
//! follows the plugin's `require` calls, including those inside functions, and checks each called function against the
//! VM. A finding never rejects the plugin: as in Kong, the plugin works until it reaches the affected code.

mod hints;
mod tokens;
mod uses;

use super::files;
use crate::{
    distributed::PluginSources,
    modules::{self, base::error_text},
    stage::Origin,
    trust::is_native,
    vm::Vm,
};
use mlua::{Function, Lua, Result, Table, Value, chunk::ChunkMode};
use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    io::ErrorKind,
    sync::Arc,
};
use uses::{Root, Use, When, uses};

pub(super) use hints::NEEDS_NATIVE_CODE;

/// The maximum number of modules to analyze. The largest plugins have a few hundred, including their libraries.
const MODULES_MAX: usize = 2_000;

/// A problem found in a plugin, such as a missing module or function.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// Whether the plugin is certain to fail when it reaches this code. If false, only some configurations may be
    /// affected.
    pub is_certain: bool,
    /// The file and line of the problem, if known.
    pub place: Option<String>,
    /// A description of the problem.
    pub problem: String,
    /// Advice on how to fix the problem.
    pub hint: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(f, "{place}: ")?;
        }
        write!(f, "{}: {}", self.problem, self.hint)
    }
}

/// The result of analyzing a plugin's source files for dependencies.
#[derive(Default)]
pub(super) struct Needs {
    pub findings: Vec<Finding>,
    /// The Lua source modules that are certain to be loaded, including the plugin's own.
    pub modules: Vec<String>,
    /// The third-party modules that the plugin requires from the Lua path.
    pub libraries: BTreeSet<String>,
}

/// Analyzes a plugin, starting from its standard modules. `others` lists further modules of the plugin, which may be
/// required under a computed name that the analysis cannot follow.
pub(super) fn of_plugin(vm: &Vm, origin: &Arc<Origin>, others: &[String]) -> Needs {
    let prefix = format!("kong.plugins.{}.", origin.plugin);
    let first = ["handler", "schema", "daos", "api"].map(|part| format!("{prefix}{part}"));
    let mut search = Search {
        vm,
        origin,
        prefix,
        seen: BTreeSet::new(),
        open: VecDeque::new(),
        needs: Needs::default(),
    };
    for (modules, is_certain) in [(&first[..], true), (others, false)] {
        search.open.extend(modules.iter().cloned());
        while let Some(module) = search.open.pop_front() {
            if search.seen.len() < MODULES_MAX && search.seen.insert(module.clone()) {
                search.read(&module, is_certain);
            }
        }
    }
    search.needs.findings.sort_by_key(|finding| !finding.is_certain);
    search.needs
}

struct Search<'a> {
    vm: &'a Vm,
    origin: &'a Arc<Origin>,
    /// The name prefix of the plugin's modules, `kong.plugins.NAME.`.
    prefix: String,
    seen: BTreeSet<String>,
    open: VecDeque<String>,
    needs: Needs,
}

/// A description of a problem, and a hint on how to fix it.
type Problem = (String, String);

impl Search<'_> {
    /// Runs `query` in the VM, with a fresh set of script limits for each call.
    fn query<T>(&self, query: impl FnOnce(&Lua) -> Result<T>) -> Result<T> {
        self.vm.run_without_request(self.origin, || query(&self.vm.lua))
    }

    /// Returns the source file of a module and whether it belongs to the plugin, or `None` if the module has no Lua
    /// source file.
    fn file_of(&self, module: &str) -> Option<(String, bool)> {
        let texts = PluginSources::of(&self.vm.lua);
        if let Some(file) = texts.as_ref().and_then(|texts| texts.file(module).ok()) {
            return Some((file, true));
        }
        let is_plugin_module = module.starts_with(&self.prefix);
        if modules::is_built_in(module) || (is_plugin_module && texts.is_some()) {
            return None;
        }
        let file = self
            .query(|lua| Ok(files::find_on_path(lua, module).ok()))
            .ok()??;
        Some((file, is_plugin_module))
    }

    fn read(&mut self, module: &str, is_certain: bool) {
        let Some((file, is_plugin_module)) = self.file_of(module) else {
            return;
        };
        let stored = PluginSources::of(&self.vm.lua).and_then(|texts| texts.text(module).map(str::to_owned));
        let source = match stored.map_or_else(|| troop_text::read(&file), Ok) {
            Ok(source) => source,
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return self.add(
                    is_certain,
                    None,
                    (format!("{file}: {error}"), "correct the file".to_owned()),
                );
            }
            Err(_) => return,
        };
        let chunk = self.vm.lua.load(&source).set_name(format!("@{file}"));
        if let Err(error) = chunk.set_mode(ChunkMode::Text).into_function() {
            return self.add(
                is_certain,
                None,
                (error_text(&error), "correct the file".to_owned()),
            );
        }
        if is_certain {
            self.needs.modules.push(module.to_owned());
        }
        for found in uses(&source) {
            // A plugin uses only some of a library's functions, so code inside a library function is not assumed to
            // run.
            let runs = found.when == When::Loaded || (is_plugin_module && found.when == When::Called);
            let problem = match found.root {
                Root::Module(module) if found.members.is_empty() => {
                    self.follow(module, runs, is_plugin_module)
                }
                // These uses are not checked in libraries, which add members to the modules that they require, and
                // which contain helpers for scripts outside a gateway.
                Root::Module(module) if !is_plugin_module && module != "ffi" => None,
                Root::Global("io" | "os") if !is_plugin_module => None,
                _ => self.query(|lua| self.check_member(lua, &found)).ok().flatten(),
            };
            if let Some(problem) = problem {
                self.add(
                    is_certain && runs,
                    Some(format!("{file}:{}", found.line)),
                    problem,
                );
            }
        }
    }

    /// Adds a finding unless the same problem is already listed. A certain finding replaces an uncertain one.
    fn add(&mut self, is_certain: bool, place: Option<String>, (problem, hint): Problem) {
        let findings = &mut self.needs.findings;
        findings.retain(|known| known.problem != problem || known.is_certain || !is_certain);
        if findings.iter().all(|known| known.problem != problem) {
            findings.push(Finding {
                is_certain,
                place,
                problem,
                hint,
            });
        }
    }

    /// Handles a `require` of `module`: queues the module for analysis, or returns the problem if it is unavailable.
    /// `runs` tells whether the `require` is certain to run, and `by_plugin` whether it is in the plugin's own code.
    fn follow(&mut self, module: &str, runs: bool, by_plugin: bool) -> Option<Problem> {
        let module = module.replace('/', ".");
        if let Some((_, is_plugin_module)) = self.file_of(&module) {
            if by_plugin && !is_plugin_module && !modules::has_fallback(&module) {
                self.needs.libraries.insert(module.clone());
            }
            self.open.extend(runs.then_some(module));
            return None;
        }
        if !module.starts_with(&self.prefix) && self.query(|lua| has_loader(lua, &module)).unwrap_or(true) {
            return None;
        }
        Some(match self.query(|lua| modules::library_file(lua, &module)) {
            Ok(Some(_)) => (
                format!("module '{module}' is written in C"),
                hints::NEEDS_NATIVE_CODE.to_owned(),
            ),
            _ => (
                format!("module '{module}' not found"),
                hints::for_module(self.origin.plugin, &module).to_owned(),
            ),
        })
    }

    /// Checks that a member such as `ngx.a.b` exists and can be used. Only built-in modules and globals are checked,
    /// because libraries loaded from files are the unmodified originals.
    fn check_member(&self, lua: &Lua, found: &Use<'_>) -> Result<Option<Problem>> {
        let (mut name, mut value): (String, Value) = match found.root {
            Root::Global(name) => (name.to_owned(), lua.globals().get(name)?),
            Root::Module(module) if files::is_in_files(lua, module) => return Ok(None),
            Root::Module(module) if !has_loader(lua, module)? => return Ok(None),
            Root::Module(module) => (
                module.to_owned(),
                lua.globals().get::<Function>("require")?.call(module)?,
            ),
        };
        let is_ffi = found.root == Root::Module("ffi");
        let native = |name: &str| {
            Some((
                format!("{name} needs native code"),
                hints::NEEDS_NATIVE_CODE.to_owned(),
            ))
        };
        let missing = |name: &str| Some((format!("{name} is not available"), hints::FOR_FUNCTION.to_owned()));
        for member in &found.members {
            let is_open =
                hints::OPEN_TABLES.contains(&&*name) && (&*name, *member) != ("kong.db", "connector");
            let Some(table) = value.as_table().filter(|_| !is_open) else {
                return Ok(None);
            };
            name = format!("{name}.{member}");
            value = match table.get(*member) {
                Ok(Value::Nil) if !hints::OPEN_TABLES.contains(&&*name) => return Ok(missing(&name)),
                Ok(value) => value,
                Err(_) if is_ffi => return Ok(native(&name)),
                // Reading this member needs a current request, so it cannot be checked here.
                Err(_) => return Ok(None),
            };
        }
        if hints::NEVER.contains(&&*name) {
            return Ok(missing(&name));
        }
        let is_refused = match value
            .as_function()
            .filter(|_| is_ffi && found.members.len() == 1 && name != "ffi.errno")
        {
            _ if is_native(lua) => false,
            // The functions of the restricted `ffi` module have no side effects, so it is safe to call one to see
            // whether it is refused. The C type from the script's call is passed along.
            Some(function) => {
                let tried = function.call::<()>((found.argument.unwrap_or("int"), 0));
                tried.is_err_and(|error| error_text(&error).contains("is not available"))
            }
            None => hints::ONLY_NATIVE.contains(&&*name),
        };
        Ok(native(&name).filter(|_| is_refused))
    }
}

/// Returns whether `require` would find a module, without running the module.
fn has_loader(lua: &Lua, module: &str) -> Result<bool> {
    let package: Table = lua.globals().get("package")?;
    if package.get::<Table>("loaded")?.contains_key(module)? {
        return Ok(true);
    }
    for loader in package.get::<Table>("loaders")?.sequence_values::<Function>() {
        if loader?.call::<Value>(module)?.is_function() {
            return Ok(true);
        }
    }
    Ok(false)
}
