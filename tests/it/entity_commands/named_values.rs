//! Property: `set` changes the values that it names and no others, and what `show` prints can be typed back and then
//! changes nothing. The truth is what the node makes of a `PUT` of the whole intended entity.
//!
//! One exception: the node keeps `algorithm` and `hash_on` of an upstream consistent, so one can change the other.

use super::generated::{edit, is_scalar, members, rounds, sample};
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use serde_json::{Value, json};
use std::process::Command;
use troop_tests::{node::Node, ports, program};

const ROUNDS: u64 = 24;
/// The number of values that the test generates for a field while the node refuses them.
const ATTEMPTS: usize = 6;

/// These fields identify the entity in the command, are set by the node, or are the exception. A plugin stays
/// disabled, so that it calls no server.
const FIXED: [&str; 12] = [
    "id",
    "name",
    "username",
    "target",
    "created_at",
    "updated_at",
    "ttl",
    "enabled",
    "algorithm",
    "hash_on",
    "hash_secret",
    "config",
];

const ID: &str = "00000000-0000-4000-8000-000000000001";

/// An entity that a command can change.
struct Subject {
    /// The words before the verb, and those after it.
    command: (&'static str, String),
    collection: String,
    schema: Value,
    base: Value,
}

#[test]
fn set_changes_only_the_values_that_it_names_and_show_can_be_typed_back() {
    let node = Node::single(&[("dns_resolver", &ports::free().to_string())]);
    node.admin().create("/upstreams", &json!({"name": "pool"}));
    node.admin().create("/consumers", &json!({"username": "anna"}));
    let subjects = subjects(&node);
    let (mut checked, mut partial_edits) = (0, 0);
    for (seed, mut random) in rounds(ROUNDS) {
        let subject = &subjects[seed as usize % subjects.len()];
        let Some(entity) = subject.create(&node, &mut random) else {
            continue;
        };
        let (arguments, expected) = subject.edits(&node, &entity, &mut random);
        let context = format!(
            "TROOP_PROPERTY_SEED={seed}: {:?} {arguments:?} on {entity}",
            subject.command
        );
        if !arguments.is_empty() {
            let set = subject.run(&node, "set", &arguments);
            assert_eq!(set.code, Some(0), "{context}: {set:?}");
            assert_eq!(subject.read(&node), expected, "{context}");
            checked += 1;
            partial_edits += arguments.iter().filter(|one| names_a_part(one)).count();
        }
        if !matches!(subject.command.0, "target" | "credential") {
            subject.check_show(&node, &context);
        }
        node.admin().delete(&subject.path()).expecting(204);
    }
    eprintln!("{checked} entities were changed, with {partial_edits} edits of a part of a list");
    assert!(checked >= 16 && partial_edits >= 15, "{checked}, {partial_edits}");
}

fn names_a_part(argument: &str) -> bool {
    let name = argument.split('=').next().unwrap_or_default();
    name.contains('[') || name.trim_end_matches(':').ends_with(['+', '-'])
}

/// The entities come first, and then the plugins with the most maps and lists of records.
fn subjects(node: &Node) -> Vec<Subject> {
    let schema = |query: &str| {
        node.admin()
            .get(&format!("/schemas/{query}"))
            .expecting(200)
            .json()
    };
    let of_anna = |kind: &str| (format!("anna {kind} {ID}"), format!("/consumers/anna/{kind}"));
    let plain = |collection: &str| ("it".to_owned(), collection.to_owned());
    let entities = [
        (
            "consumer",
            plain("/consumers"),
            "consumers",
            json!({"username": "it"}),
        ),
        (
            "route",
            plain("/routes"),
            "routes",
            json!({"name": "it", "paths": ["/a", "/b"], "headers": {"a": ["1"], "b": ["2"]}}),
        ),
        (
            "route",
            plain("/routes"),
            "routes",
            json!({"name": "it", "paths": ["/a"], "backends": [{"service": "a"}, {"service": "b"}]}),
        ),
        (
            "service",
            plain("/services"),
            "services",
            json!({"name": "it", "host": "a.test"}),
        ),
        (
            "upstream",
            plain("/upstreams"),
            "upstreams",
            json!({"name": "it"}),
        ),
        (
            "target",
            (
                "pool 127.0.0.1:1".to_owned(),
                "/upstreams/pool/targets".to_owned(),
            ),
            "targets",
            json!({"target": "127.0.0.1:1"}),
        ),
        (
            "credential",
            of_anna("oauth2"),
            "oauth2_credentials",
            json!({"name": "it"}),
        ),
        ("credential", of_anna("jwt"), "jwt_secrets", json!({})),
    ];
    let entities = entities.map(|(noun, (key, collection), entity, base)| Subject {
        command: (noun, key),
        collection,
        schema: schema(&format!("{entity}?unlisted=1")),
        base,
    });
    let names = node.admin().get("/plugins/enabled").json()["enabled_plugins"].take();
    let names = names.as_array().into_iter().flatten().filter_map(Value::as_str);
    let plugin = |name: &str| {
        let mut schema = schema(&format!("plugins?unlisted=1&subschema={name}"));
        schema["descriptors"].take();
        Subject {
            command: ("plugin", name.to_owned()),
            collection: "/plugins".to_owned(),
            schema,
            base: json!({"name": name, "enabled": false, "config": {}}),
        }
    };
    let mut plugins: Vec<Subject> = names.map(plugin).collect();
    plugins.sort_by_cached_key(|plugin| (!has_nested_values(plugin.config()), plugin.command.1.clone()));
    entities.into_iter().chain(plugins).collect()
}

fn has_nested_values(field: &Value) -> bool {
    field["type"] == "map"
        || field["elements"]["type"] == "record"
        || members(field).iter().any(|(_, member)| has_nested_values(member))
}

impl Subject {
    fn path(&self) -> String {
        format!("{}/{ID}", self.collection)
    }

    fn config(&self) -> &Value {
        let config = members(&self.schema)
            .into_iter()
            .find(|(name, _)| *name == "config");
        config.map_or(&Value::Null, |(_, field)| field)
    }

    /// The fields that edits may name, each with its JSON pointer.
    fn fields(&self) -> Vec<(String, &Value)> {
        let own = members(&self.schema).into_iter();
        let own = own.filter(|(name, field)| !FIXED.contains(name) && field["type"] != "foreign");
        // A command takes the secret of a credential only from a file or a prompt.
        let own = own.filter(|(name, _)| !name.ends_with("secret"));
        let config = members(self.config()).into_iter();
        own.map(|(name, field)| (format!("/{name}"), field))
            .chain(config.map(|(name, field)| (format!("/config/{name}"), field)))
            .collect()
    }

    /// Stores an entity with values in many fields. Returns `None` if no valid entity was found.
    fn create(&self, node: &Node, random: &mut StdRng) -> Option<Value> {
        let mut entity = self.base.clone();
        entity["id"] = json!(ID);
        let refusal = |entity: &Value| {
            let response = node
                .admin()
                .post(&format!("{}?dry_run=1", self.collection), entity);
            (response.status != 201).then(|| response.json()["fields"].take())
        };
        let config = members(self.config());
        (0..20 * ATTEMPTS).find(|_| {
            let Some(errors) = refusal(&entity) else {
                return true;
            };
            let is_named = |(name, _): &&(&str, &Value)| {
                !errors["config"][*name].is_null() || errors["@entity"].to_string().contains(name)
            };
            let mut wrong: Vec<_> = config.iter().filter(is_named).collect();
            wrong.extend(config.choose(random).filter(|_| wrong.is_empty()));
            for (name, field) in wrong {
                entity["config"][*name] = sample(field, random);
                if field["required"] != true && random.random_bool(0.3) {
                    entity["config"].as_object_mut().expect("a record").remove(*name);
                }
            }
            false
        })?;
        for (pointer, field) in self.some_fields(random) {
            let mut others = (0..ATTEMPTS).map(|_| with(&entity, &pointer, sample(field, random)));
            let is_given = self.base.pointer(&pointer).is_some();
            if !is_given && let Some(valid) = others.find(|other| refusal(other).is_none()) {
                entity = valid;
            }
        }
        node.admin().post(&self.collection, &entity).expecting(201);
        Some(self.read(node))
    }

    /// Valid edits of different fields, and the entity that they mean.
    fn edits(&self, node: &Node, entity: &Value, random: &mut StdRng) -> (Vec<String>, Value) {
        let (mut all, mut intended, mut expected) = (Vec::new(), entity.clone(), entity.clone());
        for (pointer, field) in self.some_fields(random) {
            let name = match pointer.strip_prefix("/config/") {
                Some(name) => format!("config.{name}"),
                None if self.command.0 == "plugin" => format!("instance.{}", &pointer[1..]),
                None => pointer[1..].to_owned(),
            };
            let old = entity.pointer(&pointer).unwrap_or(&Value::Null);
            for _ in 0..ATTEMPTS {
                let (arguments, value) = edit(&name, field, old, random);
                let changed = with(&intended, &pointer, value);
                let response = node.admin().put(&format!("{}?dry_run=1", self.path()), &changed);
                if response.status == 200 {
                    all.extend(arguments);
                    (intended, expected) = (changed, self.comparable(response.json()));
                    break;
                }
            }
        }
        (all, expected)
    }

    /// Mostly fields that have parts.
    fn some_fields(&self, random: &mut StdRng) -> Vec<(String, &Value)> {
        let mut fields = self.fields();
        fields.shuffle(random);
        let (scalars, others): (Vec<_>, Vec<_>) = fields.into_iter().partition(|(_, field)| is_scalar(field));
        others
            .into_iter()
            .take(10)
            .chain(scalars.into_iter().take(3))
            .collect()
    }

    /// A shell reads the lines of `show`, as if a user had pasted them.
    fn check_show(&self, node: &Node, context: &str) {
        let shown = self.run(node, "show", &[]).expecting(0).stdout;
        let mut shell = Command::new("sh");
        let lines: Vec<&str> = shown.lines().filter(|line| !line.starts_with('#')).collect();
        shell.arg("-c").arg(format!("printf '%s\\0' {}", lines.join(" ")));
        let words = program::finish(shell).expecting(0).stdout;
        let words: Vec<String> = words.split_terminator('\0').map(str::to_owned).collect();
        let before = node.admin().get(&self.path()).json();
        let set = self.run(node, "set", &words);
        assert_eq!(set.stdout, "nothing to change\n", "{context}: {shown}{set:?}");
        assert_eq!(
            node.admin().get(&self.path()).json(),
            before,
            "{context}: {shown}"
        );
    }

    fn run(&self, node: &Node, verb: &str, arguments: &[String]) -> program::Finished {
        let (noun, key) = &self.command;
        let words = [*noun, verb].into_iter().chain(key.split(' '));
        node.run_command(
            &words
                .chain(arguments.iter().map(String::as_str))
                .collect::<Vec<_>>(),
        )
    }

    fn read(&self, node: &Node) -> Value {
        self.comparable(node.admin().get(&self.path()).expecting(200).json())
    }

    fn comparable(&self, mut entity: Value) -> Value {
        entity.as_object_mut().expect("an entity").remove("updated_at");
        drop_deprecated(&self.schema, &mut entity);
        entity
    }
}

/// The node repeats some values under deprecated names, and refuses a write in which the two differ.
fn drop_deprecated(field: &Value, value: &mut Value) {
    let fields = members(field);
    if let Some(record) = value.as_object_mut().filter(|_| !fields.is_empty()) {
        record.retain(|name, _| fields.iter().any(|(own, _)| own == name));
        for (name, inner) in fields {
            record
                .get_mut(name)
                .into_iter()
                .for_each(|value| drop_deprecated(inner, value));
        }
    }
}

fn with(entity: &Value, pointer: &str, value: Value) -> Value {
    let mut entity = entity.clone();
    *pointer
        .split('/')
        .skip(1)
        .fold(&mut entity, |parent, name| &mut parent[name]) = value;
    entity
}
