//! Generates entity forms from their schema. Input names are field paths, such as `config.minute`. Rarely used fields
//! are in collapsed sections, which start open if they contain a non-default value or an error. A stored secret is
//! never written into a page, and leaving its input empty keeps it.

use crate::{
    field_errors::{WHOLE, texts, texts_of_element},
    form::Form,
    rows::{self, POSITION, ROW, STORED},
    schema::{Field, Rows, Shape},
    typed_record::sent_rows,
    typed_text::{BETWEEN_SCRIPTS, OPENED, REMOVED, is_untouched, typed_text, written},
};
use maud::{Html, html};
use serde_json::Value;

/// The commonly used fields, which a form shows first and in this order. Other fields follow in schema order.
const FIRST: [&str; 19] = [
    "name",
    "username",
    "custom_id",
    "prefix",
    "url",
    "protocol",
    "host",
    "port",
    "path",
    "service",
    "hosts",
    "paths",
    "methods",
    "backends",
    "route",
    "consumer",
    "consumer_group",
    "config",
    "algorithm",
];
/// The fields of a service that the single `url` input stands for.
const PARTS_OF_URL: [&str; 4] = ["protocol", "host", "port", "path"];
/// A form with at most this many fields shows all of them, without a collapsed section.
const SHORT_FORM: usize = 6;
const NAMES_SHOWN: usize = 4;
/// The number of collapsed plugin settings from which the form offers a search box for them.
const FIND_FROM: usize = 12;
/// The maximum number of choices for which a list is rendered as checkboxes. A list with more choices gets a text area.
const CHECKBOXES_MAX: usize = 24;

/// The data with which a form is filled: the stored entity, the user's input if the form was rejected, and the errors.
pub(crate) struct Filled<'a> {
    pub(crate) record: &'a Value,
    pub(crate) typed: Option<&'a Form>,
    /// The `fields` object of the Admin API's validation error.
    pub(crate) errors: &'a Value,
    /// Whether the form creates a new entity, in which case an empty input means the field's default.
    pub(crate) is_new: bool,
}

pub(crate) fn inputs(fields: &[Field], filled: &Filled<'_>) -> Html {
    let mut ordered: Vec<&Field> = fields.iter().filter(|field| !field.is_auto).collect();
    ordered.sort_by_key(|field| {
        let place = FIRST.iter().position(|name| *name == field.name);
        place.unwrap_or(FIRST.len())
    });
    let has_url = ordered.iter().any(|field| field.name == "url");
    // In a plugin form, few users need any field outside `config`, so those fields are always collapsed.
    let is_plugin = ordered.iter().any(|field| field.name == "instance_name");
    let is_short = ordered.len() <= SHORT_FORM && !is_plugin;
    let (main, more): (Vec<&Field>, Vec<&Field>) = ordered.into_iter().partition(|field| {
        let is_part = has_url && PARTS_OF_URL.contains(&field.name.as_str());
        let is_main = FIRST.contains(&field.name.as_str()) || field.is_required && field.default.is_null();
        is_short || is_main && !is_part && !field.is_rare
    });
    let in_use = more
        .iter()
        .filter(|field| !(has_url && PARTS_OF_URL.contains(&field.name.as_str())))
        .filter(|field| is_in_use(field, filled, &field.name, &filled.record[&field.name]))
        .count();
    let has_errors = more.iter().any(|field| !filled.errors[&field.name].is_null());
    html! {
        (group(&main, filled, "", filled.record, filled.errors))
        @if !more.is_empty() {
            details.more open[has_errors || filled.typed.is_some() && in_use > 0] {
                summary { "More settings " small { @if in_use > 0 { "(" (in_use) " set) " } (first_names(&more)) } }
                (group(&more, filled, "", filled.record, filled.errors))
            }
        }
    }
}

/// Returns the first field names of a collapsed section for its summary line, as in `a, b, c, d, …`.
fn first_names(fields: &[&Field]) -> String {
    let names = fields.iter().take(NAMES_SHOWN).map(|field| field.name.as_str());
    let names: Vec<&str> = names.chain((fields.len() > NAMES_SHOWN).then_some("…")).collect();
    names.join(", ")
}

/// Returns whether the field, or any of its subfields, differs from its default.
fn is_in_use(field: &Field, filled: &Filled<'_>, name: &str, value: &Value) -> bool {
    if let Shape::Record(members) = &field.shape {
        let mut members = members.iter();
        return members.any(|member| {
            let name = format!("{name}.{}", member.name);
            is_in_use(member, filled, &name, &value[&member.name])
        });
    }
    if let Shape::Rows(rows) = &field.shape {
        let stored = rows.entries(if filled.is_new { &field.default } else { value });
        let is_added = |typed| {
            sent_rows(rows, typed, name, stored.len())
                .iter()
                .any(|number| *number >= stored.len())
        };
        return !stored.is_empty() && stored != rows.entries(&field.default)
            || filled.typed.is_some_and(is_added);
    }
    let typed = filled.typed.and_then(|typed| typed_text(field, typed, name));
    let shown = typed.unwrap_or_else(|| written(&field.shape, value));
    // The lines are sorted for the comparison, because sets have no order.
    let values = |text: &str| {
        let mut lines: Vec<_> = text.trim().lines().map(str::to_owned).collect();
        lines.sort_unstable();
        lines
    };
    let shown = values(&shown);
    !matches!(shown.concat().as_str(), "" | "{}" | "[]")
        && shown != values(&written(&field.shape, &field.default))
}

/// Renders the inputs for the given top-level fields of the entity.
pub(crate) fn some_inputs(fields: &[&Field], filled: &Filled<'_>) -> Html {
    group(fields, filled, "", filled.record, filled.errors)
}

fn group(fields: &[&Field], filled: &Filled<'_>, path: &str, value: &Value, errors: &Value) -> Html {
    html! {
        div.inputs { @for field in fields {
            @let name = format!("{path}{}", field.name);
            @let entries = Rows::of(field, value);
            @let (value, errors) = (&value[&field.name], &errors[&field.name]);
            @match (&field.shape, entries) {
                (_, Some((rows, stored))) => (table(field, rows, filled, &name, &stored, errors)),
                (Shape::Record(members), _) => (nested(field, members, filled, &name, value, errors)),
                _ => (input(field, filled, &name, value, errors)),
            }
        } }
    }
}

fn nested(
    field: &Field,
    members: &[Field],
    filled: &Filled<'_>,
    name: &str,
    value: &Value,
    errors: &Value,
) -> Html {
    let members: Vec<&Field> = members.iter().filter(|member| !member.is_auto).collect();
    let record_errors = error_messages(&[texts(errors), texts(&errors[WHOLE])].concat());
    if members.is_empty() {
        return record_errors;
    }
    html! {
        // A plugin's `config` is the main part of its form, so it is never collapsed.
        @if name == "config" {
            fieldset.part { legend id=(name) { "Configuration" } (record_errors) (configuration(&members, filled, value, errors)) }
        } @else {
            details.nested id=(name) open[field.is_open || !errors.is_null() || is_in_use(field, filled, name, value)] {
                summary { strong { (field.name) } " " span.hint { (description(field)) } }
                (record_errors) (group(&members, filled, &format!("{name}."), value, errors))
                @if !field.is_required && value.is_object() { p { (removal(filled, name, &format!("Remove all of {}", field.name))) } }
            }
        }
    }
}

/// Renders a list of records or a map, with one row per entry and a collapsed row for a new entry. The console's
/// JavaScript adds another collapsed row when the user opens that one.
fn table(
    field: &Field,
    rows: &Rows,
    filled: &Filled<'_>,
    name: &str,
    stored: &[Value],
    errors: &Value,
) -> Html {
    let nothing = Form::default();
    let typed = filled.typed.unwrap_or(&nothing);
    let sent = sent_rows(rows, typed, name, stored.len());
    let new = rows::numbers(typed, name)
        .into_iter()
        .filter(|number| *number >= stored.len() && sent.contains(number));
    let shown: Vec<usize> = (0..stored.len()).chain(new).collect();
    let members: Vec<&Field> = rows.members.iter().filter(|member| !member.is_auto).collect();
    // The Admin API reports errors in a list by position, but does not say which entry of a map is invalid.
    let is_by_position = errors.is_array() && !rows.is_map;
    let inputs = |number: usize, typed: &Form| {
        let (row, entry) = (
            format!("{name}.{number}"),
            stored.get(number).unwrap_or(&Value::Null),
        );
        let position = sent
            .iter()
            .position(|row_number| *row_number == number)
            .filter(|_| is_by_position);
        let errors = position.map_or(&Value::Null, |at| &errors[at]);
        let filled = Filled {
            typed: Some(typed),
            is_new: entry.is_null(),
            ..*filled
        };
        html! {
            input type="hidden" name=(format!("{ROW}{row}")) value=(if entry.is_null() { "" } else { STORED });
            (error_messages(&[texts(errors), texts(&errors[WHOLE])].concat()))
            (group(&members, &filled, &format!("{row}."), entry, errors))
        }
    };
    let next = shown.last().map_or(0, |last| last + 1);
    html! {
        fieldset.rows id=(name) name=(name) {
            legend { (field.name) }
            @if !field.description.is_empty() { p.hint { (description(field)) } }
            @if !is_by_position { (error_messages(&texts_of_element(errors))) }
            @for number in shown.iter().copied() {
                @let row = format!("{name}.{number}");
                fieldset.entry id=(row) aria-label=(format!("{}, entry {}", field.name, number + 1)) {
                    (inputs(number, typed))
                    div.row {
                        (removal(filled, &row, "Remove"))
                        @if !rows.is_map && shown.len() > 1 {
                            @let input = format!("{POSITION}{row}");
                            label.inline { "Move to position" input.others name=(input) value=[typed.get(&input)] placeholder=(number + 1) type="number" min="1" autocomplete="off"; }
                        }
                    }
                }
            }
            details.entry data-rows=(name) data-number=(next) { summary { "Add an entry" } (inputs(next, &nothing)) }
        }
    }
}

fn removal(filled: &Filled<'_>, name: &str, label: &str) -> Html {
    let name = format!("{REMOVED}{name}");
    let is_removed = filled.typed.is_some_and(|typed| typed.get(&name).is_some());
    html! { label.inline { input type="checkbox" name=(name) value="true" checked[is_removed]; (label) } }
}

/// Renders a plugin's `config`. Essential settings, and settings with a non-default value or an error, come first. The
/// rest are collapsed.
fn configuration(members: &[&Field], filled: &Filled<'_>, value: &Value, errors: &Value) -> Html {
    let is_divided = members.iter().any(|member| member.is_essential);
    let (first, others): (Vec<&Field>, Vec<&Field>) = members.iter().partition(|member| {
        let is_set = is_in_use(
            member,
            filled,
            &format!("config.{}", member.name),
            &value[&member.name],
        );
        !is_divided || member.is_essential || is_set || !errors[&member.name].is_null()
    });
    html! {
        (group(&first, filled, "config.", value, errors))
        @if !others.is_empty() { details #other-settings .more {
            summary { "Other settings " small { "(" (others.len()) ") " (first_names(&others)) } }
            @if others.len() >= FIND_FROM { p hidden {
                input type="search" data-find aria-label="Find a setting" placeholder="Find a setting" autocomplete="off";
            } }
            (group(&others, filled, "config.", value, errors))
        } }
    }
}

fn error_messages(errors: &[String]) -> Html {
    html! { @for text in errors { p.field-error { (text) } } }
}

fn input(field: &Field, filled: &Filled<'_>, name: &str, value: &Value, errors: &Value) -> Html {
    // An input that the user did not touch shows the stored value, which another client may have changed in the
    // meantime.
    let typed = filled
        .typed
        .filter(|typed| !is_untouched(field, typed, name))
        .and_then(|typed| typed_text(field, typed, name));
    let shown = match typed {
        Some(typed) => typed,
        None if field.is_secret => String::new(),
        None => written(&field.shape, value),
    };
    let errors = texts(errors);
    let hint = (!field.description.is_empty()).then(|| format!("{name}-hint"));
    let problem = (!errors.is_empty()).then(|| format!("{name}-error"));
    // `aria-describedby` makes screen readers read the error and the hint together with the input.
    let described: Vec<&str> = problem.iter().chain(&hint).map(String::as_str).collect();
    let described = (!described.is_empty()).then(|| described.join(" "));
    let is_invalid = (!errors.is_empty()).then_some("true");
    let placeholder = placeholder(field, filled, value);
    let is_list = matches!(field.shape, Shape::List(_));
    let is_code = field.shape == Shape::Scripts;
    let is_long = is_list || is_code || field.shape == Shape::Json || shown.contains('\n') || is_pem(field);
    let has_checkboxes = is_list && (1..=CHECKBOXES_MAX).contains(&field.choices.len());
    html! {
        div.field.wide[is_pem(field) || is_code || has_checkboxes] {
            @if !filled.is_new && !field.is_secret {
                input type="hidden" name=(format!("{OPENED}{name}")) value=(written(&field.shape, value));
            }
            @if has_checkboxes {
                (checkboxes(field, name, &shown, filled.is_new && filled.typed.is_none(), described.as_deref()))
            } @else if let Some(default) = field.default.as_bool() {
                input type="hidden" name=(name) value="false";
                label.check {
                    input id=(name) type="checkbox" name=(name) value="true" checked[shown.parse().unwrap_or(default)]
                        aria-describedby=[described.as_deref()] aria-invalid=[is_invalid];
                    (field.name)
                }
            } @else {
                label for=(name) { (field.name) @if field.is_required && field.default.is_null() { " " small { "(required)" } } }
                @if !is_list && !field.choices.is_empty() || field.shape == Shape::Boolean {
                    select id=(name) name=(name) aria-describedby=[described.as_deref()] aria-invalid=[is_invalid] {
                        option value="" selected[shown.is_empty()] { (placeholder_option(&placeholder)) }
                        @for choice in choices(field, &shown) { option value=(choice) selected[choice == shown] { (choice) } }
                    }
                } @else if is_long {
                    textarea id=(name) name=(name) rows=(if is_code { 6 } else { 2 }) placeholder=(placeholder) spellcheck="false" aria-describedby=[described.as_deref()]
                        aria-invalid=[is_invalid] { (shown) }
                    @if is_pem(field) {
                        p hidden { input type="file" data-into=(name) aria-label=(format!("File with {}", field.name)) accept=".pem,.crt,.cer,.key"; }
                    }
                } @else {
                    // A new secret is shown in clear text, so that the user can check it. Other secret inputs are
                    // marked `new-password`, or browsers would autofill the login token into them.
                    @let is_hidden = field.is_secret && !filled.is_new;
                    input id=(name) name=(name) value=(shown) placeholder=(placeholder)
                        type=(if is_hidden { "password" } else { "text" }) autocomplete=(if is_hidden { "new-password" } else { "off" })
                        spellcheck="false" list=[suggestions(field)] aria-describedby=[described.as_deref()]
                        aria-invalid=[is_invalid];
                }
            }
            @if is_removable(field, value) { (removal(filled, name, "Remove the stored one")) }
            @if let Some(id) = &problem { div id=(id) { (error_messages(&errors)) } }
            @if let Some(id) = &hint { p.hint id=(id) {
                (description(field))
                @if is_list && !has_checkboxes { " One per line." }
                @if field.shape == Shape::Json { " As JSON." }
                @if is_code { " Write " code { (BETWEEN_SCRIPTS) } " on a line between two of them." }
            } }
        }
    }
}

/// Returns whether the field holds a stored secret that can be removed. Required secrets cannot, nor can generated ones
/// such as API keys, which the node would just regenerate.
fn is_removable(field: &Field, value: &Value) -> bool {
    field.is_secret && !value.is_null() && !field.is_required && !field.is_generated
}

fn placeholder(field: &Field, filled: &Filled<'_>, value: &Value) -> String {
    match () {
        () if field.is_secret && !value.is_null() => "unchanged".to_owned(),
        () if filled.is_new && field.is_generated => "made by the gateway if this is empty".to_owned(),
        () if filled.is_new && !field.default.is_null() && field.shape == Shape::Json => {
            field.default.to_string()
        }
        () if filled.is_new && !field.default.is_null() => {
            written(&field.shape, &field.default).replace('\n', ", ")
        }
        () if !field.example.is_null() => field.example.to_string(),
        () => String::new(),
    }
}

/// Renders a field's description, with the text in backticks as code. "null" is replaced by "empty", because a form has
/// only empty inputs.
fn description(field: &Field) -> Html {
    html! {
        @for (at, part) in field.description.split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part.replace("null", "empty").replace("Null", "Empty")) }
        }
    }
}

fn placeholder_option(default: &str) -> String {
    if default.is_empty() {
        "–".to_owned()
    } else {
        format!("default: {default}")
    }
}

fn checkboxes(field: &Field, name: &str, shown: &str, use_default: bool, described: Option<&str>) -> Html {
    let default = written(&field.shape, &field.default);
    let chosen: Vec<&str> = if use_default { &default } else { shown }.lines().collect();
    html! {
        fieldset.choices id=(name) aria-describedby=[described] {
            legend { (field.name) }
            // This empty value distinguishes a list with no box checked from a field that is not in the form.
            input type="hidden" name=(name) value="";
            div.row { @for choice in choices(field, &chosen.join("\n")) {
                label.inline { input type="checkbox" name=(name) value=(choice) checked[chosen.contains(&choice.as_str())]; (choice) }
            } @if field.takes_others {
                input.others name=(name) placeholder="others" aria-label=(format!("Other {}", field.name)) autocomplete="off";
            } }
        }
    }
}

/// Returns the options for a field: its allowed values, plus any other current values, such as a vault reference or a
/// formerly allowed value. Without the latter, saving the form would drop them.
fn choices(field: &Field, shown: &str) -> Vec<String> {
    let mut choices: Vec<String> = match field.shape {
        Shape::Boolean => vec!["true".to_owned(), "false".to_owned()],
        _ => field
            .choices
            .iter()
            .map(|choice| written(&Shape::Text, choice))
            .collect(),
    };
    for value in shown.lines().filter(|value| !value.is_empty()) {
        if !choices.iter().any(|choice| choice == value) {
            choices.push(value.to_owned());
        }
    }
    choices
}

/// Returns whether the field holds PEM text. It needs a text area, because a single-line input would join its lines.
fn is_pem(field: &Field) -> bool {
    field.shape == Shape::Text && (field.description.contains("PEM") || field.name == "cert_alt")
}

/// Returns the id of the autocomplete list with entity names for this input, if it has one. The console's JavaScript
/// fills the list.
fn suggestions(field: &Field) -> Option<String> {
    match &field.shape {
        Shape::Foreign(schema) => Some(format!("names-of-{schema}")),
        // `backends` and `mirrors` refer to services by a plain string rather than a foreign key.
        Shape::Text if field.name == "service" => Some("names-of-services".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_fields::{field, rows_of, secret};
    use serde_json::json;

    fn fields() -> Vec<Field> {
        vec![
            field("name", Shape::Text),
            field("paths", Shape::List(Box::new(Shape::Text))),
            field("service", Shape::Foreign("services".into())),
            field("headers", Shape::Json),
            field(
                "config",
                Shape::Record(vec![field("minute", Shape::Integer), secret("secret")]),
            ),
        ]
    }

    fn page(fields: &[Field], record: &Value, typed: Option<&Form>, errors: &Value) -> String {
        let filled = Filled {
            record,
            typed,
            errors,
            is_new: false,
        };
        inputs(fields, &filled).into_string()
    }

    #[test]
    fn a_refused_form_keeps_what_others_changed_in_untouched_fields() {
        let form = Form::parse(
            b"opened:name=a&name=a&opened:paths=%2Fx&paths=%2Fmine&opened:config.minute=5&config.minute=5",
        );
        let record =
            json!({"name": "theirs", "paths": ["/x"], "config": {"minute": 7, "secret": "hidden-value"}});
        let page = page(&fields(), &record, Some(&form), &Value::Null);
        for part in [
            "name=\"name\" value=\"theirs\"",
            "name=\"config.minute\" value=\"7\"",
            ">/mine</textarea>",
            "name=\"opened:paths\" value=\"/x\"",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains("hidden-value"), "{page}");
    }

    #[test]
    fn a_secret_is_not_written_into_the_page_and_errors_stand_beside_their_fields() {
        let record = json!({"config": {"minute": 5, "secret": "hidden-value"}});
        let errors = json!({"config": {"minute": "expected an integer"}});
        let page = page(&fields(), &record, None, &errors);
        assert!(
            page.contains("expected an integer") && page.contains("unchanged"),
            "{page}"
        );
        for part in [
            "aria-describedby=\"config.minute-error\"",
            "<div id=\"config.minute-error\">",
            // This stops browsers from autofilling the login token into the input.
            "type=\"password\" autocomplete=\"new-password\"",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(!page.contains("hidden-value"), "{page}");
    }

    #[test]
    fn an_error_of_a_whole_configuration_stands_where_its_link_leads() {
        let errors = json!({"config": {"@entity": ["set one of both"]}});
        let page = page(&fields(), &json!({}), None, &errors);
        let expected =
            "<legend id=\"config\">Configuration</legend><p class=\"field-error\">set one of both</p>";
        assert!(page.contains(expected), "{page}");
    }

    #[test]
    fn only_a_stored_secret_that_is_not_required_can_be_removed() {
        let required = Field {
            is_required: true,
            ..secret("required")
        };
        let fields = [secret("stored"), secret("unset"), required];
        let page = page(
            &fields,
            &json!({"stored": "a", "required": "b"}),
            None,
            &Value::Null,
        );
        let offered = |name: &str| page.contains(&format!("name=\"removed:{name}\""));
        assert_eq!(
            (offered("stored"), offered("unset"), offered("required")),
            (true, false, false),
            "{page}"
        );
    }

    #[test]
    fn a_secret_that_was_just_typed_comes_back_with_a_refused_form() {
        let page = page(
            &fields(),
            &json!({}),
            Some(&Form::parse(b"config.secret=typed")),
            &Value::Null,
        );
        assert!(page.contains("value=\"typed\""), "{page}");
    }

    #[test]
    fn rare_settings_are_hidden_unless_they_are_wrong_or_were_typed() {
        let mut fields = fields();
        fields.extend((0..SHORT_FORM).map(|at| field(&format!("rare_{at}"), Shape::Text)));
        let is_open = |record: &Value, typed: Option<&Form>, errors: &Value| {
            let page = page(&fields, record, typed, errors);
            assert!(page.contains("More settings"), "{page}");
            page.contains("<details class=\"more\" open>")
        };
        assert!(!is_open(&json!({"rare_1": "x"}), None, &Value::Null));
        assert!(is_open(&json!({}), None, &json!({"rare_1": "wrong"})));
        assert!(is_open(&json!({}), Some(&Form::parse(b"rare_1=x")), &Value::Null));
        assert!(page(&fields, &json!({"rare_1": "x"}), None, &Value::Null).contains("(1 set)"));
    }

    #[test]
    fn essential_settings_and_those_that_are_set_come_before_the_others() {
        let essential = Field {
            is_essential: true,
            ..field("issuer", Shape::Text)
        };
        let members = vec![field("rare", Shape::Text), field("set", Shape::Text), essential];
        let fields = [field("config", Shape::Record(members))];
        let page = page(&fields, &json!({"config": {"set": "x"}}), None, &Value::Null);
        let (first, others) = page.split_once("Other settings").unwrap();
        assert!(
            first.contains("config.issuer") && first.contains("config.set"),
            "{page}"
        );
        assert!(
            others.contains("config.rare") && !first.contains("config.rare"),
            "{page}"
        );
    }

    #[test]
    fn a_list_keeps_values_that_have_no_checkbox() {
        let with_choices = |count: usize| Field {
            description: "Some values.".to_owned(),
            choices: (0..count).map(|at| json!(format!("v{at}"))).collect(),
            ..field("values", Shape::List(Box::new(Shape::Text)))
        };
        let record = json!({"values": ["v1", "older"]});
        let few = page(&[with_choices(3)], &record, None, &Value::Null);
        assert!(few.contains("name=\"values\" value=\"older\" checked"), "{few}");
        let many = page(&[with_choices(CHECKBOXES_MAX + 1)], &record, None, &Value::Null);
        assert!(
            many.contains(">v1\nolder</textarea>") && many.contains("One per line"),
            "{many}"
        );
    }

    #[test]
    fn the_error_of_an_entry_stands_in_its_row_and_no_row_has_a_stored_secret() {
        let fields = [rows_of(
            "targets",
            vec![field("weight", Shape::Integer), secret("key")],
        )];
        let record = json!({"targets": [{"weight": 1, "key": "hidden-value"}, {"weight": 2}]});
        let form = Form::parse(b"removed:targets.0=true&targets.1.weight=<x>");
        let errors = json!({"targets": [{"weight": "expected an integer"}]});
        let page = page(&fields, &record, Some(&form), &errors);
        for part in [
            "name=\"removed:targets.0\" value=\"true\" checked",
            "name=\"targets.0.weight\" value=\"1\"",
            "name=\"targets.1.weight\" value=\"&lt;x&gt;\"",
            "<div id=\"targets.1.weight-error\">",
            "name=\"targets.2.weight\" value=\"\"",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(
            !page.contains("hidden-value") && !page.contains("targets.0.weight-error"),
            "{page}"
        );
    }

    #[test]
    fn a_key_in_pem_has_an_input_with_lines() {
        let key = Field {
            description: "Private key of `cert`, in PEM.".to_owned(),
            ..secret("key")
        };
        let page = page(&[key], &json!({}), None, &Value::Null);
        assert!(page.contains("<textarea id=\"key\""), "{page}");
    }
}
