//! Changes whose harm shows only in state, and what the results say of them.

use super::{
    application::Application,
    effect::Effect,
    scene::{Decision, Disturbance, Scene},
};
use crate::harmless_verdicts::{changes::Change, configuration::Configuration, schemas::items};
use serde_json::{Value, json};

#[test]
fn a_rollout_does_not_commit_the_loss_of_a_cookie() {
    let removal = plugin(
        "response-transformer",
        json!({"remove": {"headers": ["Set-Cookie"]}}),
    );
    let (decision, guard) = roll_out_harmful(&removal);
    assert!(decision >= Decision::Asked, "{guard}");
    assert_sentence_has_figures_of_first_row(&guard);
}

#[test]
fn a_rollout_aborts_a_timeout_that_repeats_writes() {
    let change = Change::new("PATCH", "/services/site", json!({"read_timeout": 40}), "services");
    // A short first stage may get too few writes for a proof, and the roll-out then only asks. A proof ends the stage at once.
    let (decision, guard, _) = with_scene(|scene| {
        assert_ne!(scene.effect_of(&change, 10), Effect::None, "{change}");
        scene
            .roll_out_with("rollout=30s", &change, Disturbance::None)
            .expect("a roll-out")
    });
    assert_eq!(decision, Decision::Aborted, "{guard}");
    assert_sentence_has_figures_of_first_row(&guard);
}

#[test]
fn a_rollout_says_that_a_cors_header_is_repeated() {
    let config = json!({"append": {"headers": ["Access-Control-Allow-Origin:https://app.test"]}});
    let (decision, guard) = roll_out_harmful(&plugin("response-transformer", config));
    assert_eq!(decision, Decision::Asked, "{guard}");
    assert!(
        guard["reason"].to_string().contains("sent more than once"),
        "{guard}"
    );
}

#[test]
fn a_rollout_asks_about_a_limit_that_only_the_whole_traffic_reaches() {
    let (decision, guard) = roll_out_harmful(&plugin("rate-limiting", json!({"second": 22})));
    assert_eq!(decision, Decision::AskedByPreview, "{guard}");
}

#[test]
fn a_rollout_asks_about_links_that_lead_to_missing_pages() {
    let links = plugin(
        "response-transformer",
        json!({"replace": {"json": ["item:/nowhere"]}}),
    );
    let (decision, guard) = roll_out_harmful(&links);
    assert!(decision >= Decision::Asked, "{guard}");
    assert!(guard["reason"].to_string().contains("got 404"), "{guard}");
}

#[test]
fn a_guard_does_not_pass_the_loss_of_a_cookie_and_shows_its_table() {
    let removal = plugin(
        "response-transformer",
        json!({"remove": {"headers": ["Set-Cookie"]}}),
    );
    let guard = with_scene(|scene| scene.guard(&removal)).expect("a guard");
    // A few seconds of traffic may be too few to rule out a scanner, and the guard is then inconclusive.
    assert_ne!(guard["state"], "passed", "{guard}");
    // An order is slow to begin, and a stream is slow to end. Each client keeps its own pace, so the share of streams varies.
    let share = |measure| {
        let row = items(&guard["measures"]).find(|row| row["measure"] == measure);
        row.and_then(|row| row["share_without"].as_f64()).expect(measure)
    };
    let streams = share("paused for over 100 ms");
    let slow_to_end = share("took over 100 ms in all") - share("took over 100 ms to the first byte");
    assert!(streams > 0.0 && slow_to_end > 0.7 * streams, "{guard}");
    assert_sentence_has_figures_of_first_row(&guard);
}

fn plugin(name: &str, config: Value) -> Change {
    let mut body = json!({"name": name});
    body["config"] = config;
    Change::new("POST", "/routes/public/plugins", body, name)
}

fn roll_out_harmful(change: &Change) -> (Decision, Value) {
    with_scene(|scene| {
        assert_ne!(scene.effect_of(change, 10), Effect::None, "{change}");
        let (decision, guard, _) = scene.roll_out(change, Disturbance::None).expect("a roll-out");
        (decision, guard)
    })
}

fn with_scene<T>(work: impl FnOnce(&Scene<'_>) -> T) -> T {
    let (application, servers) = Application::start();
    let mut configuration = Configuration::default();
    let port = servers.site.address().port();
    let service = configuration.add(
        "services",
        json!({"name": "site", "host": "127.0.0.1", "port": port}),
    );
    let route = json!({"name": "public", "paths": ["/public"], "service": service});
    configuration.add("routes", route);
    configuration.add("plugins", json!({"name": "cors", "config": {}}));
    let (scene, ..) = Scene::start(&configuration, &servers, &application);
    work(&scene)
}

fn assert_sentence_has_figures_of_first_row(guard: &Value) {
    let row = items(&guard["measures"]).next().expect("a measure");
    let figures = format!("{} of {} ", row["count"], row["total"]);
    assert_eq!(row["result"], "worse", "{guard}");
    assert!(guard["reason"].to_string().contains(&figures), "{guard}");
}
