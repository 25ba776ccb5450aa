//! Fills in the facts that the schema of somebody else's plugin does not declare. Kong's schemas cannot say that a field
//! holds a credential, and few of them mark their secrets, so only the name of the field is left to go by. This is the one
//! place that does so, and a test checks that no field of troop's own depends on it.

use crate::{
    access::{Access, Entries},
    field::{Field, Kind, Shape},
    masking_rule::Masking,
    rule::Rule,
    secret_texts::{names_a_secret, names_a_url, names_headers},
};

/// The names that plugins usually give to their lists of admitted clients, issuers and CAs.
const ALLOW_LISTS: [&str; 4] = ["allow", "allowed_iss", "issuers_allowed", "ca_certificates"];

/// Masks the fields that declare no masking and are named like a secret, a URL or a list of headers. Returns their paths.
pub(crate) fn guess_masking(shape: &mut Shape) -> Vec<String> {
    let mut guessed = Vec::new();
    each_field(shape, "", &mut |path, name, field| {
        let masking = match &field.kind {
            _ if !is_undeclared_text(field) => return,
            _ if names_a_secret(name) => Masking::Whole,
            Kind::Map(..) if names_headers(name) => Masking::Whole,
            Kind::Array(_) | Kind::Set(_) if names_headers(name) => Masking::AfterName,
            _ if names_a_url(name) && !field.unique => Masking::Url,
            _ => return,
        };
        field.masking = masking;
        guessed.push(format!("{path}{name}"));
    });
    guessed
}

/// Takes the secrets of a plugin whose effect is unknown for credentials, because bringing a leaked credential back is
/// worse than an undo that is left out. The values of headers, URLs and the settings of Redis are not taken for such.
pub(crate) fn guess_access(config: &mut Shape) {
    each_field(config, "", &mut |path, name, field| {
        let is_secret = any_text(field, &|text| text.secret || text.referenceable) || names_a_secret(name);
        let is_sent_on =
            name.ends_with("value") || name.ends_with("values") || names_headers(name) || names_a_url(name);
        let is_of_redis = path.contains("redis") || name.contains("redis");
        field.access = field.access.or(match name {
            "deny" => Some(Access::DenyList(Entries::Names)),
            _ if ALLOW_LISTS.contains(&name) => Some(Access::AllowList(Entries::Names)),
            _ if is_secret && any_text(field, &|_| true) && !is_sent_on && !is_of_redis => {
                Some(Access::Credential(|_| true))
            }
            _ => None,
        });
    });
}

/// Returns whether the field holds free text, and neither it nor its elements say how that is masked.
fn is_undeclared_text(field: &Field) -> bool {
    let declares = |one: &Field| {
        let is_choice = one.rules.iter().any(|rule| matches!(rule, Rule::OneOf(_)));
        one.masking != Masking::Derived || one.secret || one.referenceable || is_choice
    };
    any_text(field, &|_| true) && !any_text(field, &declares)
}

/// Returns whether the field is a text, or a list or map of texts, and `holds` for the field or for its elements.
fn any_text(field: &Field, holds: &dyn Fn(&Field) -> bool) -> bool {
    match &field.kind {
        Kind::String => holds(field),
        Kind::Array(inner) | Kind::Set(inner) | Kind::Map(_, inner) => {
            any_text(inner, holds) || (holds(field) && any_text(inner, &|_| true))
        }
        _ => false,
    }
}

/// Visits every named field at any depth, with the path of its record. A deprecated name is left out, because it has the
/// facts of the field that replaces it.
fn each_field(shape: &mut Shape, path: &str, visit: &mut dyn FnMut(&str, &str, &mut Field)) {
    let shorthands = shape.shorthands.iter_mut().filter(|one| one.new_path().is_none());
    let fields = shape.fields.iter_mut().map(|(name, field)| (*name, field));
    for (name, field) in fields.chain(shorthands.map(|one| (one.name, &mut one.field))) {
        visit(path, name, field);
        each_nested(field, &format!("{path}{name}."), visit);
    }
}

fn each_nested(field: &mut Field, path: &str, visit: &mut dyn FnMut(&str, &str, &mut Field)) {
    match &mut field.kind {
        Kind::Record(shape) => each_field(shape, path, visit),
        Kind::Array(inner) | Kind::Set(inner) | Kind::Map(_, inner) => each_nested(inner, path, visit),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PluginSchema, Record, Registry, entities};
    use serde_json::json;
    use std::collections::{BTreeMap, BTreeSet};
    use troop_expression::Flavor;

    #[test]
    fn no_built_in_entity_leaves_its_masking_to_the_names_of_its_fields() {
        let mut guessed = Vec::new();
        for table in entities::all(&BTreeMap::new(), Flavor::Expressions) {
            let subschemas = table.subschemas_by_name().map(|subschema| subschema.shape);
            for shape in [table.shape()].into_iter().chain(subschemas) {
                let paths = guess_masking(&mut shape.clone()).into_iter();
                guessed.extend(paths.map(|path| format!("{path} of {}", table.name())));
            }
        }
        assert!(guessed.is_empty(), "declare how these are masked: {guessed:#?}");
    }

    #[test]
    fn only_the_secrets_of_an_unknown_plugin_that_may_admit_clients_are_credentials() {
        let text = Field::string;
        let fields = vec![
            ("api_keys", Field::array(text())),
            ("signing", text().secret()),
            ("greeting", text()),
            ("header_value", text()),
            ("headers", Field::map(text(), text().referenceable())),
            ("url", text().referenceable()),
            ("redis", Field::record(vec![("password", text().secret())])),
        ];
        let registry = Registry::new(vec![PluginSchema::new("own", fields)]).unwrap();
        let config = json!({
            "api_keys": ["a", "b"], "signing": "c", "greeting": "d", "header_value": "e", "headers": {"f": "g"},
            "url": "http://h/?i=j", "redis": {"password": "k"},
        });
        let instance = Record::from_iter([("name".to_owned(), json!("own")), ("config".to_owned(), config)]);
        assert_eq!(
            registry.access_values(&instance).credentials,
            BTreeSet::from(["a", "b", "c"].map(String::from))
        );
    }
}
