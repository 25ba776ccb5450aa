//! A variable stays with its secret. After credentials were revoked and others were issued, every variable of the new
//! export either has its old value or is new. So an old secrets file can never bring a revoked credential back.

use crate::{configuration::Configuration, registry, rounds::rounds};
use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};
use troop_declarative::{MinimalExport, Records};
use troop_schema::Registry;
use uuid::Uuid;

#[test]
fn a_variable_never_gets_the_value_of_another_secret() {
    let (registry, mut kept) = (&registry(), 0);
    for mut round in rounds(4) {
        let random = &mut round.random;
        let records = Configuration::generate(registry, random).records;
        let before = MinimalExport::new(registry, &records, &[]);
        for _ in 0..3 {
            let after = MinimalExport::new(registry, &changed(registry, &records, random), &[]);
            for (name, value) in after.secrets() {
                let old = before.secrets().get(name);
                assert!(
                    old.is_none_or(|old| old == value),
                    "{}: {name} was {old:?}, and is {value:?}",
                    round.replay
                );
                kept += usize::from(old.is_some());
            }
            // The secrets file that a pipeline has is enough after a revocation.
            let mut fewer = Records::new();
            for (entity, _, record) in records.iter() {
                if !entity.ends_with("_credentials") || random.random_bool(0.5) {
                    fewer
                        .insert(registry.entity(entity).expect("an entity"), record)
                        .expect("an id");
                }
            }
            for (name, value) in MinimalExport::new(registry, &fewer, &[]).secrets() {
                assert_eq!(
                    before.secrets().get(name),
                    Some(value),
                    "{}: {name}",
                    round.replay
                );
            }
        }
    }
    assert!(kept >= 200, "only {kept} variables were in both exports");
}

/// Deletes entities that nothing refers to, replaces API keys, and removes or reorders the elements of lists.
fn changed(registry: &Registry, records: &Records, random: &mut StdRng) -> Records {
    let (text, mut changed) = (records.to_json().to_string(), Records::new());
    for (entity, id, mut record) in records.iter() {
        let is_referred_to = text.contains(&json!({"id": id}).to_string());
        if !is_referred_to && random.random_bool(0.3) {
            continue;
        }
        if entity == "keyauth_credentials" && random.random_bool(0.3) {
            let new = json!(Uuid::from_bytes(random.random()));
            record.extend([("id".to_owned(), new.clone()), ("key".to_owned(), new)]);
        }
        record.values_mut().for_each(|value| change_lists(value, random));
        changed
            .insert(registry.entity(entity).expect("an entity"), record)
            .expect("an id");
    }
    changed
}

/// The generator gives the records in a list different public texts, so only records may change their order: a list of
/// bare secrets is one variable, and another order is another value of it.
fn change_lists(value: &mut Value, random: &mut StdRng) {
    match value {
        Value::Array(list) if list.len() > 1 && random.random_bool(0.5) => _ = list.remove(0),
        Value::Array(list) if list.iter().all(Value::is_object) => list.reverse(),
        Value::Object(members) => members.values_mut().for_each(|inner| change_lists(inner, random)),
        _ => {}
    }
}
