//! Clients, and the requests that they send in each second. These depend on the seed and the second alone, so they are the
//! same whatever the judge decides. The change is made at second 0.

use super::proxy::{Request, World};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use std::{net::Ipv4Addr, ops::Range};

pub const ALWAYS: Range<i64> = i64::MIN..i64::MAX;
pub const KEYS: [&str; 3] = ["key-a", "key-b", "key-c"];
/// What a scanner asks each application for.
const SCANNED: [&str; 4] = ["/shop/x.php", "/feed/x.php", "/chat/x.php", "/links/x.php"];

#[derive(Clone, Debug)]
pub struct Clients {
    pub request: Request,
    pub per_second: f64,
    /// How likely each node is to get a request.
    pub weights: Vec<f64>,
    /// The seconds for which a level of traffic lasts, and the factor of the low level. The high one is 4.
    pub bursts: Option<(i64, f64)>,
    pub during: Range<i64>,
}

#[derive(Clone, Debug)]
pub struct Traffic {
    pub seed: u64,
    pub clients: Vec<Clients>,
    /// The application that fails, the share of its requests, and the time.
    pub incident: Option<(&'static str, f64, Range<i64>)>,
    /// See [`World::background`].
    pub background: (u16, f64),
}

impl Clients {
    pub fn steady(path: &'static str, per_second: f64, weights: &[f64]) -> Self {
        Clients {
            request: Request {
                node: 0,
                client: Ipv4Addr::new(10, 0, 0, 1),
                path,
                key: KEYS[0],
                wants_upgrade: false,
                has_tenant: false,
                is_cross_origin: false,
                server_name: None,
                holds_s: 0,
                luck: [0.0; 4],
            },
            per_second,
            weights: weights.to_vec(),
            bursts: None,
            during: ALWAYS,
        }
    }
}

impl Traffic {
    /// `application` is the one that the change concerns, so most incidents and bad clients concern it too.
    pub fn generate(random: &mut SmallRng, nodes: usize, application: &'static str) -> Traffic {
        let uneven: Vec<f64> = (0..nodes).map(|_| random.random_range(0.15..1.0)).collect();
        let balancer = if random.random_bool(0.5) {
            uneven
        } else {
            vec![1.0; nodes]
        };
        let stickiness = *[0.0, 0.0, 0.3, 1.0].choose(random).unwrap();
        let burstiness = *[0.0, 0.0, 0.3, 1.0].choose(random).unwrap();
        let group = |random: &mut SmallRng, path, rates: Range<f64>, stickiness: f64| {
            let per_second = random.random_range(rates.start.ln()..rates.end.ln()).exp();
            let mut clients = Clients::steady(path, per_second, &balancer);
            if random.random_bool(stickiness) {
                let own = random.random_range(0..nodes);
                clients.weights = (0..nodes).map(|node| f64::from(node == own)).collect();
            }
            if random.random_bool(burstiness) {
                clients.bursts = Some((random.random_range(3..15), random.random_range(0.1..1.0)));
            }
            clients.request.key = KEYS.choose(random).unwrap();
            clients.request.has_tenant = random.random_bool(0.3);
            clients.request.is_cross_origin = random.random_bool(0.3);
            clients.request.server_name = *[None, None, Some("www.test"), Some("shop.test")]
                .choose(random)
                .unwrap();
            clients
        };
        let mut clients = Vec::new();
        for (path, groups, rates) in [
            ("/shop/list", 3, 0.2..8.0),
            ("/shop/item", 1, 0.2..8.0),
            ("/shop/list/export", 1, 0.1..1.0),
            ("/shop/cart/1", 2, 0.1..2.0),
            ("/shop/admin", 1, 0.02..0.8),
            ("/feed/poll", 2, 0.3..3.0),
            ("/chat/socket", 2, 0.1..3.0),
            ("/chat/page", 1, 0.05..3.0),
            ("/links/x", 2, 0.2..4.0),
        ] {
            if path[1..].starts_with(application) || random.random_bool(0.25) {
                for _ in 0..groups {
                    let mut own = group(random, path, rates.clone(), stickiness);
                    own.request.wants_upgrade = path == "/chat/socket";
                    own.request.holds_s = match path {
                        "/feed/poll" => random.random_range(3..26),
                        "/shop/list/export" => 3,
                        "/chat/socket" => 20,
                        _ => 0,
                    };
                    clients.push(own);
                }
            }
        }
        let mut traffic = Traffic {
            seed: random.random(),
            clients,
            incident: None,
            background: (500, 0.0),
        };
        // Two in three clusters are quiet, with 1 to 10 requests a second for the application.
        if random.random_ratio(2, 3) {
            let factor = 10f64.powf(random.random()) / traffic.rate_of(application);
            traffic
                .clients
                .iter_mut()
                .for_each(|own| own.per_second *= factor);
        }
        let scanned = SCANNED.iter().find(|path| path[1..].starts_with(application));
        for path in [scanned.unwrap(), "/x.php", "/shop/list"] {
            if random.random_bool(0.25) {
                let mut own = group(random, path, 0.3..10.0, 0.6);
                if path == "/shop/list" {
                    own.request.key = "old-key";
                }
                if random.random_bool(0.4) {
                    own.during = period(random);
                }
                traffic.clients.push(own);
            }
        }
        let failing = if random.random_bool(0.6) {
            application
        } else {
            "shop"
        };
        traffic.incident = random
            .random_bool(0.2)
            .then(|| (failing, random.random_range(0.2..1.2), period(random)));
        traffic.background = (
            *[500, 500, 503, 404].choose(random).unwrap(),
            *[0.0, 0.02, 0.07, 0.07].choose(random).unwrap(),
        );
        // Behind a load balancer that troop does not trust, all clients have the same address.
        if random.random_bool(0.8) {
            (1..)
                .zip(&mut traffic.clients)
                .for_each(|(number, own)| own.request.client = Ipv4Addr::new(10, 0, 0, number));
        }
        traffic
    }

    pub fn requests_at(&self, second: i64) -> Vec<Request> {
        let random_at = |salt: u64, time: i64| {
            SmallRng::seed_from_u64(self.seed ^ (salt << 32).wrapping_add_signed(time + 10_000))
        };
        let (mut random, mut requests) = (random_at(0, second), Vec::new());
        for (number, clients) in (1..)
            .zip(&self.clients)
            .filter(|(_, own)| own.during.contains(&second))
        {
            let factor = clients.bursts.map_or(1.0, |(lasts_s, low)| {
                if random_at(number, second.div_euclid(lasts_s)).random_bool(0.25) {
                    4.0
                } else {
                    low
                }
            });
            // The gaps between independent requests are distributed exponentially.
            let mut time = 0.0;
            loop {
                time -= (1.0 - random.random::<f64>()).ln() / (clients.per_second * factor);
                if time >= 1.0 {
                    break;
                }
                let mut left = random.random::<f64>() * clients.weights.iter().sum::<f64>();
                let node = clients.weights.iter().position(|weight| {
                    left -= weight;
                    left < 0.0
                });
                let luck = random.random();
                requests.push((
                    time,
                    Request {
                        node: node.unwrap_or(0),
                        luck,
                        ..clients.request
                    },
                ));
            }
        }
        requests.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        requests.into_iter().map(|(_, request)| request).collect()
    }

    pub fn set_second(&self, world: &mut World, second: i64) {
        let incident = self
            .incident
            .as_ref()
            .filter(|(.., during)| during.contains(&second));
        world.incident = incident.map(|(application, share, _)| (*application, *share));
        (world.second, world.background) = (second, self.background);
    }

    /// The mean number of requests per second for an application.
    pub fn rate_of(&self, application: &str) -> f64 {
        let own = self
            .clients
            .iter()
            .filter(|own| own.request.path[1..].starts_with(application));
        own.map(|own| own.per_second * own.bursts.map_or(1.0, |(_, low)| 1.0 + 0.75 * low))
            .sum()
    }
}

/// It begins around the change. One in six does not end.
fn period(random: &mut SmallRng) -> Range<i64> {
    let start = random.random_range(-90..60);
    start..if random.random_ratio(1, 6) {
        i64::MAX
    } else {
        start + random.random_range(5..90)
    }
}
