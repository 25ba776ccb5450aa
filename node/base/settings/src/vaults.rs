//! Which types of vaults references may use. `env` is the only one that exists here.

use crate::value::{Value, items};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vaults {
    /// Whether references are looked up in the environment.
    pub env: bool,
    /// Those of Kong Enterprise and of plugins.
    pub(crate) unsupported: Vec<String>,
}

impl Value for Vaults {
    const SYNTAX: &'static str = "`bundled`, `env` or `off`";

    /// Kong: `off` counts only as the first of a list.
    fn parse(text: &str) -> Result<Self, String> {
        let is_off = items(text).next() == Some("off");
        let names = items(text).filter(|name| !is_off && *name != "off");
        let (own, unsupported): (Vec<&str>, Vec<&str>) =
            names.partition(|name| matches!(*name, "bundled" | "env"));
        Ok(Vaults {
            env: !own.is_empty(),
            unsupported: unsupported.into_iter().map(str::to_owned).collect(),
        })
    }

    fn show(&self) -> String {
        if self.env { "bundled" } else { "off" }.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::check;

    #[test]
    fn the_environment_is_a_vault_only_if_the_list_has_it() {
        for on in ["bundled", "env", "hcv, env", "env,off"] {
            check::<Vaults>(on, Ok("bundled"));
        }
        for off in ["off", "off, env", "hcv", "OFF"] {
            check::<Vaults>(off, Ok("off"));
        }
    }
}
