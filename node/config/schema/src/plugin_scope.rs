//! The scopes of plugin instances and their precedence. If several instances of one plugin match a request, only the
//! instance with the most specific scope runs.

use uuid::Uuid;

/// The entities that a plugin instance is limited to. If all of them are `None`, the instance is global.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Scope {
    pub route: Option<Uuid>,
    pub service: Option<Uuid>,
    pub consumer: Option<Uuid>,
    pub group: Option<Uuid>,
}

#[derive(Clone, Copy)]
enum Client {
    Consumer,
    Group,
    Any,
}

/// The kinds of scopes in order of precedence, most specific first. The two flags say whether the scope includes the
/// route and the service.
const ORDER: [(bool, bool, Client); 12] = [
    (true, true, Client::Consumer),
    (true, true, Client::Group),
    (true, false, Client::Consumer),
    (false, true, Client::Consumer),
    (true, false, Client::Group),
    (false, true, Client::Group),
    (true, true, Client::Any),
    (false, false, Client::Consumer),
    (false, false, Client::Group),
    (true, false, Client::Any),
    (false, true, Client::Any),
    (false, false, Client::Any),
];

impl Scope {
    pub fn of(route: Option<Uuid>, service: Option<Uuid>) -> Self {
        Scope {
            route,
            service,
            consumer: None,
            group: None,
        }
    }

    /// Whether the scope covers all clients, and not only one consumer or group.
    pub fn is_for_all(self) -> bool {
        self.consumer.is_none() && self.group.is_none()
    }

    /// Returns whether an instance of `plugin` with this scope is skipped on a route that is exempt from `exemptions`.
    pub fn is_waived(self, plugin: &str, exemptions: &[String]) -> bool {
        self.route.is_none() && exemptions.iter().any(|name| name == plugin)
    }

    /// The scopes that match a request with this route, service and consumer, most specific first. `groups` are the
    /// groups of the consumer, and an earlier group takes precedence over a later one.
    pub fn preferred(self, groups: &[Uuid]) -> Vec<Scope> {
        let pick = |wanted, value: Option<Uuid>| if wanted { value.map(Some) } else { Some(None) };
        let mut scopes = Vec::new();
        for (route, service, client) in ORDER {
            let (Some(route), Some(service)) = (pick(route, self.route), pick(service, self.service)) else {
                continue;
            };
            let scope = Scope::of(route, service);
            match client {
                Client::Consumer => scopes.extend(self.consumer.map(|id| Scope {
                    consumer: Some(id),
                    ..scope
                })),
                Client::Group => scopes.extend(groups.iter().map(|id| Scope {
                    group: Some(*id),
                    ..scope
                })),
                Client::Any => scopes.push(scope),
            }
        }
        scopes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_comes_after_the_consumer_and_before_everybody() {
        let name = |scope: Scope| {
            let parts = [("r", scope.route), ("s", scope.service), ("c", scope.consumer)];
            let name: String = parts.iter().filter_map(|(name, id)| id.map(|_| *name)).collect();
            name + &scope.group.map(|id| id.as_u128().to_string()).unwrap_or_default()
        };
        let id = Some(Uuid::from_u128(7));
        let request = Scope {
            consumer: id,
            ..Scope::of(id, id)
        };
        let scopes = request.preferred(&[Uuid::from_u128(2), Uuid::from_u128(1)]);
        let names: Vec<String> = scopes.into_iter().map(name).collect();
        assert_eq!(names.join(" "), "rsc rs2 rs1 rc sc r2 r1 s2 s1 rs c 2 1 r s ");
    }
}
