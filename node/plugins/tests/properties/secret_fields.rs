//! The fields that can hold a secret, taken from the Admin API's schemas, and entities with a marker in such a field.
//!
//! What counts as a secret is written down here from the manual, and not asked of the code that masks. A field whose
//! name suggests a secret must be listed as secret or as public, so that a new field needs a decision.

use rand::{RngExt, distr::Alphanumeric, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use troop_schema::Registry;

/// Every marker contains this text, which no escape changes.
const STEM: &str = "zq7wx9";

/// The fields without which a plugin cannot work.
const NEEDED: &str = include_str!("../../src/typed_configurations.json");
const CERTIFICATE: &str = include_str!("../../../config/schema/tests/pem/ec.crt");
const PRIVATE_KEY: &str = include_str!("../../../config/schema/tests/pem/ec.key");

/// The id of the consumer, and of the OAuth 2.0 application, that credentials and tokens belong to.
pub const OWNER: &str = "00000000-0000-4000-8000-000000000001";

/// The ends of the paths of fields that are secret under every name, beside those that the schemas call encrypted or
/// referenceable.
const SECRET: &str = "_headers.set.value _headers.add.value active.headers config.headers extra_headers tools.headers \
    tools.query match.values _args_values cache_tokens_salt custom_fields_by_lua transform.functions static_tags.value \
    sessions.session_id";
/// The fields that are secret if their header or argument is named like a credential.
const CONDITIONS: &str = "routes.headers rules.headers.value rules.headers.regex rules.query.value rules.query.regex \
    rules.condition resource_attributes";
/// The fields that look like secrets and are none. They hold names, public keys, or text that clients get.
const PUBLIC: &str = "remove.headers remove.body remove.json remove.querystring rename.headers rename.body rename.json \
    rename.querystring allow.body allow.json transform.json response-transformer-advanced.config.replace.body \
    request-termination.config.body cors.headers cors.config.headers exposed_headers vary_headers enforce_headers \
    identity_headers config.request_headers config.response_headers response_headers_regex subject_regex path.regex \
    jwt_secrets.key _storage.key public_key certificates.cert cert_alt openid-connect.config.client_id \
    openid-connect.config.scopes redis.username sentinel_username auth.header_name auth.param_name config.crl \
    datadog.config.host ssl_trusted_certificate match.key tsig_key oauth2_credentials.redirect_uris";
/// The last words of the names of fields that need a decision.
const SUSPECT: &str = "headers query querystring value values regex body json condition expression key keys secret \
    password token salt";
/// The last words of the names of fields that take a URL, or a path with a query.
const URLS: &str = "url uri uris endpoint proxy location issuer discovery iss path template";

/// How a field holds a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Whole,
    Condition,
    /// The value in `name:value`.
    Entry,
    Url,
    Expression,
}

/// A valid entity, and the description of its fields.
pub struct Example {
    pub entity: &'static str,
    /// The name of the plugin, or else of the entity.
    pub name: &'static str,
    pub body: Value,
    schema: Value,
}

pub struct SecretField {
    /// Without positions in lists and keys of maps.
    pub path: Vec<String>,
    pub form: Form,
}

pub fn has_marker(text: &str) -> bool {
    text.to_lowercase().contains(STEM)
}

pub fn marker(random: &mut StdRng) -> String {
    let mut letters = || -> String {
        let length = random.random_range(1..12);
        (0..length)
            .map(|_| char::from(random.sample(Alphanumeric)))
            .collect()
    };
    format!("{}{STEM}{}", letters(), letters())
}

/// An example of each entity, of each type of vault and of each plugin.
pub fn examples(registry: &Registry) -> Vec<Example> {
    let needed: Value = serde_json::from_str(NEEDED).expect("JSON");
    let mut bodies = Vec::new();
    for entity in registry.entities().map(|entity| entity.name()) {
        match entity {
            "plugins" => bodies.extend(registry.plugins().map(|plugin| {
                let (name, none) = (plugin.name(), json!({}));
                let body = json!({"name": name, "config": needed.get(name).unwrap_or(&none)});
                (entity, Some(name), body)
            })),
            "vaults" => bodies.extend([("hcv", json!({"token": "t"})), ("aws", json!({}))].map(
                |(name, config)| {
                    let body = json!({"name": name, "prefix": "own", "config": config});
                    (entity, Some(name), body)
                },
            )),
            "routes" => bodies.push((entity, Some("http"), json!({"hosts": ["a.test"]}))),
            _ => bodies.push((entity, None, example(entity))),
        }
    }
    let described = |(entity, subschema, body): (&'static str, Option<&'static str>, Value)| {
        let table = registry.entity(entity).expect("an entity");
        Example {
            entity,
            name: subschema.filter(|_| entity == "plugins").unwrap_or(entity),
            body,
            schema: registry
                .document_with_unlisted(table, subschema)
                .expect("a schema"),
        }
    };
    bodies.into_iter().map(described).collect()
}

fn example(entity: &str) -> Value {
    let owner = json!({"id": OWNER});
    match entity {
        "services" => json!({"host": "a.test"}),
        "upstreams" => json!({"name": "u.test"}),
        "certificates" => json!({"cert": CERTIFICATE, "key": PRIVATE_KEY}),
        "keys" => json!({"kid": "a"}),
        "keyauth_credentials" | "jwt_secrets" => json!({"consumer": owner}),
        "basicauth_credentials" | "hmacauth_credentials" => json!({"consumer": owner, "username": "a"}),
        "oauth2_credentials" => json!({"consumer": owner, "name": "a"}),
        "oauth2_tokens" => json!({"credential": owner, "expires_in": 60}),
        "oauth2_authorization_codes" => json!({"credential": owner}),
        "sessions" => json!({"session_id": "a"}),
        _ if entity.ends_with("_storage") => json!({"key": "a"}),
        _ => json!({}),
    }
}

impl Example {
    /// Also returns the paths of the fields that need a decision and are in no list.
    pub fn secret_fields(&self) -> (Vec<SecretField>, Vec<String>) {
        let (mut found, mut undecided) = (Vec::new(), Vec::new());
        for (path, is_marked) in texts(&self.schema, &[], false) {
            let whole = format!("{}.{}", self.name, path.join("."));
            let is_in = |list: &str| list.split_whitespace().any(|end| whole.ends_with(end));
            let last_word = whole.rsplit(['.', '_']).next().unwrap_or_default();
            let ends_with = |words: &str| words.split_whitespace().any(|word| word == last_word);
            let is_entry = self.name.contains("-transformer") && ends_with("headers querystring body json");
            let form = match () {
                () if is_in(PUBLIC) => continue,
                () if is_entry => Form::Entry,
                () if is_in(CONDITIONS) => Form::Condition,
                () if is_marked || is_in(SECRET) => Form::Whole,
                () if whole == "routes.expression" => Form::Expression,
                () if ends_with(URLS) => Form::Url,
                () => {
                    undecided.extend(ends_with(SUSPECT).then(|| whole.clone()));
                    continue;
                }
            };
            found.push(SecretField { path, form });
        }
        (found, undecided)
    }

    /// The example with `secret` in the field, in one of the ways in which people write a secret there.
    pub fn with(&self, field: &SecretField, secret: &str, random: &mut StdRng) -> Value {
        let names: &[&str] = match field.form {
            Form::Condition | Form::Expression => &["x-api-key", "Authorization", "cookie", "access_token"],
            _ => &["x-api-key", "Authorization", "client_secret", "x-tenant"],
        };
        let name = *names.choose(random).expect("a name");
        let identifier = name.to_lowercase().replace('-', "_");
        let last = field.path.last().map_or("", String::as_str);
        let forms = match field.form {
            Form::Whole if last.ends_with("endpoint") => vec![format!("http://a.test/{secret}")],
            Form::Whole => vec![secret.to_owned()],
            Form::Condition => vec![secret.to_owned(), format!("Bearer {secret}")],
            Form::Entry => vec![format!("{name}:{secret}"), format!("{name}: Bearer {secret}")],
            Form::Url if last.ends_with("path") || last == "uri" || last == "template" => {
                vec![format!("/a?b={secret}"), format!("a?b=c&d={secret}")]
            }
            Form::Url => vec![
                format!("http://u:{secret}@a.test/"),
                format!("http://u:a/{secret}@a.test/"),
                format!("http://a.test/a?b={secret}"),
            ],
            Form::Expression => vec![
                format!(r#"http.path ^= "/a" && http.headers.{identifier} == "{secret}""#),
                format!(r##"lower(http.queries.{identifier}) ~ r#"^{secret}"#"##),
                format!(
                    r#"http.headers.{identifier}=="a"||any(http.headers.{identifier}) contains "{secret}""#
                ),
            ],
        };
        let text = forms.choose(random).expect("a form");
        let mut body = self.body.clone();
        if field.form == Form::Expression {
            body["hosts"] = Value::Null;
        }
        put(&self.schema, &mut body, &field.path, (name, text));
        body
    }
}

fn members(field: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = field["fields"].as_array().into_iter().flatten();
    fields.filter_map(Value::as_object).flatten()
}

/// The paths of the free texts in a field, and whether the schema calls each encrypted or referenceable.
fn texts(field: &Value, path: &[String], is_marked: bool) -> Vec<(Vec<String>, bool)> {
    let is_marked = is_marked || field["encrypted"] == true || field["referenceable"] == true;
    match field["type"].as_str().unwrap_or("record") {
        "string" if field["one_of"].is_null() => vec![(path.to_vec(), is_marked)],
        "array" | "set" => texts(&field["elements"], path, is_marked),
        "map" => texts(&field["values"], path, is_marked),
        "record" => members(field)
            .flat_map(|(name, inner)| texts(inner, &[path, std::slice::from_ref(name)].concat(), is_marked))
            .collect(),
        _ => Vec::new(),
    }
}

/// Sets the text at a path. `name` is for the header or argument that it belongs to, and for other required texts.
fn put(field: &Value, value: &mut Value, path: &[String], (name, text): (&str, &str)) {
    match field["type"].as_str().unwrap_or("record") {
        "array" | "set" => {
            let mut first = value.get(0).cloned().unwrap_or_default();
            put(&field["elements"], &mut first, path, (name, text));
            *value = json!([first]);
        }
        "map" => put(&field["values"], &mut value[name], path, (name, text)),
        "record" => {
            for (own, inner) in members(field) {
                let is_missing =
                    inner["required"] == true && inner["default"].is_null() && value.get(own).is_none();
                if *own == path[0] {
                    put(inner, &mut value[own], &path[1..], (name, text));
                } else if is_missing && inner["type"] == "string" && inner["auto"].is_null() {
                    value[own] = inner["one_of"].get(0).cloned().unwrap_or_else(|| json!(name));
                }
            }
        }
        _ => *value = json!(text),
    }
}
