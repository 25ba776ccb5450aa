//! Shows a changed reference by the name of the entity that it refers to. People do not know their entities by id.

use serde_json::Value;
use troop_schema::{Entity, Foreign};

/// Returns the name of an entity, given its type and its id. Returns `None` if it has no name or cannot be read.
pub type NameOf<'a> = &'a dyn Fn(&'static str, &str) -> Option<String>;

/// If the field at `path` is a reference or the id in one, returns that reference.
fn reference_at(entity: &Entity, path: &str) -> Option<Foreign> {
    let field = path.strip_suffix(".id").unwrap_or(path);
    entity.foreigns().find(|foreign| foreign.field == field)
}

fn id_in(value: &Value) -> Option<&str> {
    value.get("id").unwrap_or(value).as_str()
}

/// Returns the path and the values of a field as a difference shows them: `service.id` with ids becomes `service` with
/// names. Other fields stay as they are. So does a reference whose entities have no names, or all the same name.
pub fn with_names<const N: usize>(
    entity: &Entity,
    path: &str,
    values: [&Value; N],
    name_of: NameOf<'_>,
) -> (String, [Value; N]) {
    let named = reference_at(entity, path).and_then(|foreign| {
        let names = values.map(|value| name_of(foreign.reference, id_in(value)?));
        let is_distinct = |at: usize| !names[..at].contains(&names[at]);
        let tells_apart = names.iter().any(Option::is_some) && (0..N).all(is_distinct);
        let shown = |at: usize| Value::from(names[at].as_deref().or(id_in(values[at])));
        tells_apart.then(|| (foreign.field.to_owned(), std::array::from_fn(shown)))
    });
    named.unwrap_or_else(|| (path.to_owned(), values.map(Value::clone)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use troop_schema::Registry;

    #[test]
    fn a_reference_is_shown_by_name_if_that_tells_the_entities_apart() {
        let registry = Registry::new(Vec::new()).unwrap();
        let routes = registry.entity("routes").unwrap();
        let name_of =
            |entity: &str, id: &str| id.strip_suffix(['1', '2']).map(|name| format!("{entity} {name}"));
        for (path, before, after, expected) in [
            (
                "service.id",
                json!("a1"),
                json!("b1"),
                json!(["service", ["services a", "services b"]]),
            ),
            (
                "service",
                json!(null),
                json!({"id": "b1"}),
                json!(["service", [null, "services b"]]),
            ),
            (
                "service.id",
                json!("x"),
                json!("b1"),
                json!(["service", ["x", "services b"]]),
            ),
            (
                "service.id",
                json!("x"),
                json!("y"),
                json!(["service.id", ["x", "y"]]),
            ),
            (
                "service.id",
                json!("a1"),
                json!("a2"),
                json!(["service.id", ["a1", "a2"]]),
            ),
            ("name", json!("a1"), json!("b1"), json!(["name", ["a1", "b1"]])),
        ] {
            assert_eq!(
                json!(with_names(routes, path, [&before, &after], &name_of)),
                expected
            );
        }
    }
}
