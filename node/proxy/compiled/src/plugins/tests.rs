//! Tests of which plugin instances are in the chain of a request.

use super::*;

struct Named;

impl Handler for Named {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }
}

/// Creates a test instance. A higher priority runs earlier.
fn instance(id: u128, priority: i32, scope: Scope) -> PluginInstance {
    PluginInstance {
        id: Uuid::from_u128(id),
        scope,
        group: None,
        protocols: Protocols::of(None),
        configured: Arc::new(ConfiguredPlugin::plain(
            Position::new(priority, "a"),
            Arc::new(Named),
        )),
    }
}

fn scope(route: Option<u128>, consumer: Option<u128>) -> Scope {
    Scope {
        route: route.map(Uuid::from_u128),
        service: None,
        consumer: consumer.map(Uuid::from_u128),
    }
}

/// Returns the ids of the instances that run for `scope`. They are identified by the address of their handlers.
fn ids(instances: &PluginInstances, scope: Scope) -> Vec<u128> {
    let chosen = instances.by_position.iter().filter_map(|(_, scopes)| {
        scope
            .preferred()
            .find_map(|s| scopes.get(with_group(s, None)))
            .map(|i| i.id.as_u128())
    });
    let chosen: Vec<_> = chosen.collect();
    assert_eq!(instances.chain(scope, &[]).len(), chosen.len());
    chosen
}

#[test]
fn the_most_specific_instance_of_each_plugin_runs() {
    let mut instances = PluginInstances::default();
    instances.put(instance(1, 5, Scope::GLOBAL));
    instances.put(instance(2, 5, scope(Some(9), None)));
    instances.put(instance(3, 5, scope(None, Some(7))));
    instances.put(instance(4, 8, Scope::GLOBAL));
    assert_eq!(ids(&instances, Scope::GLOBAL), [4, 1]);
    assert_eq!(ids(&instances, scope(Some(9), None)), [4, 2]);
    assert_eq!(ids(&instances, scope(Some(9), Some(7))), [4, 3]);
    assert_eq!(ids(&instances, scope(Some(8), Some(6))), [4, 1]);
}

#[test]
fn a_moved_or_removed_instance_leaves_its_scope() {
    let mut instances = PluginInstances::default();
    instances.put(instance(1, 5, scope(Some(9), None)));
    instances.put(instance(1, 5, scope(Some(8), None)));
    assert!(ids(&instances, scope(Some(9), None)).is_empty());
    assert_eq!(ids(&instances, scope(Some(8), None)), [1]);
    instances.put(instance(2, 5, scope(Some(8), None)));
    instances.remove(Uuid::from_u128(1));
    assert_eq!(ids(&instances, scope(Some(8), None)), [2]);
    instances.remove(Uuid::from_u128(2));
    assert!(instances.is_empty() && instances.by_position.is_empty());
}

#[test]
fn has_for_consumer_follows_the_instances() {
    let bob = Uuid::from_u128(7);
    let mut instances = PluginInstances::default();
    let mut check = |change: &dyn Fn(&mut PluginInstances), expected| {
        change(&mut instances);
        assert_eq!(instances.has_for_consumer(&bob), expected);
    };
    check(&|all| all.put(instance(1, 5, Scope::GLOBAL)), false);
    check(&|all| all.put(instance(2, 5, scope(Some(9), Some(7)))), true);
    check(&|all| all.put(instance(3, 6, scope(None, Some(7)))), true);
    check(&|all| all.put(instance(2, 5, scope(Some(9), None))), true);
    check(&|all| all.remove(Uuid::from_u128(3)), false);
    check(&|all| all.remove(Uuid::from_u128(3)), false);
}
