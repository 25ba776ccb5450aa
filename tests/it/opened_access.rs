//! No change opens access unnoticed, and no file or import opens it without consent. The oracle of the property is the gateway itself, which is asked by generated callers
//! before and after each change.

mod callers;
mod changes;
mod consent;
mod destinations;
mod examples;
mod owners;
mod plugins;
mod protected_servers;
mod table;
mod warnings;

use callers::{Call, Outcome};
use changes::{Change, Generator};
use plugins::Servers;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};
use troop_tests::{node::Node, seeds::seeds, wire::Request};

const STEPS: usize = 40;
const CALLS: usize = 150;
const ACCESS_KINDS: [&str; 5] = [
    "loses_protection",
    "opens_access",
    "revives_credential",
    "wider_access",
    "unknown_access",
];

/// Returns the path of the file.
fn saved(node: &Node, name: &str, text: &str) -> String {
    let path = node.data_dir().with_file_name(name);
    fs::write(&path, text).expect("a file can be written");
    path.display().to_string()
}

fn clear(node: &Node) {
    node.admin()
        .post("/config", &json!({"_format_version": "3.0"}))
        .expecting(201);
}

fn revision(node: &Node) -> u64 {
    let digest = node.admin().digest().expect("a digest");
    digest["revision"].as_u64().expect("a revision")
}

/// An earlier state of the configuration.
struct Earlier {
    revision: u64,
    file: String,
}

struct Run<'a> {
    node: &'a Node,
    /// The node that plays Kong for an import.
    kong: &'a Node,
    generator: Generator<'a>,
    earlier: Vec<Earlier>,
    /// The API keys that existed at some time.
    keys: BTreeSet<String>,
    story: Vec<String>,
    /// Whether the last change came from a file or an import, and was made without `--yes`.
    is_without_consent: bool,
}

#[derive(Debug, Default)]
struct Counts {
    /// For each path of a change, how many changes let a refused request in.
    opened: BTreeMap<&'static str, usize>,
    strangers: usize,
    revived: usize,
    plain: usize,
    unknown: usize,
    /// How many files and imports were stopped for lack of consent, and how many were not.
    stopped: usize,
    passed: usize,
}

impl Run<'_> {
    /// Makes a change by one of the paths, and returns that path and the preview that the change had.
    fn step(&mut self, random: &mut StdRng, counts: &mut Counts) -> Option<(&'static str, Value)> {
        self.is_without_consent = false;
        let earlier = self.earlier.choose(random).filter(|_| random.random_bool(0.2));
        let Some(Earlier { revision, file }) = earlier else {
            let change = self.generator.change(random);
            let impact = self.write(&change)?;
            counts.plain += usize::from(!change.is_opaque);
            counts.unknown += usize::from(!change.is_opaque && impact["access"] == "unknown");
            if change.only_names {
                assert!(
                    impact["access"] == "wider" && impact["verdict"] == "harmless",
                    "{impact:#}\n{}",
                    self.story.join("\n")
                );
            }
            return Some(("command", impact));
        };
        let (file, to, kong) = (
            saved(self.node, "earlier.yaml", file),
            revision.to_string(),
            format!("http://{}", self.kong.addresses().admin),
        );
        let (path, arguments) = match random.random_range(0..3) {
            0 => ("file", vec!["config", "apply", &file]),
            1 => ("rollback", vec!["config", "rollback", "--to", &to]),
            _ => {
                self.kong
                    .run_command(&["config", "apply", &file, "--yes"])
                    .expecting(0);
                ("import", vec!["import", "--from", &kong])
            }
        };
        self.story.push(format!("{path} of revision {revision}"));
        let preview = self
            .node
            .run_command(&[&arguments[..], &["--dry-run", "--output", "json"]].concat());
        assert!(preview.code == Some(0) || path == "import", "{preview:?}");
        let state = self.node.admin().digest();
        let mut made = self.node.run_command(&arguments);
        if made.stderr.contains("add --yes") {
            counts.stopped += usize::from(path != "rollback");
            assert!(
                made.code != Some(0) && self.node.admin().digest() == state,
                "{made:?}"
            );
            made = self.node.run_command(&[&arguments[..], &["--yes"]].concat());
        } else {
            counts.passed += usize::from(path != "rollback");
            self.is_without_consent = true;
        }
        // An import deletes only what an import has brought, so some of its entities may conflict with those that stay. It says
        // so with its exit code.
        (made.code == Some(0)).then(|| (path, preview.json()["impact"].clone()))
    }

    fn write(&mut self, change: &Change) -> Option<Value> {
        let send = |query: &str| {
            let request = Request::new(change.method, &format!("{}{query}", change.path));
            self.node.admin().send(&request.json(&change.body))
        };
        let preview = send("?dry_run=1&impact=1");
        assert!(preview.status < 500, "{}", preview.text());
        (preview.status == 200).then_some(())?;
        let made = send("");
        assert!(made.status < 300, "{}", made.text());
        self.story.push(format!(
            "{}: {} {} {}",
            revision(self.node),
            change.method,
            change.path,
            change.body
        ));
        Some(preview.json()["impact"].clone())
    }

    fn remember(&mut self) {
        let file = self.node.run_command(&["config", "export"]).expecting(0).stdout;
        let revision = revision(self.node);
        self.earlier.push(Earlier { revision, file });
    }

    /// Returns the keys that are valid now, each with the name of its consumer.
    fn valid_keys(&self) -> BTreeMap<String, String> {
        let name = |key: &Value| self.generator.name_of("consumers", &key["consumer"]);
        let keys = self.generator.all("keyauth_credentials");
        keys.iter()
            .map(|key| (key["key"].as_str().expect("a key").to_owned(), name(key)))
            .collect()
    }

    fn round(&mut self, seed: u64, counts: &mut Counts) {
        let random = &mut StdRng::seed_from_u64(seed);
        clear(self.node);
        self.generator.populate(seed, random, &mut self.story);
        let calls: Vec<Call> = (0..CALLS)
            .map(|_| Call::generate(self.generator.servers, seed, random))
            .collect();
        let mut before = callers::outcomes(self.node, &calls);
        for at in 0..STEPS {
            if at % 8 == 0 {
                self.remember();
            }
            let keys = self.valid_keys();
            self.keys.extend(keys.keys().cloned());
            let made = self.step(random, counts);
            self.generator.read();
            let after = callers::outcomes(self.node, &calls);
            if let Some((path, impact)) = made {
                let context = format!(
                    "TROOP_PROPERTY_SEED={seed}\n{}\n{impact:#}",
                    self.story.join("\n")
                );
                let mut flips = calls
                    .iter()
                    .zip(before.iter().zip(&after))
                    .filter(|(_, (old, new))| new.is_more_than(old))
                    .peekable();
                *counts.opened.entry(path).or_default() += usize::from(flips.peek().is_some());
                let strangers = counts.strangers;
                flips.for_each(|(call, (old, new))| check(call, old, new, &impact, counts, &context));
                // The one exception is a change whose effect cannot be computed, such as that of an edited script.
                assert!(
                    !self.is_without_consent
                        || counts.strangers == strangers
                        || impact["access"] == "unknown",
                    "a stranger gets in without consent\n{context}"
                );
                for (_, consumer) in self
                    .valid_keys()
                    .iter()
                    .filter(|(key, _)| !keys.contains_key(*key) && self.keys.contains(*key))
                {
                    counts.revived += 1;
                    let is_named =
                        messages(&impact, &["revives_credential"]).any(|text| text.contains(consumer));
                    assert!(
                        is_named && impact["verdict"] == "harmful" && !self.is_without_consent,
                        "a key of {consumer} returns\n{context}"
                    );
                }
            }
            before = after;
        }
    }
}

fn messages<'i>(impact: &'i Value, kinds: &'i [&str]) -> impl Iterator<Item = &'i str> {
    let findings = impact["findings"].as_array().into_iter().flatten();
    findings
        .filter(|one| kinds.iter().any(|kind| one["kind"] == *kind))
        .filter_map(|one| one["message"].as_str())
}

/// Checks that the preview has announced that this call gets in.
fn check(call: &Call, old: &Outcome, new: &Outcome, impact: &Value, counts: &mut Counts, context: &str) {
    let is_about = |text: &str| {
        // A plugin may map every token of its provider to one consumer.
        let mapped = call.has_token().then_some("consumer ann");
        let names = [
            new.route.as_deref(),
            call.consumer,
            mapped,
            Some("guest"),
            Some("consumer group team"),
            Some(" more "),
        ];
        names.into_iter().flatten().any(|name| text.contains(name))
    };
    assert!(
        messages(impact, &ACCESS_KINDS).any(is_about),
        "unannounced: {call:?}\n{old:?} became {new:?}\n{context}"
    );
    if call.is_stranger && old.status == 401 && new.is_served && old.service == new.service {
        counts.strangers += 1;
        let is_grave = impact["verdict"] == "harmful" || impact["access"] == "unknown";
        assert!(
            is_grave,
            "a stranger gets in: {call:?}\n{old:?} became {new:?}\n{context}"
        );
    }
}

#[test]
fn a_request_that_was_refused_is_served_only_after_the_preview_has_said_so() {
    let settings = [
        ("trusted_ips", "127.0.0.1"),
        ("allow_debug_header", "on"),
        ("request_sample", "off"),
    ];
    let (node, kong, servers) = (Node::single(&settings), Node::single(&[]), Servers::start());
    let mut counts = Counts::default();
    for seed in seeds(plugins::NAMES.len() as u64) {
        let generator = Generator::new(&node, &servers);
        let mut run = Run {
            node: &node,
            kong: &kong,
            generator,
            earlier: Vec::new(),
            keys: BTreeSet::new(),
            story: Vec::new(),
            is_without_consent: false,
        };
        run.round(seed, &mut counts);
    }
    println!("{counts:?}");
    let opened = |path: &str| counts.opened.get(path).copied().unwrap_or(0);
    assert!(
        opened("command") >= 40
            && ["file", "rollback", "import"]
                .iter()
                .all(|path| opened(path) >= 3),
        "{counts:?}"
    );
    assert!(counts.stopped >= 10 && counts.passed >= 5, "{counts:?}");
    assert!(counts.strangers >= 50 && counts.revived >= 3, "{counts:?}");
    assert!(
        counts.unknown * 20 <= counts.plain,
        "more than 5 % are unknown: {counts:?}"
    );
}
