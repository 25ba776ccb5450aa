//! How a limit names the counters of its callers. A limit for a consumer or a group is a plan. A customer keeps their counts
//! when their plan changes, so the ledger has to know which names belong together.

use siphasher::sip::SipHasher13;
use std::{hash::Hasher, sync::Arc};
use troop_ledger::{
    accounts::Family,
    quotas::{Quotas, Rule},
};
use uuid::Uuid;

/// The consumer or the group to which a plugin instance is scoped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub consumer: Option<Uuid>,
    pub group: Option<Uuid>,
}

/// Hashes the part of a counter's name that precedes the identifier, for a plan and a unit.
pub(super) type Prefix = dyn Fn(&mut SipHasher13, Plan, u8) + Send + Sync;

pub struct Naming {
    pub(super) plan: Plan,
    /// Whether the identifier names a customer, so that it means the same under every plan.
    pub(super) is_by_customer: bool,
    pub(super) prefix: Box<Prefix>,
}

/// A limit whose counts the ledger keeps. Operators can see and reset them for as long as this is held.
#[derive(Clone)]
pub struct Lasting {
    pub(super) naming: Arc<Naming>,
    pub(super) _rule: Arc<Rule>,
}

impl Naming {
    /// Returns the family of the counter that is called `name` and has this unit. `hasher` holds this cluster's secret.
    pub(super) fn family(
        &self,
        quotas: &Quotas,
        hasher: SipHasher13,
        (name, unit): (u64, u8),
        identifier: &[u8],
    ) -> Family {
        let hash = |mut hasher: SipHasher13, plan: Plan, unit: u8| {
            (self.prefix)(&mut hasher, plan, unit);
            hasher.write(identifier);
            hasher.finish()
        };
        // The names of a sliding window differ from their hashes in one bit.
        let flipped = name ^ hash(hasher, self.plan, unit);
        let home_plan = if self.is_by_customer {
            Plan::default()
        } else {
            self.plan
        };
        let mut plans = vec![(self.plan, unit), (home_plan, 0)];
        if self.is_by_customer {
            let consumer = Uuid::try_parse_ascii(identifier).ok();
            let groups = quotas.groups();
            let of_groups = groups.iter().map(|id| Plan {
                consumer: None,
                group: Some(*id),
            });
            plans.extend(
                of_groups
                    .chain([Plan {
                        consumer,
                        group: None,
                    }])
                    .map(|plan| (plan, 0)),
            );
        }
        let former = quotas.former_secrets();
        let hashers = [hasher].into_iter().chain(former.iter().copied().map(keyed));
        let names_under = |hasher| {
            plans
                .iter()
                .map(move |(plan, unit)| (hash(hasher, *plan, *unit) ^ flipped, *unit))
        };
        Family {
            home: hash(hasher, home_plan, 0) ^ flipped,
            unit,
            earlier: hashers.flat_map(names_under).collect(),
        }
    }
}

/// Returns the hasher with which the names under a secret begin.
pub(super) fn keyed(secret: u128) -> SipHasher13 {
    SipHasher13::new_with_keys(secret as u64, (secret >> 64) as u64)
}
