//! The limits of a route, a service or a plugin instance, read from the fields that declare a [`Bound`].

use crate::{
    traffic::{Bound, Span, TrafficEffect, TrafficRule},
    traffic_differences::{record_of, value_of},
};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bounds {
    pub times_ms: BTreeMap<Span, Limit>,
    pub retries: Option<Limit>,
    pub concurrency: Option<Limit>,
    pub queue: u64,
    pub size_bytes: Option<Limit>,
    pub rates: Vec<Rate>,
    pub key: CounterKey,
    /// The limits on what the nodes do not measure. A limit that is not set is `None`.
    pub unmeasured: BTreeMap<String, Option<u64>>,
}

/// A number, with the path of the field that sets it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Limit {
    pub field: String,
    pub value: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Rate {
    pub requests: Limit,
    pub window_s: u64,
}

/// What decides which requests share the counter of a rate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CounterKey {
    /// The properties that the requests of one counter have in common, such as `consumer` or `ip`.
    pub by: Vec<String>,
    pub header: Option<String>,
    pub ipv6_prefix: Option<u64>,
    pub store: Option<String>,
    pub shared_as: Option<String>,
}

impl Bounds {
    pub fn of(rules: &[TrafficRule], record: &Value) -> Bounds {
        let mut fields = Vec::new();
        collect(rules, Some(record), "", &mut fields);
        let (mut bounds, mut unit) = (Bounds::default(), 1);
        let windows = fields.iter().find(|(_, bound, _)| *bound == Bound::Windows);
        let windows = numbers(windows.map_or(&Value::Null, |(.., value)| value));
        for (field, bound, value) in &fields {
            let limit = |value| Limit {
                field: field.clone(),
                value,
            };
            let (number, text) = (numbers(value).pop(), value.as_str().map(str::to_owned));
            match *bound {
                Bound::Time(span) => bounds.times_ms.extend(number.map(|ms| (span, limit(ms)))),
                Bound::Retries => bounds.retries = number.map(limit),
                Bound::Concurrency => bounds.concurrency = number.map(limit),
                Bound::Queue => bounds.queue = number.unwrap_or(0),
                Bound::Size => bounds.size_bytes = number.map(limit),
                Bound::SizeUnit(units) => {
                    unit = units
                        .iter()
                        .find(|(name, _)| *value == name)
                        .map_or(1, |known| known.1)
                }
                Bound::Rate { window_s } => bounds.rates.extend(number.map(|count| Rate {
                    requests: limit(count),
                    window_s,
                })),
                Bound::Rates => {
                    let pairs = numbers(value).into_iter().zip(windows.iter().copied());
                    bounds.rates.extend(pairs.map(|(count, window_s)| Rate {
                        requests: limit(count),
                        window_s,
                    }));
                }
                Bound::Windows => {}
                Bound::CountedBy => match value.as_array().filter(|list| !list.is_empty()) {
                    Some(list) => {
                        bounds.key.by = list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
                    }
                    None => bounds.key.by.extend(text.filter(|_| bounds.key.by.is_empty())),
                },
                Bound::CountedHeader => bounds.key.header = text,
                Bound::CountedPrefix => bounds.key.ipv6_prefix = number,
                Bound::CountedIn => bounds.key.store = text,
                Bound::CountedWith => bounds.key.shared_as = text,
                Bound::Unmeasured => _ = bounds.unmeasured.insert(field.clone(), number),
            }
        }
        if let Some(size) = &mut bounds.size_bytes {
            size.value = size.value.saturating_mul(unit);
        }
        bounds
    }

    /// Returns these bounds, with those of a route in place of the ones that the route sets.
    #[must_use]
    pub fn overridden_by(mut self, route: Bounds) -> Bounds {
        self.times_ms.extend(route.times_ms);
        self.retries = route.retries.or(self.retries);
        self
    }

    /// Returns whether these bounds admit every request that `other` admits.
    pub fn admit_all_of(&self, other: &Bounds) -> bool {
        let Bounds {
            times_ms,
            retries,
            concurrency,
            queue,
            size_bytes,
            rates,
            key,
            unmeasured,
        } = self;
        times_ms
            .iter()
            .all(|(span, limit)| limit.is_at_least(other.times_ms.get(span)))
            && retries
                .iter()
                .all(|limit| limit.is_at_least(other.retries.as_ref()))
            && concurrency
                .iter()
                .all(|limit| limit.is_at_least(other.concurrency.as_ref()) && *queue >= other.queue)
            && (concurrency.is_none() || *key == other.key)
            && size_bytes
                .iter()
                .all(|limit| limit.is_at_least(other.size_bytes.as_ref()))
            && rates.iter().all(|rate| self.admits_at(rate, other))
            && unmeasured.keys().all(|field| self.is_not_lowered(field, other))
    }

    /// Returns whether one of these bounds' rates admits every request that `other` admits.
    pub fn admits_at(&self, rate: &Rate, other: &Bounds) -> bool {
        let is_stricter =
            |old: &Rate| old.window_s == rate.window_s && old.requests.value <= rate.requests.value;
        self.key == other.key && other.rates.iter().any(is_stricter)
    }

    /// Returns whether an unmeasured limit is unchanged or higher. Nothing is known of what null or zero means.
    pub fn is_not_lowered(&self, field: &str, other: &Bounds) -> bool {
        let [old, new] = [other, self].map(|bounds| bounds.unmeasured.get(field).copied().flatten());
        old == new || old.zip(new).is_some_and(|(old, new)| 0 < old && old < new)
    }
}

impl Limit {
    /// Returns whether `other` is a limit, and no higher than this one.
    pub fn is_at_least(&self, other: Option<&Limit>) -> bool {
        other.is_some_and(|other| other.value <= self.value)
    }
}

fn collect<'v>(
    rules: &'v [TrafficRule],
    record: Option<&'v Value>,
    prefix: &str,
    found: &mut Vec<(String, Bound, &'v Value)>,
) {
    for rule in rules {
        if let Some(TrafficEffect::Bounds(bound)) = rule.effect {
            found.push((format!("{prefix}{}", rule.field), bound, value_of(record, rule)));
        } else if let Some(inner) = record_of(record, rule).filter(|_| !rule.nested.is_empty()) {
            collect(
                &rule.nested,
                Some(inner),
                &format!("{prefix}{}.", rule.field),
                found,
            );
        }
    }
}

/// Returns a number, or the numbers of a list, rounded down. A negative number counts as zero.
fn numbers(value: &Value) -> Vec<u64> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    all.iter()
        .filter_map(Value::as_f64)
        .map(|number| number as u64)
        .collect()
}
