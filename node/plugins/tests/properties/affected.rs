//! The model knows what a change touches: whenever the answer to a request changes, the model has named the route of
//! that request, and the plugins that it lists for a request are those that run.

use crate::{
    changes::{Changes, plugins, requests},
    node::{Cluster, Node},
    rounds::rounds,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use troop_model::{Model, Scope, Snapshot};
use troop_router::ExplainRequest;
use troop_schema::Flavor;
use troop_store::read;
use uuid::Uuid;

/// What became of a request, as the proxy has recorded it.
struct Seen {
    request: Scope,
    answer: Value,
    /// The instances that ran, if none of them ended the request early.
    ran: Option<BTreeSet<Uuid>>,
}

async fn send_all(node: &Node) -> Vec<Seen> {
    let mut all = Vec::new();
    for (host, path, headers) in requests() {
        let request = ExplainRequest {
            method: "GET".to_owned(),
            url: format!("http://{host}{path}"),
            headers: headers
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
        };
        let tried = node
            .gateway
            .status()
            .try_request(&request, String::new())
            .await
            .expect("a request");
        let response = tried.response.as_ref().expect("a response");
        let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
        let mark = response.headers.iter().find(|(name, _)| name == "x-mark");
        let [route, service, consumer] =
            [&tried.route, &tried.service, &tried.consumer].map(|own| Some(own.as_ref()?.id));
        all.push(Seen {
            request: Scope {
                consumer,
                ..Scope::of(route, service)
            },
            answer: json!([response.status, mark, body["origin"], body["target"]]),
            ran: (response.status == 200).then(|| tried.steps.iter().filter_map(|step| step.id).collect()),
        });
    }
    all
}

fn listed(cluster: &Cluster, node: &Node, model: &Model, request: Scope) -> BTreeSet<Uuid> {
    let groups = request
        .consumer
        .map(|id| read(&*cluster.store, |view| node.catalog().groups_of(view, id, 0)));
    let groups = groups.transpose().expect("a store").into_iter().flatten();
    let groups: Vec<Uuid> = groups.map(|group| group.id).collect();
    let route = request.route.and_then(|id| model.route(id)).expect("a route");
    model
        .plugins_of(request, &groups, route.traffic())
        .values()
        .map(|plugin| plugin.id)
        .collect()
}

#[tokio::test]
async fn the_model_names_the_route_of_every_answer_that_changes_and_the_plugins_that_run() {
    // The changes of answers that the model explains without naming all routes, by the entity that was changed.
    let (mut explained, mut chains) = (BTreeMap::<&str, usize>::new(), 0);
    for round in rounds(20) {
        let cluster = Cluster::new().await;
        let node = cluster.start(plugins(), Flavor::default()).await;
        let mut changes = Changes {
            cluster: &cluster,
            random: round.random,
            log: Vec::new(),
        };
        changes.fill(&node.catalog());
        node.catch_up().await;
        let snapshot = || node.gateway.status().snapshot().expect("a model");
        let (first, mut old) = (snapshot(), send_all(&node).await);
        for _ in 0..30 {
            let before = snapshot().model;
            let subject = changes.accepted(&node.catalog());
            node.catch_up().await;
            let (after, new) = (snapshot().model, send_all(&node).await);
            let affected = [&before, &after].map(|model| model.routes_affected_by([subject]));
            let is_named = |route: Uuid| affected.iter().any(|own| own.routes.contains(&route));
            let history = format!("{} after\n{}", round.replay, changes.log.join("\n"));
            for (old, new) in old.iter().zip(&new) {
                if old.answer != new.answer && !affected.iter().any(|own| own.is_all) {
                    let mut routes = old.request.route.into_iter().chain(new.request.route);
                    assert!(
                        routes.any(is_named),
                        "{} became {}; {history}",
                        old.answer,
                        new.answer
                    );
                    *explained.entry(subject.0).or_default() += 1;
                }
                if let Some(ran) = &new.ran {
                    assert_eq!(
                        *ran,
                        listed(&cluster, &node, &after, new.request),
                        "{:?}; {history}",
                        new.request
                    );
                    chains += usize::from(!ran.is_empty());
                }
            }
            old = new;
        }
        // A reader that reads all entities, or follows the history, gets the same model.
        for known in [None, Some(first)] {
            let own = read(&*cluster.store, |view| {
                Snapshot::of(view, 0, known, node.catalog().registry().descriptors())
            });
            assert_eq!(
                described(&own.expect("a store").model),
                described(&snapshot().model),
                "{}",
                round.replay
            );
        }
        node.stop().await;
    }
    let is_enough = |entity| explained.get(entity).is_some_and(|count| *count >= 10);
    let entities = ["routes", "services", "plugins", "upstreams", "targets"];
    assert!(
        entities.into_iter().all(is_enough) && chains >= 200,
        "{explained:?}, {chains} chains"
    );
}

fn described(model: &Model) -> Vec<String> {
    let subjects = troop_model::ENTITIES
        .into_iter()
        .flat_map(|entity| model.ids(entity).map(move |id| (entity, id)));
    let line = |subject| {
        format!(
            "{subject:?} {:?} {:?}",
            model.modified(subject),
            model.routes_affected_by([subject])
        )
    };
    subjects.map(line).collect()
}
