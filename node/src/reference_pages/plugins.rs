//! The page of each bundled plugin, the list of these pages, and the order in which plugins run.

use super::page::{self, check, table};
use crate::plugins::bundled;
use std::{cmp::Reverse, collections::BTreeMap, fs};
use troop_plugin_api::Plugin;
use troop_schema::{Category, Descriptor, Descriptors, Privilege};

const INDEX: &str = "# Plugins

Each plugin has a page with its `config` fields. The fields that all plugins share are under
[Entities](entities.md#plugins). `GET /schemas/plugins/{plugin}` returns a schema as JSON.

Unless a plugin's page says otherwise, the plugin's field `protocols` defaults to `grpc`, `grpcs`, `http` and `https`, and
may also contain `ws` and `wss`. In addition to the rules on these pages, troop validates formats, such as host names, and
some combinations of fields.
";

#[test]
fn the_reference_page_of_each_plugin_is_current() {
    let mut plugins = bundled();
    plugins.sort_by_key(|plugin| plugin.name());
    let descriptors = Descriptors::of(plugins.iter().map(|plugin| plugin.schema()));
    let mut categories: BTreeMap<Category, String> = BTreeMap::new();
    for plugin in &plugins {
        let (name, descriptor) = (plugin.name(), descriptors.get(plugin.name()));
        check(
            &format!("plugins/{name}.md"),
            &page_of(plugin.as_ref(), descriptor),
        );
        *categories.entry(descriptor.category).or_default() += &format!(
            "\n### {name}\n\n{} See [{name}](plugins/{name}.md).\n",
            descriptor.summary
        );
    }
    let sections = categories
        .iter()
        .map(|(category, entries)| format!("\n## {}\n{entries}", category.title()));
    check("plugins.md", &(INDEX.to_owned() + &sections.collect::<String>()));
    let files = fs::read_dir(page::path("plugins")).expect("the folder can be listed");
    assert_eq!(files.count(), plugins.len(), "a page has no plugin");
}

fn page_of(plugin: &dyn Plugin, descriptor: Descriptor) -> String {
    let mut page = format!(
        "# {}\n\n{} The plugin's [priority](../plugin-order.md) is {}.\n",
        plugin.name(),
        descriptor.summary,
        plugin.priority()
    );
    if let Some(level) = descriptor.level {
        page += &format!("It needs [feature level](../feature-levels.md) {level}.\n");
    }
    if let Some(privilege) = descriptor.privilege {
        let ability = match privilege {
            Privilege::RunsCode => "runs code on the nodes",
            Privilege::WritesFiles => "writes files on the nodes",
            Privilege::CloudIdentity => "can use the cloud identity of the nodes",
            Privilege::SharesTools => "can serve tools that other instances of the plugin define",
            Privilege::Credentials => "makes API keys for any consumer that its route authenticates",
            other => panic!("{other:?} has no description"),
        };
        page += &format!(
            "It {ability}, so a [role](../../operate/rbac.md) may configure it only if the role's `--plugin` flags name it.\n"
        );
    }
    page + "\n" + &troop_schema::page::plugin(&plugin.schema())
}

#[test]
fn the_reference_page_of_priorities_is_current() {
    let mut order = Vec::from_iter(bundled().iter().map(|plugin| (plugin.priority(), plugin.name())));
    order.sort_by_key(|row| Reverse(*row));
    let rows = order
        .iter()
        .map(|(priority, name)| [format!("[`{name}`](plugins/{name}.md)"), priority.to_string()]);
    let table = table(["plugin", "priority"], rows);
    check(
        "plugin-order.md",
        &format!(
            "# Plugin order

Plugins run in the order of their priorities, the highest first. A Lua plugin sets its priority in `PRIORITY`. See
[How plugins run](../concepts/plugins.md).

{table}"
        ),
    );
}
