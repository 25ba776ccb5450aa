//! What `show` says about the requests of an entity, beyond the entity's own fields: the plugins that they meet, and whether
//! they are blocked.

use serde_json::{Value, json};
use troop_api_types::effective_plugins::{EffectivePlugins, PluginState};
use troop_stdx::escaped;

use crate::args::Target;
use crate::error::CommandError;
use crate::records::{id_of, name_of};

/// Returns comment lines for the text output, and adds the same facts to `record` for the other formats.
pub(super) fn of(entity: &str, record: &mut Value, target: &Target) -> Result<Vec<String>, CommandError> {
    let lines = match entity {
        "routes" | "services" => plugins(entity.trim_end_matches('s'), record, target)?,
        "consumers" => block(record, target)?,
        _ => Vec::new(),
    };
    Ok(lines.iter().map(|line| format!("# {}", escaped(line))).collect())
}

fn plugins(noun: &str, record: &mut Value, target: &Target) -> Result<Vec<String>, CommandError> {
    let Some(document) =
        target.get_if_visible(&format!("/troop/effective-plugins?{noun}={}", id_of(record)))?
    else {
        return Ok(Vec::new());
    };
    let plugins: EffectivePlugins = target.parse(&document)?;
    record["effective_plugins"] = document;
    let running = plugins
        .data
        .iter()
        .filter(|plugin| matches!(plugin.state, PluginState::Runs | PluginState::Conditional));
    let running = Vec::from_iter(running.map(|plugin| {
        let parts = plugin.scope.iter().map(|part| {
            format!(
                "{} {}",
                part.entity.trim_end_matches('s').replace('_', " "),
                part.name
            )
        });
        let place = parts.reduce(|all, part| format!("{all} and {part}"));
        format!("{} ({})", plugin.name, place.as_deref().unwrap_or("global"))
    }));
    let mut lines =
        Vec::from_iter((!running.is_empty()).then(|| format!("its requests meet: {}", running.join(", "))));
    for differing in &plugins.routes {
        for (verb, names) in [
            ("has its own", &differing.own),
            ("does without", &differing.without),
        ] {
            lines.extend(
                (!names.is_empty())
                    .then(|| format!("the route {} {verb}: {}", differing.route.name, names.join(", "))),
            );
        }
    }
    lines.extend(
        (plugins.more_routes > 0).then(|| format!("{} more routes have other plugins", plugins.more_routes)),
    );
    lines.extend(
        plugins
            .more
            .then(|| "more consumers have plugins of their own".to_owned()),
    );
    Ok(lines)
}

fn block(consumer: &mut Value, target: &Target) -> Result<Vec<String>, CommandError> {
    let page = target.get_if_visible(&format!("/consumers/{}/caller-blocks", id_of(consumer)))?;
    let block = page.map(|page| page["data"][0].clone()).unwrap_or_default();
    if block.is_null() {
        return Ok(Vec::new());
    }
    let end = block["ttl"]
        .as_u64()
        .map_or("until the block is lifted".to_owned(), |left| {
            format!("for another {left} s")
        });
    let reason = block["comment"]
        .as_str()
        .map(|comment| format!(" ({comment})"))
        .unwrap_or_default();
    let line = format!(
        "blocked on all routes {end}{reason}; `troop block lift --consumer {}` ends that",
        name_of(consumer)
    );
    consumer["block"] = json!(block);
    Ok(vec![line])
}
