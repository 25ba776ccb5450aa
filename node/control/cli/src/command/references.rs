//! Finds the entities that refer to a service or an upstream. The store enforces only foreign keys, not references by
//! name in `backends`, `mirrors` or `host`. Entities that the caller's role cannot read are not found.

use serde_json::Value;
use troop_schema::{backend_services, mirror_services};

use crate::args::Target;
use crate::error::CommandError;
use crate::records::{Lookup, id_of, name_of};

/// Returns the name of the upstream that `route add` creates for a service. It has a suffix, because an upstream named
/// exactly like the service would also capture the requests of all other services with that host name.
pub(super) fn upstream_name(service: &str) -> String {
    format!("{service}.upstream")
}

/// Returns the upstream that `route add` created for this service, provided that the service still uses it and nothing
/// else does.
pub(super) fn exclusive_upstream(target: &Target, service: &Value) -> Result<Option<Value>, CommandError> {
    let name = upstream_name(name_of(service));
    if service["host"] != name || user_of_upstream(target, &name, Some(service))?.is_some() {
        return Ok(None);
    }
    // A plugin can reroute requests to the upstream. Any mention of its name in a plugin's configuration counts as a
    // use, because keeping an unused upstream is harmless.
    let mentions = |plugin: &Value| plugin["config"].to_string().contains(&name);
    if target
        .first_related(Lookup::PluginsNaming(&name), mentions)?
        .is_some()
    {
        return Ok(None);
    }
    target.find("/upstreams", &name)
}

/// Finds a route other than `except` that uses the service, and describes it as "the route NAME".
pub(super) fn user_of_service(
    target: &Target,
    service: &Value,
    except: Option<&Value>,
) -> Result<Option<String>, CommandError> {
    let names = [id_of(service), name_of(service)];
    user(
        target,
        ("route", Lookup::RoutesOf(id_of(service))),
        except,
        |route| {
            route["service"]["id"] == service["id"]
                || route.as_object().is_some_and(|route| {
                    let mut named = backend_services(route).chain(mirror_services(route));
                    named.any(|name| names.contains(&name))
                })
        },
    )
}

pub(super) fn user_of_upstream(
    target: &Target,
    name: &str,
    except: Option<&Value>,
) -> Result<Option<String>, CommandError> {
    user(target, ("service", Lookup::ServicesOf(name)), except, |service| {
        service["host"] == name
    })
}

fn user(
    target: &Target,
    (noun, lookup): (&str, Lookup<'_>),
    except: Option<&Value>,
    uses: impl Fn(&Value) -> bool,
) -> Result<Option<String>, CommandError> {
    let found = target.first_related(lookup, |record| {
        except.map(id_of) != Some(id_of(record)) && uses(record)
    })?;
    Ok(found.map(|record| format!("the {noun} {}", name_of(&record))))
}
