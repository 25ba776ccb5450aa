//! Tests that every protection is on by default, or is listed with the reason why it is not. A protection cannot be
//! forgotten, because each boolean and each choice of fixed values must either declare one or be listed as having none.
//! The lists are in the folder `safe_defaults`.

use crate::plugins::bundled;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};
use troop_schema::{Access, Field, Kind, Registry, Shape};

/// The owner of a field and its path, such as `key-auth` and `hide_credentials`. The owner of a setting is `settings`.
type Name = (String, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ByDefault {
    Protects,
    IsOpen,
    /// The switch declares no protection.
    Undeclared,
}

#[test]
fn every_protection_is_on_by_default_or_listed_with_a_reason() {
    let mut switches = field_switches();
    switches.extend(setting_switches());
    let protecting = switches.values().filter(|one| **one == ByDefault::Protects);
    assert!(protecting.count() > 100, "{switches:#?}");
    let faults = faults(
        &switches,
        &listed("open_by_default.txt"),
        &listed("no_protection.txt"),
    );
    assert!(
        faults.is_empty(),
        "see \"A switch\" in docs/internals/adding.md:\n{}",
        faults.join("\n")
    );
}

#[test]
fn every_open_default_has_a_reason() {
    let text = read("open_by_default.txt");
    for paragraph in text.split("\n\n") {
        assert!(paragraph.starts_with("# "), "{paragraph}");
    }
}

#[test]
fn an_open_default_and_a_forgotten_switch_are_found_at_any_depth() {
    let flag = |default: bool| Field::boolean().default(default);
    let server = Field::record(vec![
        ("verify", flag(false).protects_when(true)),
        ("check", flag(false).access(Access::CHECKS)),
        ("without_default", Field::boolean().protects_when(true)),
        ("safe", flag(true).protects_when(true)),
        ("excused", flag(false).protects_when(true)),
        ("new", flag(true).access(Access::Neutral)),
        ("modes", Field::set(Field::string().one_of(["a", "b"]))),
        ("chosen", Field::boolean().required()),
    ]);
    let shape = Shape::new(vec![("servers", Field::array(server))]);
    let mut switches = BTreeMap::new();
    add_switches("example", "", &shape, &mut switches);
    let open = names_in("example: servers.excused servers.safe");
    assert_eq!(
        faults(&switches, &open, &names_in("example: gone")),
        [
            "example: servers.check is open by default",
            "example: servers.modes does not say whether it protects",
            "example: servers.new does not say whether it protects",
            "example: servers.verify is open by default",
            "example: servers.without_default is open by default",
            "example: servers.safe does not belong in open_by_default.txt",
            "example: gone does not belong in no_protection.txt",
        ]
    );
}

fn faults(
    switches: &BTreeMap<Name, ByDefault>,
    open: &BTreeSet<Name>,
    no_protection: &BTreeSet<Name>,
) -> Vec<String> {
    let mut faults = Vec::new();
    for (name @ (owner, path), default) in switches {
        let fault = match default {
            ByDefault::IsOpen if !open.contains(name) => "is open by default",
            ByDefault::Undeclared if !no_protection.contains(name) => "does not say whether it protects",
            _ => continue,
        };
        faults.push(format!("{owner}: {path} {fault}"));
    }
    for (list, expected, file) in [
        (open, ByDefault::IsOpen, "open_by_default.txt"),
        (no_protection, ByDefault::Undeclared, "no_protection.txt"),
    ] {
        let stale = list.iter().filter(|name| switches.get(*name) != Some(&expected));
        faults.extend(stale.map(|(owner, path)| format!("{owner}: {path} does not belong in {file}")));
    }
    faults
}

/// Returns the switches of all entities, of the configurations of vaults, and of all bundled plugins.
fn field_switches() -> BTreeMap<Name, ByDefault> {
    let registry = Registry::new(bundled().iter().map(|plugin| plugin.schema()).collect()).unwrap();
    let mut switches = BTreeMap::new();
    for entity in registry.entities() {
        for (subschema, shape) in entity.shapes() {
            match subschema {
                None => add_switches(entity.name(), "", shape, &mut switches),
                // The rest of a plugin's subschema is the same for all plugins.
                Some(_) if entity.name() == "plugins" => {}
                Some(name) => add_switches(&format!("{}/{name}", entity.name()), "", shape, &mut switches),
            }
        }
    }
    for plugin in registry.plugins() {
        add_switches(plugin.name(), "", plugin.config(), &mut switches);
    }
    switches
}

fn add_switches(owner: &str, prefix: &str, shape: &Shape, switches: &mut BTreeMap<Name, ByDefault>) {
    for (name, field) in shape.fields() {
        let path = format!("{prefix}{name}");
        if let Some(nested) = nested_shape(field) {
            add_switches(owner, &format!("{path}."), nested, switches);
        }
        switches.extend(by_default(field).map(|default| ((owner.to_owned(), path), default)));
    }
}

fn nested_shape(field: &Field) -> Option<&Shape> {
    match field.kind() {
        Kind::Record(shape) => Some(shape.as_ref()),
        Kind::Array(element) | Kind::Set(element) | Kind::Map(_, element) => nested_shape(element),
        _ => None,
    }
}

/// Returns `None` for a field that is no switch, or whose value the user must choose. A protecting default also holds for
/// null, which entities and plugins read as that default. Without a default, null itself must be declared to protect.
fn by_default(field: &Field) -> Option<ByDefault> {
    let default = field.declared_default();
    if default.is_none() && field.is_required() {
        return None;
    }
    let Some(protecting) = field.protecting_values() else {
        return field.is_choice().then_some(ByDefault::Undeclared);
    };
    let protects = protecting.contains(default.unwrap_or(&Value::Null));
    Some(if protects {
        ByDefault::Protects
    } else {
        ByDefault::IsOpen
    })
}

fn setting_switches() -> BTreeMap<Name, ByDefault> {
    let protecting = listed("protecting_settings.txt");
    let table = troop_settings::table();
    for (name, _) in &protecting {
        assert!(
            table.iter().any(|setting| setting.name == name),
            "{name} is no setting"
        );
    }
    let mut switches = BTreeMap::new();
    for setting in table {
        let default = if protecting.contains(&(setting.name.to_owned(), setting.default.to_owned())) {
            ByDefault::Protects
        } else if protecting.iter().any(|(name, _)| name == setting.name) {
            ByDefault::IsOpen
        } else if lists_only_words(setting.syntax) {
            ByDefault::Undeclared
        } else {
            continue;
        };
        switches.insert(("settings".to_owned(), setting.name.to_owned()), default);
    }
    switches
}

/// Whether the syntax of a setting is a choice of fixed words, such as "`auto`, `on` or `off`".
fn lists_only_words(syntax: &str) -> bool {
    let mut between_words = syntax.split('`').step_by(2);
    syntax.contains(" or ") && between_words.all(|text| ["", ", ", " or "].contains(&text))
}

fn listed(file: &str) -> BTreeSet<Name> {
    names_in(&read(file))
}

/// Parses lines such as `a b: x y`, which stands for `x` and `y` of both `a` and `b`.
fn names_in(text: &str) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (owners, paths) = line.split_once(':').expect(line);
        for owner in owners.split_whitespace() {
            names.extend(
                paths
                    .split_whitespace()
                    .map(|path| (owner.to_owned(), path.to_owned())),
            );
        }
    }
    names
}

fn read(file: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/safe_defaults");
    fs::read_to_string(folder.join(file)).expect(file)
}
