//! The environment of scripts that are part of the configuration. In the sandbox they see harmless functions
//! only, and cannot change what other scripts see.

use crate::{
    modules::base::ConfigurationCompiler,
    runtime::{Options, Runtime, UntrustedLua},
};
use mlua::{Error, Function, Lua, Result, Table, chunk::ChunkMode};
use std::sync::Arc;

/// What the scripts of a VM share.
#[derive(Clone)]
struct Sandbox {
    /// Makes an environment; `None` if scripts see all globals.
    new_environment: Option<Function>,
    /// For each text in use a function that makes the script. So a thousand instances of a plugin with the same
    /// script have its code once.
    codes: Table,
    /// Keeps such a function as long as one of its scripts.
    owners: Table,
}

impl Sandbox {
    fn of(lua: &Lua, options: &Options) -> Result<Sandbox> {
        if let Some(known) = lua.app_data_ref::<Sandbox>() {
            return Ok(known.clone());
        }
        let new_environment = match options.untrusted_lua {
            UntrustedLua::Sandbox => {
                let modules =
                    lua.create_sequence_from(options.sandbox_requires.iter().map(String::as_str))?;
                let names =
                    lua.create_sequence_from(options.sandbox_environment.iter().map(String::as_str))?;
                let source = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
                Some(source.call((modules, names))?)
            }
            _ => None,
        };
        let weak = |mode: &str| {
            let table = lua.create_table()?;
            table.set_metatable(Some(lua.create_table_from([("__mode", mode)])?))?;
            Ok::<_, Error>(table)
        };
        let sandbox = Sandbox {
            new_environment,
            codes: weak("v")?,
            owners: weak("k")?,
        };
        lua.set_app_data(sandbox.clone());
        Ok(sandbox)
    }

    fn environment(&self, lua: &Lua) -> Result<Table> {
        match &self.new_environment {
            Some(new_environment) => new_environment.call(()),
            None => Ok(lua.globals()),
        }
    }

    fn code(&self, lua: &Lua, text: &str) -> Result<Function> {
        if let Some(code) = self.codes.raw_get(text)? {
            return Ok(code);
        }
        // Errors quote the name and reach the log, so it ends before the first string or comment, which may be a secret.
        let name = match text.find(['"', '\'', '[', '-']) {
            Some(end) => format!("{}...", &text[..end]),
            None => text.to_owned(),
        };
        let load = |source: &str| {
            lua.load(source)
                .set_name(&name)
                .set_mode(ChunkMode::Text)
                .into_function()
        };
        // A text that is complete by itself cannot end the function around it.
        load(text)?;
        let code = load(&format!("return function(...) {text}\nend"))?;
        self.codes.raw_set(text, &code)?;
        Ok(code)
    }
}

/// Lets scripts compile others in the same way, with `kong.tools.sandbox`.
pub(crate) fn install(lua: &Lua, runtime: &Arc<Runtime>) -> Result<()> {
    let runtime = Arc::clone(runtime);
    let compiler = lua.create_function(move |lua, text: String| compile(lua, &runtime.options, &text))?;
    lua.set_app_data(ConfigurationCompiler(compiler));
    Ok(())
}

/// A new environment, as scripts of the configuration have it.
pub(crate) fn environment(lua: &Lua, options: &Options) -> Result<Table> {
    Sandbox::of(lua, options)?.environment(lua)
}

/// Compiles a script of the configuration.
pub(crate) fn compile(lua: &Lua, options: &Options, text: &str) -> Result<Function> {
    if options.untrusted_lua == UntrustedLua::Off {
        return Err(Error::runtime(
            "loading of untrusted Lua code disabled because 'untrusted_lua' config option is set to 'off'",
        ));
    }
    let sandbox = Sandbox::of(lua, options)?;
    let code = sandbox.code(lua, text)?;
    // A function has the environment of the one that makes it.
    code.set_environment(sandbox.environment(lua)?)?;
    let script: Function = code.call(())?;
    code.set_environment(lua.globals())?;
    sandbox.owners.raw_set(&script, code)?;
    Ok(script)
}

/// The error of a script that does not compile. It runs nothing.
pub(crate) fn syntax_error(text: &str) -> Option<String> {
    thread_local!(static COMPILER: Lua = Lua::new());
    let compiled = COMPILER.with(|lua| {
        lua.load(text)
            .set_name(text)
            .set_mode(ChunkMode::Text)
            .into_function()
    });
    compiled
        .err()
        .map(|error| crate::modules::base::error_text(&error))
}
