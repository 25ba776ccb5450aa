//! The settings of a plugin that most people fill in. Forms show them first, and the others after a click. A plugin that
//! names none begins with what it requires, and with its first settings.

use crate::schema::{Descriptor, Field, Shape};

/// A configuration with no more settings than this is shown whole.
const SHORT: usize = 8;
const FIRST_OF_UNLISTED: usize = 4;

/// Marks them in the field `config`, and puts them first.
pub(crate) fn mark(plugin: Option<&Descriptor>, fields: &mut [Field]) {
    let config = fields.iter_mut().find(|field| field.name == "config");
    let Some(Shape::Record(members)) = config.map(|config| &mut config.shape) else {
        return;
    };
    let listed = plugin.filter(|plugin| !plugin.essential.is_empty());
    let place = |member: &Field| listed?.essential.iter().position(|name| *name == member.name);
    let is_short = members.len() <= SHORT && listed.is_none();
    for (at, member) in members.iter_mut().enumerate() {
        let is_first = listed.is_none() && at < FIRST_OF_UNLISTED;
        let is_record = matches!(member.shape, Shape::Record(_));
        member.is_essential = place(member).is_some() || is_needed(member) || is_short || is_first;
        // Records stay closed unless something in them is needed.
        member.is_open = is_record && (place(member).is_some() || is_needed(member));
    }
    members.sort_by_key(|member| place(member).unwrap_or(usize::MAX));
}

/// Whether the plugin is refused without it.
fn is_needed(field: &Field) -> bool {
    let is_required = field.is_required && field.default.is_null() && !field.is_generated;
    match &field.shape {
        Shape::Record(members) => is_required && members.iter().any(is_needed),
        _ => is_required,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::field;

    fn essential(listed: &str, members: Vec<Field>) -> Vec<String> {
        let mut fields = [field("config", Shape::Record(members))];
        let plugin = Descriptor {
            essential: listed.split_whitespace().map(str::to_owned).collect(),
            ..Descriptor::default()
        };
        mark(Some(&plugin), &mut fields);
        let Shape::Record(members) = &fields[0].shape else {
            unreachable!()
        };
        let marked = members.iter().filter(|member| member.is_essential);
        marked.map(|member| member.name.clone()).collect()
    }

    #[test]
    fn listed_and_required_settings_are_essential() {
        let mut members: Vec<Field> = (0..9).map(|at| field(&format!("f{at}"), Shape::Text)).collect();
        members[7].is_required = true;
        members.extend(["client_id", "issuer"].map(|name| field(name, Shape::Text)));
        assert_eq!(
            essential("issuer client_id", members.clone()),
            ["issuer", "client_id", "f7"]
        );
        assert_eq!(essential("", members.clone()), ["f0", "f1", "f2", "f3", "f7"]);
        assert_eq!(essential("", members[..SHORT].to_vec()).len(), SHORT);
    }
}
