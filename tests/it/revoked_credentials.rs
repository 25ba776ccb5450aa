//! Property: once a credential is revoked, nothing that was obtained with it admits anybody or changes anything, and a change
//! that revokes nothing ends nothing. The oracle is the client's own experience before and after the change.
//!
//! A successor that a rotation has issued is a credential of its own, and an OAuth token that expires or is refreshed keeps its
//! streams. Both have examples here.

mod client;
mod examples;

use crate::blocks::run;
use client::{Client, KINDS, Kind, site};
use rand::{SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, path::Path};
use troop_tests::{
    cluster::with_cluster_and,
    deadline::{DEADLINE, try_within},
    node::Node,
    origin::Origin,
    seeds::seeds,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    DeleteCredential,
    DeleteConsumer,
    ReplaceSecret,
    Expire,
    Block,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Means {
    Endpoint,
    Command,
    File,
    Rollback,
}

const WAYS: [(Way, &[Means]); 5] = [
    (
        Way::ReplaceSecret,
        &[Means::Endpoint, Means::File, Means::Rollback],
    ),
    (
        Way::DeleteCredential,
        &[Means::Endpoint, Means::File, Means::Rollback],
    ),
    (
        Way::DeleteConsumer,
        &[Means::Endpoint, Means::Command, Means::File, Means::Rollback],
    ),
    (Way::Expire, &[Means::Endpoint]),
    (Way::Block, &[Means::Command]),
];

#[test]
fn every_kind_of_credential_in_a_descriptor_is_generated() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/plugins/auth/src");
    let texts = fs::read_dir(folder).unwrap().flatten();
    let texts = texts.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    let declared = texts.filter_map(|text| {
        Some(
            text.split(".credentials(\"")
                .nth(1)?
                .split('"')
                .next()?
                .to_owned(),
        )
    });
    assert_eq!(
        BTreeSet::from_iter(declared),
        KINDS.iter().map(|kind| kind.entity.to_owned()).collect()
    );
}

#[test]
fn nothing_that_was_obtained_with_a_revoked_credential_still_works() {
    with_cluster_and(2, &[("trusted_ips", "127.0.0.1/32")], |cluster| {
        let origin = Origin::start("origin");
        let mut wrong = Vec::new();
        for seed in seeds((KINDS.len() * WAYS.len()) as u64) {
            let random = &mut StdRng::seed_from_u64(seed);
            let kind = &KINDS[seed as usize % KINDS.len()];
            let (way, means) = WAYS[seed as usize / KINDS.len() % WAYS.len()];
            // Only keys can expire.
            let way = if way == Way::Expire && kind.plugin != "key-auth" {
                Way::ReplaceSecret
            } else {
                way
            };
            let means = *means.choose(random).unwrap();
            let case = Case {
                operator: cluster.node(*[1, 2].choose(random).unwrap()),
                gateway: cluster.node(2),
                origin: &origin,
                kind,
                seed,
            };
            let left = case.left_after(way, means);
            if !left.is_empty() {
                wrong.push(format!(
                    "seed {seed}, {} after {way:?} by {means:?}: {left:?}",
                    kind.plugin
                ));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

struct Case<'a> {
    operator: &'a Node,
    gateway: &'a Node,
    origin: &'a Origin,
    kind: &'static Kind,
    seed: u64,
}

impl Case<'_> {
    fn name(&self, user: &str) -> String {
        format!("{user}-{}", self.seed)
    }

    /// The consumer has a key of its own besides the credential, which a rotation could take away.
    fn consumer(&self, user: &str, secret: Option<&str>) -> Value {
        let name = self.name(user);
        let mut consumer = json!({"username": name, "keyauth_credentials": [{"key": format!("own-{name}")}]});
        if let Some(secret) = secret {
            let mut credential = self.kind.record(&name, secret);
            credential["id"] = json!(self.id(user));
            let mut all = consumer[self.kind.entity].as_array().cloned().unwrap_or_default();
            all.push(credential);
            consumer[self.kind.entity] = all.into();
        }
        consumer
    }

    fn id(&self, user: &str) -> String {
        format!("{:08x}-0000-4000-8000-{:012x}", user.len(), self.seed)
    }

    /// Applies a file in which the bystander always has its credential, and returns the revision.
    fn apply(&self, victim: Option<Value>) -> u64 {
        let mut file = site(self.origin, self.kind);
        let consumers = file["consumers"].as_array_mut().expect("a list");
        consumers.extend(
            victim
                .into_iter()
                .chain([self.consumer("bystander", Some("first"))]),
        );
        self.operator
            .admin()
            .post("/config?wait=all", &file)
            .expecting(201)
            .revision()
    }

    /// Returns what still works for the victim, and what no longer works for the bystander.
    fn left_after(&self, way: Way, means: Means) -> Vec<String> {
        let revoked = match way {
            Way::ReplaceSecret => Some(self.consumer("victim", Some("second"))),
            Way::DeleteConsumer => None,
            _ => Some(self.consumer("victim", None)),
        };
        let earlier = self.apply(revoked.clone());
        self.apply(Some(self.consumer("victim", Some("first"))));
        let client = |user| Client::obtain_all(self.gateway, self.kind, &self.name(user), "first");
        let (mut victim, mut bystander) = (client("victim"), client("bystander"));
        let admin = self.operator.admin();
        let path = |user: &str| {
            format!(
                "/consumers/{}/{}/{}",
                self.name(user),
                self.kind.path,
                self.id(user)
            )
        };
        admin
            .patch(&path("bystander"), &json!({"tags": ["changed"]}))
            .expecting(200);
        let name = self.name("victim");
        match (means, way) {
            (Means::File, _) => _ = self.apply(revoked),
            (Means::Rollback, _) => _ = run(self.operator, &format!("config rollback --to {earlier} --yes")),
            (Means::Command, Way::Block) => _ = run(self.operator, &format!("block add --consumer {name}")),
            (Means::Command, _) => _ = run(self.operator, &format!("consumer remove {name} --yes")),
            (_, Way::DeleteConsumer) => _ = admin.delete(&format!("/consumers/{name}")).expecting(204),
            (_, Way::DeleteCredential) => _ = admin.delete(&path("victim")).expecting(204),
            (_, Way::Expire) => _ = admin.patch(&path("victim"), &json!({"ttl": 1})).expecting(200),
            (_, _) => {
                _ = admin
                    .patch(&path("victim"), &self.kind.record(&name, "second"))
                    .expecting(200)
            }
        }
        // Wait until the gateway refuses the credential itself, which shows that it has applied the revocation.
        let is_known = try_within(DEADLINE, || (!victim.is_admitted()).then_some(()).ok_or(()));
        assert!(
            is_known.is_ok(),
            "seed {}: the credential itself still works",
            self.seed
        );
        let mut left = victim.working_after_revocation();
        left.extend(
            bystander
                .broken()
                .into_iter()
                .map(|what| format!("the bystander has lost its {what}")),
        );
        left
    }
}
