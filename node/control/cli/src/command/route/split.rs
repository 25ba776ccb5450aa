//! `troop route split`: sets the weights of a route's `backends` as percentages. A route with a single `service` is
//! converted to `backends`, with that service as the first entry. The other fields of each backend are unchanged.

use serde_json::{Value, json};
use troop_api_types::access::{Rights, RoleList};
use troop_stdx::escaped;

use crate::args::{SplitArgs, Target};
use crate::batch::Batch;
use crate::command::change::Changer;
use crate::error::CommandError;
use crate::records::{id_of, name_of};

const ALL_PERCENT: u64 = 100;

pub(super) fn run(args: &SplitArgs, changer: &mut Changer<'_>) -> Result<(), CommandError> {
    let (target, mut batch) = (&args.target, Batch::default());
    let stored = target.stored("route", &args.name)?;
    let mut backends = stored.record["backends"].as_array().cloned().unwrap_or_default();
    let has_service = stored.record["service"].is_object();
    let mut service = Value::Null;
    if has_service {
        service = target.existing("service", id_of(&stored.record["service"]))?;
        backends.push(new_backend(target, &service)?);
    }
    let mut shares = vec![None; backends.len()];
    for (name, percent) in &args.shares {
        let at = position(target, &mut backends, name)?;
        shares.resize(backends.len(), None);
        if shares[at].replace(*percent).is_some() {
            return Err(CommandError::Usage(format!("the service {name} is given twice")));
        }
    }
    let old: Vec<u64> = backends
        .iter()
        .map(|backend| backend["weight"].as_u64().unwrap_or(1))
        .collect();
    let mut parts = Vec::new();
    for (backend, weight) in backends.iter_mut().zip(weights(&old, &shares)?) {
        backend["weight"] = json!(weight);
        parts.push(format!(
            "{weight} % to {}",
            backend["service"].as_str().unwrap_or("no service")
        ));
    }
    let mut body = json!({"service": null, "backends": backends});
    let tags = tags_for_roles(target, &service, &backends, &mut batch.notes)?;
    if !tags.is_empty() {
        let mut all = stored.record["tags"].as_array().cloned().unwrap_or_default();
        all.retain(|tag| !tags.contains(tag));
        body["tags"] = json!([all, tags].concat());
    }
    let position = batch.update("routes", stored, body);
    if has_service {
        batch.allow_tag(position);
    }
    let Some(committed) = changer.commit(batch)? else {
        return Ok(());
    };
    let route = committed.response.body(position);
    let text = format!("the route {} sends {}", name_of(route), parts.join(", "));
    changer.finish(&committed, route.clone(), format!("{}\n", escaped(&text)))
}

/// Returns the tags with which the roles of `service` keep its route. A split route belongs to a role that covers all its
/// backends, so a role needs a tag only if it does not. `notes` gets the roles that have no tag to give.
fn tags_for_roles(
    target: &Target,
    service: &Value,
    backends: &[Value],
    notes: &mut Vec<String>,
) -> Result<Vec<Value>, CommandError> {
    // A role that cannot list the roles can only name its own services.
    let Some(roles) = target
        .get_if_visible("/troop/admin-roles")?
        .filter(|_| service.is_object())
    else {
        return Ok(Vec::new());
    };
    let names = backends.iter().filter_map(|backend| backend["service"].as_str());
    let services = names
        .map(|name| target.find("/services", name))
        .collect::<Result<Vec<_>, _>>()?;
    let mut tags = Vec::new();
    for role in target.parse::<RoleList>(&roles)?.roles {
        let Rights::Entities(rights) = role.rights else {
            continue;
        };
        let tag_of = |one: &Value| {
            let mut own = one["tags"].as_array().into_iter().flatten();
            own.find(|tag| rights.tags.iter().any(|listed| *tag == listed))
                .cloned()
        };
        let is_listed = |one: &Value| {
            rights
                .services
                .iter()
                .any(|listed| listed == name_of(one) || listed == id_of(one))
        };
        let covers = |one: &Value| rights.all || tag_of(one).is_some() || is_listed(one);
        if covers(service) && !services.iter().all(|one| one.as_ref().is_some_and(covers)) {
            match tag_of(service) {
                Some(tag) => tags.extend((!tags.contains(&tag)).then_some(tag)),
                None => notes.push(format!(
                    "the role {} loses this route, until it covers all its services",
                    escaped(&role.name)
                )),
            }
        }
    }
    Ok(tags)
}

/// Returns the index of the service `name` in `backends`, appending a new backend if there is none.
fn position(target: &Target, backends: &mut Vec<Value>, name: &str) -> Result<usize, CommandError> {
    let find = |key: &str| backends.iter().position(|backend| backend["service"] == key);
    // Matching by name first also finds the backend of a deleted service, so that its share can be set to 0.
    if let Some(at) = find(name) {
        return Ok(at);
    }
    let service = target.existing("service", name)?;
    if let Some(at) = find(id_of(&service)).or_else(|| find(name_of(&service))) {
        return Ok(at);
    }
    backends.push(new_backend(target, &service)?);
    Ok(backends.len() - 1)
}

/// Builds a `backends` entry for a service. An RBAC role that is limited to some entities must refer to the service by
/// id. Such a role is detected by its inability to list the nodes.
fn new_backend(target: &Target, service: &Value) -> Result<Value, CommandError> {
    let key = match target.get_if_visible("/troop/nodes")? {
        Some(_) => name_of(service),
        None => id_of(service),
    };
    Ok(json!({ "service": key }))
}

/// Computes backend weights that add up to 100. The backends without an explicit share divide the remainder in
/// proportion to their `old` weights, or equally if all those weights are 0.
fn weights(old: &[u64], shares: &[Option<u64>]) -> Result<Vec<u64>, CommandError> {
    let given: u64 = shares.iter().flatten().sum();
    let others = || old.iter().zip(shares).filter(|(_, share)| share.is_none());
    if given > ALL_PERCENT || (given < ALL_PERCENT && others().count() == 0) {
        return Err(CommandError::Inapplicable(format!(
            "the shares of the route's services add up to {given} %, not to 100 %"
        )));
    }
    let are_equal = others().all(|(weight, _)| *weight == 0);
    let claim = |weight: u64| if are_equal { 1 } else { weight };
    let (mut rest, mut claims) = (
        ALL_PERCENT - given,
        others().map(|(weight, _)| claim(*weight)).sum::<u64>(),
    );
    let weights = old.iter().zip(shares).map(|(weight, share)| {
        share.unwrap_or_else(|| {
            let part = (rest * claim(*weight) + claims / 2)
                .checked_div(claims)
                .unwrap_or(0);
            (rest, claims) = (rest - part, claims - claim(*weight));
            part
        })
    });
    Ok(weights.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_backends_share_the_rest_in_their_proportion() {
        let check = |old: &[u64], shares: &[Option<u64>]| weights(old, shares).ok();
        assert_eq!(check(&[9, 1], &[None, Some(25)]), Some(vec![75, 25]));
        assert_eq!(check(&[0, 100], &[None, Some(0)]), Some(vec![100, 0]));
        assert_eq!(
            check(&[2, 1, 0, 1], &[None, None, None, Some(10)]),
            Some(vec![60, 30, 0, 10])
        );
        assert_eq!(
            check(&[1, 1, 1, 1], &[None, None, None, Some(0)]),
            Some(vec![33, 34, 33, 0])
        );
        assert_eq!(check(&[1, 1], &[Some(9), Some(1)]), None);
        assert_eq!(check(&[1, 1, 1], &[Some(90), Some(20), None]), None);
    }
}
