//! After each command, what it printed and what the console shows agree with what the gateway then does.

mod examples;

use crate::{blocks::run, console::Console};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::json;
use std::collections::BTreeSet;
use troop_tests::{origin::Origin, seeds::seeds};

/// Each instance adds a header that names its place, so the response shows which instance ran.
const PLUGIN: &str = "response-transformer";
const ROUTES: [(&str, &str); 3] = [("alpha", "north"), ("beta", "north"), ("gamma", "south")];
const PLACES: [(&str, &str); 6] = [
    ("--global", "all requests"),
    ("--service north", "the service north"),
    ("--service south", "the service south"),
    ("--route alpha", "the route alpha"),
    ("--route beta", "the route beta"),
    ("--route gamma", "the route gamma"),
];
const STEPS: usize = 60;

#[test]
fn commands_and_pages_say_which_instance_runs() {
    let (origin, mut surprises) = (Origin::start("origin"), BTreeSet::new());
    for seed in seeds(1) {
        let (console, random) = (Console::start(&[]), &mut StdRng::seed_from_u64(seed));
        let node = &console.node;
        for (route, service) in ROUTES {
            let url = json!({"url": format!("http://{}", origin.address())});
            node.admin()
                .put(&format!("/services/{service}"), &url)
                .expecting(200);
            run(
                node,
                &format!("route add {route} --path /{route} --service {service}"),
            );
        }
        let (mut existing, mut story) = (BTreeSet::new(), format!("seed {seed}\n"));
        for _ in 0..STEPS {
            let (flag, place) = *PLACES.choose(random).unwrap();
            let mut verbs = vec!["enable"];
            verbs.extend(
                ["disable", "remove"]
                    .into_iter()
                    .filter(|_| existing.contains(flag)),
            );
            verbs.extend(
                ["exempt", "exempt --cancel"]
                    .into_iter()
                    .filter(|_| flag.starts_with("--route")),
            );
            let (verb, mut line) = (*verbs.choose(random).unwrap(), format!("{PLUGIN} {flag} --yes"));
            match verb {
                "enable" => {
                    existing.insert(flag);
                    line += &format!(" add.headers=x-place:{}", place.replace(' ', "_"));
                }
                "remove" => _ = existing.remove(flag),
                _ => {}
            }
            let printed = run(node, &format!("plugin {verb} {line}"));
            story += &format!("$ plugin {verb} {line}\n{printed}");
            for (route, service) in ROUTES {
                let response = node.fetch(&format!("/{route}")).expecting(200);
                let running = response.header("x-place").map(|place| place.replace('_', " "));
                if flag == "--global" || flag.ends_with(route) || flag.ends_with(service) {
                    surprises.extend(check_text(
                        &printed,
                        (verb, place),
                        route,
                        running.as_deref(),
                        &story,
                    ));
                }
                check_pages(&console, (route, service), running.as_deref(), &story);
            }
        }
    }
    assert!(
        surprises.is_superset(&["still runs", "instead", "exemption"].into()),
        "{surprises:?}"
    );
}

/// Returns the kind of sentence, if the command had to say that the route differs from what its verb suggests.
fn check_text(
    printed: &str,
    (verb, place): (&str, &str),
    route: &str,
    running: Option<&str>,
    story: &str,
) -> Option<&'static str> {
    let is_about_route = |line: &&str| {
        let subject = line
            .split_once(", because")
            .or(line.split_once(", the configuration"));
        subject.is_some_and(|(subject, _)| subject.contains(route)) && !line.starts_with("troop:")
    };
    let Some(sentence) = printed.lines().find(is_about_route) else {
        assert_eq!(running, (verb == "enable").then_some(place), "{route}\n{story}");
        return None;
    };
    assert_eq!(
        sentence.contains("does not run"),
        running.is_none(),
        "{route}\n{story}"
    );
    if let Some(running) = running {
        let names = [
            format!("enabled for {running}."),
            format!("configuration for {running} "),
        ];
        assert!(
            names.iter().any(|name| sentence.contains(name)),
            "{route}\n{story}"
        );
    }
    ["still runs", "instead", "exemption"]
        .into_iter()
        .find(|kind| sentence.contains(kind))
}

fn check_pages(console: &Console, (route, service): (&str, &str), running: Option<&str>, story: &str) {
    let plugins = |path: String| {
        let page = console.get(&path).expecting(200).text();
        let (_, stage) = page
            .split_once("Plugins, in order")
            .expect("the plugins of the page");
        stage
            .split("class=\"stage\"")
            .next()
            .expect("a first part")
            .to_owned()
    };
    let of_route = plugins(format!("/entities/routes/{route}"));
    let shown = of_route
        .split("<li ")
        .find(|item| item.starts_with("class=\"runs"));
    assert_eq!(shown.is_some(), running.is_some(), "{of_route}\n{story}");
    if let Some((shown, running)) = shown.zip(running) {
        let place = running.strip_prefix("the ").unwrap_or("global");
        assert!(shown.contains(&format!(">{place}<")), "{shown}\n{story}");
    }
    let of_service = plugins(format!("/entities/services/{service}"));
    let own = of_service
        .split("<li>")
        .skip(1)
        .find(|item| item.contains(&format!(">{route}<")));
    let is_shown = own.map_or(of_service.contains("class=\"runs"), |item| {
        !item.contains(">off<")
    });
    assert_eq!(is_shown, running.is_some(), "{of_service}\n{story}");
}
