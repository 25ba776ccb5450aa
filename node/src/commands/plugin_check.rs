//! Loads plugins for `troop plugin check`.

use crate::{options::kong_configuration, plugins};
use troop_cli::{FoundPlugin, Need, PluginNeeds};
use troop_settings::Loaded;

pub fn inspect(loaded: &Loaded, plugin: &FoundPlugin) -> PluginNeeds {
    let mut options = plugins::offline_options(&loaded.settings);
    options.configuration = kong_configuration::all(loaded);
    if let Some(tree) = &plugin.tree {
        options.package_path = format!("{};{}", options.package_path, tree.display());
    }
    let mut needs = PluginNeeds::default();
    let checked = match troop_lua::check(&troop_lua::Runtime::new(options), &plugin.name, &plugin.files) {
        Ok(checked) => checked,
        Err(problem) => {
            let hint = "the check did not finish".to_owned();
            needs.missing.push(Need {
                place: None,
                problem,
                hint,
            });
            return needs;
        }
    };
    needs.libraries = checked.libraries;
    for finding in checked.findings {
        let list = if finding.is_certain {
            &mut needs.missing
        } else {
            &mut needs.perhaps_missing
        };
        list.push(Need {
            place: finding.place,
            problem: finding.problem,
            hint: finding.hint,
        });
    }
    needs
}
