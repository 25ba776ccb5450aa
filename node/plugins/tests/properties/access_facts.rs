//! Every field of a bundled plugin that authenticates or authorizes declares how it decides about access.

use troop_schema::{Access, Descriptors, Effect};

#[test]
fn every_field_of_a_plugin_that_controls_access_declares_its_effect() {
    let descriptors = Descriptors::of(troop_plugins::bundled().iter().map(|plugin| plugin.schema()));
    let generated = include_str!("../../../../tests/it/opened_access/plugins.rs");
    let (mut faults, mut plugins) = (Vec::new(), 0);
    for (name, descriptor) in descriptors.iter().filter(|(_, one)| one.effect.controls_access()) {
        plugins += 1;
        if !generated.contains(&format!("\"{name}\"")) {
            faults.push(format!("{name} is missing from the property of opened access"));
        }
        for rule in descriptors.access_rules(name) {
            let is_login = descriptor.effect == Effect::Authenticates && rule.field == "anonymous";
            match rule.access {
                None => faults.push(format!("{name} does not declare {}", rule.field)),
                Some(access) if is_login && !matches!(access, Access::Anonymous) => {
                    faults.push(format!("{name} does not declare its anonymous consumer"));
                }
                Some(Access::Strictness(order) | Access::Verification(order))
                    if !order.contains(&rule.default.to_string().trim_matches('"')) =>
                {
                    faults.push(format!("{name} does not rank the default of {}", rule.field));
                }
                Some(_) => {}
            }
        }
    }
    assert!(
        faults.is_empty() && plugins > 20,
        "{plugins} plugins: {faults:#?}"
    );
}
