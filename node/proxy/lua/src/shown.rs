//! Which of the gateway's values `kong.ctx.shared` and `ngx.ctx` have got, to tell what a script has changed.

use mlua::{Lua, Result, Table, Value};
use std::cell::{Cell, RefCell};
use troop_plugin_api::Groups;

const GROUPS: &str = "authenticated_groups";

/// What the tables got of the gateway's values.
#[derive(Default)]
pub(crate) struct Shown {
    pub has_token: Cell<bool>,
    pub has_session: Cell<bool>,
    pub has_cache_hit: Cell<bool>,
    /// In `kong.ctx.shared`.
    pub shared_groups: ShownGroups,
    /// In `ngx.ctx`.
    pub context_groups: ShownGroups,
}

/// The groups in one table, as far as the gateway knows.
#[derive(Default)]
pub(crate) struct ShownGroups(RefCell<Option<Groups>>);

impl ShownGroups {
    /// Writes `groups` into the table, if they have changed since it got or gave any.
    pub fn show(&self, lua: &Lua, table: &Table, groups: Option<&Groups>) -> Result<()> {
        if self.0.borrow().as_ref() != groups {
            let list =
                groups.map(|groups| lua.create_sequence_from(groups.names().iter().map(String::as_str)));
            table.raw_set(GROUPS, list.transpose()?)?;
            self.0.replace(groups.cloned());
        }
        Ok(())
    }

    /// The groups in the table, if a script has changed them. Kong: a value that is no table counts as none, and a member
    /// that is no text matches no group.
    pub fn changed(&self, lua: &Lua, table: Option<Table>) -> Result<Option<Option<Groups>>> {
        let Some(table) = table else { return Ok(None) };
        let groups = match table.raw_get(GROUPS)? {
            Value::Table(list) => {
                let mut names = Vec::new();
                for member in list.sequence_values::<Value>() {
                    names.extend(lua.coerce_string(member?)?.map(|name| name.to_string_lossy()));
                }
                Some(Groups::new(names))
            }
            _ => None,
        };
        if *self.0.borrow() == groups {
            return Ok(None);
        }
        self.0.replace(groups.clone());
        Ok(Some(groups))
    }
}

impl Shown {
    /// `kong.ctx.shared` is a new table, which has nothing yet.
    pub fn reset_shared(&self) {
        for has_value in [&self.has_token, &self.has_session, &self.has_cache_hit] {
            has_value.set(false);
        }
        self.shared_groups.0.take();
    }

    /// The same for `ngx.ctx`.
    pub fn reset_context(&self) {
        self.context_groups.0.take();
    }
}
