//! The contents of a session cookie, and the session's timeouts. Times are in seconds since 1970.

use serde::{Deserialize, Serialize};
use troop_plugin_api::Grant;
use uuid::Uuid;

/// An active session gets a new cookie at least this often, so that the cookie records when it was last used.
const TOUCH_INTERVAL_S: u64 = 60;

/// The authenticated identity that a session stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Login {
    /// The consumer's id, or the nil UUID if the credential has no consumer.
    pub consumer: Uuid,
    pub credential: Uuid,
    pub groups: Vec<String>,
    /// The names of the consumer groups that the client's token listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumer_groups: Vec<String>,
    /// The stored credential that the client has shown, followed by its OAuth 2.0 token if it had one. The list is empty for a
    /// credential that is not stored, and missing in a session of 0.5.0.
    #[serde(default)]
    pub grants: Option<Vec<Grant>>,
}

/// The data of a session in the cluster's store.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredLogin {
    #[serde(flatten)]
    pub login: Login,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<Stale>,
}

/// Marks the cookies that a renewal has replaced. They stay valid only until `ends_s`.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Stale {
    /// The `renewed_s` of the newest cookie that was replaced.
    pub renewed_s: u64,
    pub ends_s: u64,
}

impl StoredLogin {
    /// Returns the login, or `None` if the ticket's cookie was replaced more than `stale_ttl` ago.
    pub fn login_of(self, ticket: &Ticket, now_s: u64) -> Option<Login> {
        let is_over = |stale: Stale| ticket.renewed_s <= stale.renewed_s && now_s > stale.ends_s;
        (!self.stale.is_some_and(is_over)).then_some(self.login)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ticket {
    pub id: Uuid,
    pub began_s: u64,
    pub renewed_s: u64,
    pub used_s: u64,
    /// The time of the original login, if the session has since been restarted from the `remember` cookie.
    pub logged_in_s: Option<u64>,
    /// The client's identity, or `None` if it is kept in the cluster's store instead of the cookie.
    pub login: Option<Login>,
}

impl Ticket {
    /// Restarts the rolling and idle timeouts.
    pub fn renew(&mut self, now_s: u64) {
        self.renewed_s = now_s;
        self.used_s = now_s;
    }

    /// Restarts the session from a `remember` cookie, or returns `None` if the client must log in again. The absolute
    /// timeout counts from the original login, however often the session is restarted.
    pub fn begin_again(self, timeouts: &Timeouts, now_s: u64) -> Option<Self> {
        let logged_in_s = self.logged_in_s.unwrap_or(self.began_s);
        let ticket = Ticket {
            began_s: logged_in_s,
            ..self
        };
        (!timeouts.is_over(&ticket, now_s)).then_some(Ticket {
            began_s: now_s,
            renewed_s: now_s,
            used_s: now_s,
            logged_in_s: Some(logged_in_s),
            ..ticket
        })
    }
}

/// The timeouts of a session, in seconds. Zero means no limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub idling_s: u64,
    pub rolling_s: u64,
    pub absolute_s: u64,
}

impl Timeouts {
    /// Returns the seconds left until the idle, rolling and absolute timeouts. A disabled timeout gives `None`.
    pub fn left_s(&self, ticket: &Ticket, now_s: u64) -> [Option<u64>; 3] {
        [
            (self.idling_s, ticket.used_s),
            (self.rolling_s, ticket.renewed_s),
            (self.absolute_s, ticket.began_s),
        ]
        .map(|(limit_s, since_s)| {
            let left_s = since_s.saturating_add(limit_s).saturating_sub(now_s);
            (limit_s > 0).then_some(left_s)
        })
    }

    pub fn is_over(&self, ticket: &Ticket, now_s: u64) -> bool {
        self.left_s(ticket, now_s).contains(&Some(0))
    }

    /// Updates the ticket's timestamps if that is due, and returns whether the client needs a new cookie.
    pub fn refresh(&self, ticket: &mut Ticket, now_s: u64) -> bool {
        let age_s = now_s.saturating_sub(ticket.renewed_s);
        // Renew the session in the last quarter of its rolling timeout. That quarter is rounded up to at least one
        // second.
        if self.rolling_s > 0 && age_s >= self.rolling_s - self.rolling_s.div_ceil(4) {
            ticket.renew(now_s);
            return true;
        }
        let unused_s = now_s.saturating_sub(ticket.used_s);
        let is_due = self.idling_s > 0 && unused_s > TOUCH_INTERVAL_S.min(self.idling_s / 4);
        if is_due {
            ticket.used_s = now_s;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: Timeouts = Timeouts {
        idling_s: 100,
        rolling_s: 400,
        absolute_s: 900,
    };

    fn ticket() -> Ticket {
        Ticket {
            id: Uuid::nil(),
            began_s: 1_000,
            renewed_s: 1_000,
            used_s: 1_000,
            logged_in_s: None,
            login: None,
        }
    }

    #[test]
    fn a_session_ends_when_it_is_idle_not_renewed_or_old() {
        let mut ticket = ticket();
        assert!(!TIMEOUTS.is_over(&ticket, 1_099) && TIMEOUTS.is_over(&ticket, 1_100));
        ticket.used_s = 1_390;
        assert!(!TIMEOUTS.is_over(&ticket, 1_399) && TIMEOUTS.is_over(&ticket, 1_400));
        (ticket.used_s, ticket.renewed_s) = (1_890, 1_890);
        assert!(!TIMEOUTS.is_over(&ticket, 1_899) && TIMEOUTS.is_over(&ticket, 1_900));
        let none = Timeouts {
            idling_s: 0,
            rolling_s: 0,
            absolute_s: 0,
        };
        assert!(!none.is_over(&ticket, u64::MAX));
    }

    #[test]
    fn a_remembered_client_must_log_in_again_after_the_absolute_timeout() {
        let timeouts = Timeouts {
            idling_s: 0,
            ..TIMEOUTS
        };
        let mut remembered = ticket();
        for now_s in [1_300, 1_600, 1_899] {
            remembered = remembered.begin_again(&timeouts, now_s).expect("a session");
            assert_eq!((remembered.began_s, remembered.renewed_s), (now_s, now_s));
        }
        assert_eq!(remembered.begin_again(&timeouts, 1_900), None);
        // The client was away for longer than the timeout.
        assert_eq!(ticket().begin_again(&timeouts, 1_400), None);
    }

    #[test]
    fn a_session_in_use_is_refreshed_but_not_with_each_request() {
        let mut ticket = ticket();
        assert!(!TIMEOUTS.refresh(&mut ticket, 1_025));
        assert!(TIMEOUTS.refresh(&mut ticket, 1_026));
        assert_eq!((ticket.used_s, ticket.renewed_s), (1_026, 1_000));
        ticket.used_s = 1_299;
        assert!(!TIMEOUTS.refresh(&mut ticket, 1_299));
        assert!(TIMEOUTS.refresh(&mut ticket, 1_300));
        assert_eq!(ticket.renewed_s, 1_300);
    }

    #[test]
    fn a_session_that_is_used_every_second_outlives_any_rolling_timeout() {
        for rolling_s in 2..20 {
            let (timeouts, mut ticket) = (
                Timeouts {
                    rolling_s,
                    ..TIMEOUTS
                },
                ticket(),
            );
            for now_s in 1_001..1_100 {
                assert!(!timeouts.is_over(&ticket, now_s), "{rolling_s} s, at {now_s}");
                timeouts.refresh(&mut ticket, now_s);
            }
        }
    }
}
