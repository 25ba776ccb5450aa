//! A marker that is put into a secret appears in no response for a role without secrets, and in no minimal export,
//! difference, warning, error or log. That holds for every field that can hold a secret, also if its value is refused.
//!
//! There is one exception, which Kong's clients rely on: with `flatten_errors`, a role that sees secrets gets the refused
//! entities of its own document back.

#[path = "../../../../plugins/tests/properties/rounds.rs"]
#[expect(dead_code, reason = "other properties use the rest")]
mod rounds;
#[path = "../../../../plugins/tests/properties/secret_fields.rs"]
mod secret_fields;

use crate::{guarded::Guarded, test_admin::TestAdmin};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use secret_fields::{Example, OWNER, examples, has_marker, marker};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fmt::{Debug, Write as _},
    sync::{Arc, Mutex},
};
use tracing::{Event, Metadata, Subscriber, field::Field, span};
use troop_admin::Options;
use troop_declarative::{Dialect, DocumentFile, Loader, MinimalExport, Records, to_yaml};
use troop_schema::{Flavor, Registry, WriteContext};
use troop_store::MemoryStore;

/// What gets into a secret by mistake, before it and after it. Many fields then refuse the secret.
const DAMAGES: [(&str, &str); 7] = [
    ("", "\n"),
    ("", "\r\n"),
    ("a\n", ""),
    ("", "\u{1}"),
    ("(", ""),
    ("[", " ü"),
    ("", "\\q"),
];

#[tokio::test(start_paused = true)]
async fn a_secret_appears_in_no_response_export_difference_error_or_log() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let schemas = troop_plugins::bundled()
        .iter()
        .map(|plugin| plugin.schema())
        .collect();
    let registry = Registry::of_flavor(Flavor::Expressions, schemas).unwrap();
    let examples = examples(&registry);
    let undecided: Vec<String> = examples.iter().flat_map(|one| one.secret_fields().1).collect();
    for mut round in rounds::rounds(1) {
        let (random, mut run) = (&mut round.random, Run::new(&registry).await);
        for example in &examples {
            for field in example.secret_fields().0 {
                let (before, after) = DAMAGES.choose(random).unwrap();
                for secret in [marker(random), format!("{before}{}{after}", marker(random))] {
                    run.field = format!("{}.{}", example.name, field.path.join("."));
                    let body = example.with(&field, &secret, random);
                    run.write(example, &body).await;
                    run.send_document(example, &body, random).await;
                }
            }
        }
        run.read_history().await;
        run.check("the log", &std::mem::take(&mut *log.0.lock().unwrap()));
        let Run {
            leaks,
            stored,
            refused,
            exported,
            ..
        } = run;
        let lines: Vec<String> = leaks.iter().map(|(at, text)| format!("{at}: {text}")).collect();
        println!("{stored} stored, {refused} refused, {exported} exported; undecided: {undecided:?}");
        assert!(
            lines.is_empty(),
            "{}: {} leaks\n{}",
            round.replay,
            lines.len(),
            lines.join("\n")
        );
        assert!(
            stored >= 200 && refused >= 70 && exported >= 150,
            "{}",
            round.replay
        );
    }
    assert!(undecided.is_empty(), "list as secret or as public: {undecided:?}");
}

/// A client that learns which words an error masks would learn the secret. So an error reads the same whatever the
/// secret is, even if the secret is short or is made of the error's own words.
#[test]
fn an_error_keeps_its_own_words_and_masks_a_secret_of_any_length() {
    let schemas = troop_plugins::bundled().into_iter().map(|plugin| plugin.schema());
    let registry = Registry::new(schemas.collect()).unwrap();
    let error = |entity: &str, body: Value| {
        let mut random = || [1; 16];
        let context = &mut WriteContext::new(1_800_000_000_000, &mut random);
        let record = body.as_object().cloned().unwrap();
        let checked = registry.check_only(registry.entity(entity).unwrap(), record, context);
        checked.unwrap_err().message()
    };
    let plugin = |name: &str, config: Value| error("plugins", json!({"name": name, "config": config}));
    let errors = |secret: &str| {
        let redis = json!({"minute": 1, "redis_password": secret, "redis": {"password": "other"}});
        let header = json!({"add": {"headers": [format!("a b:{secret}")]}});
        let filters = json!({"request_headers": {"set": [{"name": "host", "value": format!("{secret} /")}]}});
        [
            error("keys", json!({"kid": "k", "jwk": secret})),
            error("keys", json!({"kid": "k", "pem": {"private_key": secret}})),
            error("services", json!({"host": "a", "path": format!("/a?b={secret}")})),
            error("routes", json!({"paths": ["/"], "filters": filters})),
            plugin("rate-limiting", redis),
            plugin("request-transformer", header.clone()),
            plugin(
                "response-transformer",
                json!({"rename": {"headers": ["a b:c"]}, "add": header["add"]}),
            ),
        ]
    };
    let expected = errors("zq7wx9");
    assert!(!has_marker(&expected.join("\n")), "{expected:?}");
    assert!(
        expected[0].contains("could not json decode jwk string"),
        "{expected:?}"
    );
    let words = Vec::from_iter(expected.iter().flat_map(|message| message.split(' ')));
    let phrases = (1..=2)
        .flat_map(|length| words.windows(length))
        .map(|words| words.join(" "));
    let is_plain = |phrase: &String| {
        phrase
            .bytes()
            .all(|byte| byte.is_ascii_alphabetic() || byte == b' ')
    };
    let secrets = phrases
        .filter(is_plain)
        .chain(["Z", "Zq", "Zq7w"].map(str::to_owned));
    for secret in secrets.filter(|secret| !secret.trim().is_empty()) {
        assert_eq!(errors(&secret), expected, "with the secret {secret:?}");
    }
}

struct Run<'r> {
    registry: &'r Registry,
    api: Guarded,
    /// The tokens of two roles without secrets.
    writer: String,
    reader: String,
    /// The field that has the marker now.
    field: String,
    /// The text around each marker, by the field and by where the marker was found.
    leaks: BTreeMap<String, String>,
    stored: usize,
    refused: usize,
    exported: usize,
}

impl<'r> Run<'r> {
    async fn new(registry: &'r Registry) -> Self {
        let store = Arc::new(MemoryStore::new());
        let api = Guarded::of(TestAdmin::of_flavor(
            Flavor::Expressions,
            store,
            Options::default(),
        ));
        let mut plugins: Vec<&str> = registry.plugins().map(|plugin| plugin.name()).collect();
        // Without this name, the role may not write scripts.
        plugins.push("pre-function");
        let writer = api
            .token_of(json!({"all": true, "write": true, "plugins": plugins}))
            .await;
        let reader = api.token("read-only").await;
        api.prepare("POST", "/config", owners()).await;
        Run {
            registry,
            api,
            writer,
            reader,
            field: String::new(),
            leaks: BTreeMap::new(),
            stored: 0,
            refused: 0,
            exported: 0,
        }
    }

    fn check(&mut self, place: &str, text: &str) {
        if has_marker(text) {
            let letters: Vec<char> = text.chars().collect();
            let mut parts = letters.windows(letters.len().min(120)).map(String::from_iter);
            let part = parts.find(|part| has_marker(part)).unwrap_or_default();
            self.leaks
                .insert(format!("{} in {place}", self.field), format!("{part:?}"));
        }
    }

    /// Sends a request with a role without secrets. Returns the status and the body.
    async fn send(&mut self, place: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let token = if method == "GET" {
            &self.reader
        } else {
            &self.writer
        };
        let seen = self.api.send(Some(token), method, path, Some(body)).await;
        self.check(place, &seen.text);
        (seen.status, seen.json())
    }

    /// An administrator sees secrets in entities, but not in errors.
    async fn post_as_administrator(&mut self, path: &str, body: &Value) -> (u16, Value) {
        let seen = self
            .api
            .send(Some(&self.api.local), "POST", path, Some(body))
            .await;
        if seen.status >= 400 {
            self.check("an administrator's error", &seen.text);
        }
        (seen.status, seen.json())
    }

    async fn write(&mut self, example: &Example, body: &Value) {
        let list = format!("/{}", self.registry.entity(example.entity).unwrap().admin_path());
        let mut created = self.send("the response to POST", "POST", &list, body).await;
        if created.0 == 403 {
            created = self.post_as_administrator(&list, body).await;
        }
        // If the entity exists now, its unique values are refused.
        self.post_as_administrator(&format!("{list}?dry_run=1"), body)
            .await;
        let (201, Some(id)) = (created.0, created.1["id"].as_str()) else {
            self.refused += usize::from(created.0 == 400);
            return;
        };
        self.stored += 1;
        let (own, none) = (format!("{list}/{id}"), Value::Null);
        assert_eq!(self.send("the entity", "GET", &own, &none).await.0, 200, "{own}");
        self.send("a search", "GET", &format!("/troop/search?q={id}"), &none)
            .await;
        let change = json!({"tags": ["a"]});
        self.send("the response to PATCH", "PATCH", &own, &change).await;
        self.api.prepare("DELETE", &own, none).await;
    }

    /// Every third document has the entity twice, so that its unique values are refused.
    async fn send_document(&mut self, example: &Example, body: &Value, random: &mut StdRng) {
        let mut document = owners();
        let mut list = document[example.entity].as_array().cloned().unwrap_or_default();
        list.extend(vec![body.clone(); 1 + usize::from(random.random_ratio(1, 3))]);
        document[example.entity] = list.into();
        let path = "/config?dry_run=1&flatten_errors=1";
        self.send("the response to a document", "POST", path, &document)
            .await;

        let files = [DocumentFile {
            name: "a.yaml".to_owned(),
            text: to_yaml(&document),
        }];
        let (registry, mut bytes) = (self.registry, || random.random());
        let context = &mut WriteContext::new(1_800_000_000_000, &mut bytes);
        let loader = Loader::new(registry)
            .dialect(Dialect::Deck)
            .lint(&troop_lint::of_document);
        let loaded = match loader.load_files(&files, context) {
            Ok(loaded) => loaded,
            Err(error) => {
                self.post_as_administrator("/config?dry_run=1", &document).await;
                return self.check("the errors of a file", &error.to_string());
            }
        };
        self.check("the warnings of a file", &loaded.warnings.join("\n"));
        let export = MinimalExport::new(registry, loaded.document.records(), &[]);
        self.check("a minimal export", &export.to_yaml());
        self.exported += usize::from(export.secrets().values().any(|value| has_marker(value)));
        let changes = loaded
            .document
            .changes(registry, &Records::new(), context)
            .unwrap();
        let text = format!("{}{}", changes.rendered(registry), changes.to_json(registry));
        self.check("a difference", &text);
    }

    async fn read_history(&mut self) {
        self.field = "any field".to_owned();
        let none = Value::Null;
        let mut paths = vec!["/events?since=0".to_owned()];
        let (_, newest) = self
            .send("the history", "GET", "/troop/history?size=1", &none)
            .await;
        let revisions = 1..=newest["data"][0]["revision"].as_u64().unwrap();
        paths.extend(revisions.map(|revision| format!("/troop/history/{revision}")));
        let mut masked = 0;
        for path in paths {
            let (_, body) = self.send("the history", "GET", &path, &none).await;
            masked += usize::from(body.to_string().contains("******"));
        }
        assert!(
            masked >= self.stored,
            "only {masked} revisions have a masked value"
        );
    }
}

/// A document with the entities that credentials and tokens belong to.
fn owners() -> Value {
    json!({
        "_format_version": "3.0",
        "consumers": [{"id": OWNER, "username": "owner"}],
        "oauth2_credentials": [{"id": OWNER, "consumer": {"id": OWNER}, "name": "owner", "client_id": "owner"}],
    })
}

/// Collects the fields of all events, at every level.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<String>>);

impl Subscriber for Log {
    fn event(&self, event: &Event<'_>) {
        event.record(&mut |name: &Field, value: &dyn Debug| {
            writeln!(self.0.lock().unwrap(), "{name}={value:?}").unwrap();
        });
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
