//! Values of Lua that outlive a call. A VM has room for about 8,000 references to its values, which calls
//! need, and there are more plugin instances and waiting requests than that. So these are in Lua's own
//! registry.

use mlua::{FromLua, IntoLua, Lua, RegistryKey, Result};

pub(crate) struct Kept(RegistryKey);

impl Kept {
    pub fn new(lua: &Lua, value: impl IntoLua) -> Result<Self> {
        lua.create_registry_value(value).map(Kept)
    }

    /// `None` if the VM was replaced since.
    pub fn get<T: FromLua>(&self, lua: &Lua) -> Result<Option<T>> {
        if lua.owns_registry_value(&self.0) {
            lua.registry_value(&self.0).map(Some)
        } else {
            Ok(None)
        }
    }
}
