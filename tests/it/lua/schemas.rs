//! The less common parts of Kong's schema language in plugins: transformations, primary keys, typedefs.

use super::add_plugin;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;
use troop_tests::{node::Node, origin::Origin};

/// Answers with its configuration, or with what the Lua expression in the header `X-Lua` gives.
const HANDLER: &str = "return { PRIORITY = 1, VERSION = '1.0.0', access = function(_, conf)
  local expression = kong.request.get_header('x-lua')
  kong.response.exit(200, expression and { loadstring('return ' .. expression)() } or conf)
end }";

const SCHEMA: &str = "local typedefs = require 'kong.db.schema.typedefs'
local function turn(text) return { config = { word = text:reverse() } }, text == 'bad' and 'not this one' or nil end
return {
  name = 'p',
  fields = {
    { instance_name = { type = 'string', starts_with = 'p-' } },
    { config = { type = 'record', fields = {
      { word = { type = 'string' } },
      { ttl = typedefs.ttl { default = 1.5 } },
      { from = typedefs.sources },
      { list = { type = 'array', elements = { type = 'string' }, default = {} } },
      { pair = { type = 'string', match_all = { { pattern = '^%b()$', err = 'no brackets' } } } },
      { link = { type = 'string', custom_validator = typedefs.url.custom_validator } },
      { users = { type = 'array', elements = { type = 'record',
        fields = { { password = { type = 'string' } }, { again = { type = 'string' } } },
        custom_validator = function(user)
          user.password, user.again, user.no_field = '#' .. user.password:reverse(), nil, true
          return true
        end } } },
    } } },
  },
  transformations = { { input = { 'config.word' }, on_write = turn, on_read = turn } },
  check = function(plugin) return plugin.config.ttl ~= 13, 'unlucky' end,
}";

const DAOS: &str = "return {
  { name = 'counts', primary_key = { 'user', 'day' }, fields = {
    { user = { type = 'string' } }, { day = { type = 'integer' } }, { count = { type = 'integer' } } } },
  { name = 'logins', primary_key = { 'name' }, fields = {
    { name = { type = 'string' } }, { password = { type = 'string' } }, { note = { type = 'string' } },
    { realm = { type = 'string', immutable = true } }, { again = { type = 'string', transient = true } } },
    transformations = { { input = { 'password' }, needs = { 'name' },
      on_write = function(password, name) return { password = name .. '#' .. #password } end } } },
}";

fn node() -> (Node, TempDir) {
    let root = TempDir::new().expect("a directory");
    let directory = root.path().join("kong/plugins/p");
    fs::create_dir_all(&directory).expect("a directory");
    for (file, text) in [
        ("handler.lua", HANDLER),
        ("schema.lua", SCHEMA),
        ("daos.lua", DAOS),
    ] {
        fs::write(directory.join(file), text).expect("a file");
    }
    let path = format!("{}/?.lua", root.path().display());
    let node = Node::single(&[("plugins", "bundled,p"), ("lua_package_path", &path)]);
    // The plugin answers by itself.
    node.admin().publish("x", Origin::start("origin").address(), "/x");
    (node, root)
}

fn evaluate(node: &Node, expression: &str) -> Value {
    let request = troop_tests::wire::Request::get("/x").header("X-Lua", expression);
    node.proxy(&request).expecting(200).json()
}

fn export(node: &Node) -> String {
    node.run_command(&["config", "export"]).stdout
}

#[test]
fn a_configuration_is_converted_when_it_is_written_and_read() {
    let (node, _files) = node();
    add_plugin(&node, "x", "p", json!({"word": "secret"}));
    let shown = node.admin().get("/routes/x/plugins").json()["data"][0].take();
    assert_eq!(shown["config"]["word"], "secret");
    // A change of another field does not convert the word again.
    let path = format!("/plugins/{}", shown["id"].as_str().unwrap());
    node.admin()
        .patch(&path, &json!({"config": {"ttl": 2}}))
        .expecting(200);
    assert_eq!(node.fetch("/x").json()["word"], "secret");
    assert!(export(&node).contains("terces"));
}

#[test]
fn what_a_validator_writes_is_stored() {
    let (node, files) = node();
    add_plugin(
        &node,
        "x",
        "p",
        json!({"users": [{"password": "sesame", "again": "sesame"}]}),
    );
    let shown = || node.admin().get("/plugins").json()["data"][0].take();
    // Neither a change of other fields, nor sending it back, nor an applied export converts it again.
    let path = format!("/plugins/{}", shown()["id"].as_str().unwrap());
    node.admin()
        .patch(&path, &json!({"enabled": false}))
        .expecting(200);
    node.admin()
        .patch(&path, &json!({"config": {"pair": "()"}}))
        .expecting(200);
    let again =
        json!({"name": "p", "route": shown()["route"], "config": {"users": shown()["config"]["users"]}});
    node.admin().put(&path, &again).expecting(200);
    let file = files.path().join("config.yaml");
    let by_hand = "_format_version: '3.0'\nplugins: [{name: p, config: {users: [{password: abc}]}}]";
    for (text, expected) in [(export(&node), "#emases"), (by_hand.to_owned(), "#cba")] {
        fs::write(&file, text).unwrap();
        node.run_command(&["config", "apply", "--yes", file.to_str().unwrap()])
            .expecting(0);
        let config = shown()["config"].take();
        assert_eq!(config["users"], json!([{"password": expected, "again": null}]));
        assert_eq!(config["list"], json!([]));
    }
}

#[test]
fn an_empty_list_of_a_configuration_stays_a_list() {
    let (node, _files) = node();
    add_plugin(&node, "x", "p", json!({"word": "any", "from": []}));
    let shown = node.fetch("/x").expecting(200).json();
    assert_eq!((&shown["list"], &shown["from"]), (&json!([]), &json!([])));
}

#[test]
fn all_rules_of_a_schema_count() {
    let (node, _files) = node();
    for (plugin, expected) in [
        (
            json!({"config": {"word": "bad"}}),
            "transformation failed: not this one",
        ),
        (
            json!({"config": {"ttl": -1}}),
            "value should be between 0 and 100000000",
        ),
        (json!({"config": {"ttl": 13}}), "unlucky"),
        (
            json!({"config": {"from": [{"ip": "x"}]}}),
            "invalid ip or cidr range",
        ),
        (json!({"config": {"pair": "(a"}}), "no brackets"),
        (json!({"config": {"link": "/a"}}), "missing host in url"),
        (json!({"instance_name": "other"}), "should start with: p-"),
    ] {
        let plugin = troop_tests::admin::merged(plugin, json!({"name": "p"}));
        let refused = node.admin().post("/plugins", &plugin).expecting(400).text();
        assert!(refused.contains(expected), "{refused}");
    }
    add_plugin(
        &node,
        "x",
        "p",
        json!({"pair": "(a(b))", "link": "http://a.test"}),
    );
}

#[test]
fn a_record_is_found_by_a_primary_key_of_several_fields() {
    let (node, _files) = node();
    add_plugin(&node, "x", "p", json!({}));
    let key = "{ user = 'ada', day = 1 }";
    for count in [1, 2] {
        evaluate(
            &node,
            &format!("assert(kong.db.counts:upsert({key}, {{ count = {count} }}))"),
        );
    }
    assert_eq!(
        evaluate(&node, &format!("kong.db.counts:select({key}).count")),
        json!([2])
    );
    node.admin()
        .post("/counts", &json!({"user": "ada", "day": 1}))
        .expecting(400);
    node.admin()
        .post("/counts", &json!({"user": "ada", "day": 2}))
        .expecting(201);
    let moved = evaluate(
        &node,
        &format!("(select(2, kong.db.counts:update({key}, {{ day = 3 }})))"),
    );
    assert!(
        moved.to_string().contains("the primary key cannot be changed"),
        "{moved}"
    );
    evaluate(&node, &format!("assert(kong.db.counts:delete({key}))"));
    assert_eq!(evaluate(&node, "#kong.db.counts:page()"), json!([1]));
}

#[test]
fn a_record_is_converted_once_on_every_way() {
    let (node, files) = node();
    let login = json!({"name": "ada", "password": "sesame", "realm": "a", "again": "sesame"});
    let made = node.admin().post("/logins", &login).expecting(201).json();
    assert_eq!(
        (&made["password"], &made["again"]),
        (&json!("ada#6"), &Value::Null)
    );
    node.admin()
        .patch("/logins/ada", &json!({"note": "n"}))
        .expecting(200);
    node.admin()
        .patch("/logins/ada", &json!({"realm": "b"}))
        .expecting(400);
    let file = files.path().join("config.yaml");
    let apply = |text: &str| {
        fs::write(&file, text).unwrap();
        node.run_command(&["config", "apply", "--yes", file.to_str().unwrap()])
    };
    let password = || node.admin().get("/logins/ada").expecting(200).json()["password"].take();
    apply(&export(&node).replace("note: n", "note: m"));
    assert_eq!(password(), "ada#6");
    apply("_format_version: '3.0'\nlogins: [{name: ada, password: abc}]");
    assert_eq!(password(), "ada#3");
    let refused = apply("_format_version: '3.0'\nplugins: [{name: p, config: {word: bad}}]");
    assert!(refused.stderr.contains("not this one"), "{}", refused.stderr);
}

#[test]
fn a_plugin_validates_tables_of_its_own() {
    let (node, _files) = node();
    add_plugin(&node, "x", "p", json!({}));
    let module = "require('kong.db.schema')";
    let is_regex = format!("{module}.validators.is_regex('a+'), {module}.validators.is_regex('(')");
    assert_eq!(evaluate(&node, &is_regex), json!([true, false]));
    let fields = "{ { a = { type = 'integer', between = { 1, 2 } } }, { b = { type = 'string', required = true } }, \
                  { c = { type = 'array', elements = require('kong.db.schema.typedefs').host } } }";
    let errors = format!(
        "select(2, {module}.new({{ fields = {fields} }}):validate({{ a = 3, c = {{ 'h:1' }}, d = 1 }}))"
    );
    let expected = json!({
        "a": "value should be between 1 and 2", "b": "required field missing", "c": ["must not have a port"],
        "d": "unknown field",
    });
    assert_eq!(evaluate(&node, &errors), json!([expected]));
}
