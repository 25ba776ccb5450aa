//! Tests the resolver's answers and how long they are cached.

use super::*;
use crate::{
    address::{AddressOrigin, ResolvedAddress, SrvRecord},
    machine::Files,
    resolution::weighted_round_robin,
};
use futures_util::FutureExt;
use troop_test_kit::name_server::{NameServer, Reply};

/// A machine with real sockets, whose search domain is `search.test`.
struct TestMachine;

impl Machine for TestMachine {
    fn read_files(&self) -> std::io::Result<Files> {
        Ok(Files {
            resolv_conf: "search search.test\noptions timeout:30".into(),
            ..Files::default()
        })
    }
}

/// A name server, and a resolver that asks it.
struct Site {
    names: NameServer,
    resolver: Arc<Resolver>,
}

impl Site {
    async fn start(replies: &[(&'static str, Reply)]) -> Site {
        Site::with_options(replies, &DnsOptions::default()).await
    }

    async fn with_options(replies: &[(&'static str, Reply)], options: &DnsOptions) -> Site {
        let names = NameServer::start(replies).await;
        let options = DnsOptions {
            name_servers: vec![names.address],
            query_timeout: Duration::MAX,
            ..options.clone()
        };
        Site {
            names,
            resolver: resolver_with(&options),
        }
    }

    async fn wait_until_expired(&self, name: &str) {
        let expiring = async {
            while !self.resolver.last(name).unwrap().is_expired {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(50), expiring).await.unwrap();
    }
}

fn resolver_with(options: &DnsOptions) -> Arc<Resolver> {
    Resolver::new(Handle::current(), options, Arc::new(TestMachine))
}

fn resolution_of(addresses: Vec<ResolvedAddress>) -> Resolution {
    Resolution::of(
        Answer {
            addresses,
            ..Answer::default()
        },
        TTL_MAX,
    )
}

/// Returns the last octet of each resolved address.
fn last(resolution: &Arc<Resolution>) -> Vec<u8> {
    let addresses = resolution.addresses().unwrap_or_default();
    let last = |address: &ResolvedAddress| match address.ip {
        std::net::IpAddr::V4(ip) => ip.octets()[3],
        std::net::IpAddr::V6(_) => 0,
    };
    addresses.iter().map(last).collect()
}

#[tokio::test]
async fn localhost_resolves_to_loopback_and_is_cached() {
    let resolver = resolver_with(&DnsOptions::default());
    assert!(resolver.cached("localhost").is_none());
    let resolution = resolver.resolve("localhost").await;
    assert!(
        resolution
            .next_untried(80, &[])
            .is_ok_and(|address| address.ip().is_loopback())
    );
    assert!(resolver.cached("localhost").is_some());
}

#[tokio::test]
async fn an_invalid_name_does_not_exist() {
    let server = Site::start(&[]).await;
    let resolution = server.resolver.resolve("nobody.test").await;
    assert_eq!(resolution.next_untried(80, &[]), Err(NameError::NotFound));
}

#[tokio::test]
async fn an_expired_address_is_not_used_while_a_new_one_is_available() {
    let server = Site::start(&[("moves.test", Reply::Address([10, 0, 0, 1], 0))]).await;
    assert_eq!(last(&server.resolver.resolve("moves.test").await), [1]);
    server
        .names
        .set_reply("moves.test", Reply::Address([10, 0, 0, 2], 0));
    server.wait_until_expired("moves.test").await;
    assert!(server.resolver.cached("moves.test").is_none());
    assert_eq!(last(&server.resolver.resolve("moves.test").await), [2]);
}

#[tokio::test]
async fn the_memory_of_a_task_is_reported_only_until_its_name_expires() {
    let server = Site::start(&[("once.test", Reply::Address([10, 0, 0, 1], 0))]).await;
    server.resolver.resolve("once.test").await;
    assert_eq!(server.resolver.held_bytes(), Part::DnsNames.entry_bytes());
    server.wait_until_expired("once.test").await;
    assert_eq!(server.resolver.held_bytes(), EXPIRED_BYTES);
}

#[tokio::test]
async fn an_expired_address_is_used_while_name_servers_fail_or_do_not_answer() {
    for reply in [Reply::ServerFailure, Reply::Silence] {
        let server = Site::start(&[("kept.test", Reply::Address([10, 0, 0, 1], 0))]).await;
        server.resolver.resolve("kept.test").await;
        server.names.set_reply("kept.test", reply.clone());
        server.wait_until_expired("kept.test").await;
        let begun = Instant::now();
        assert_eq!(
            last(&server.resolver.resolve("kept.test").await),
            [1],
            "{reply:?}"
        );
        assert!(begun.elapsed() < Duration::from_secs(30), "{reply:?}");
        assert!(
            server.resolver.cached("kept.test").is_some(),
            "other callers do not wait: {reply:?}"
        );
    }
}

#[tokio::test]
async fn a_second_request_does_not_wait_for_silent_name_servers() {
    let server = Site::start(&[("kept.test", Reply::Address([10, 0, 0, 1], 0))]).await;
    let resolution = server.resolver.resolve("kept.test").await;
    server.names.set_reply("kept.test", Reply::Silence);
    server.resolver.cached("kept.test");
    sleep(resolution.ttl * 2).await;
    let at_once = server.resolver.resolve("kept.test").now_or_never();
    assert_eq!(last(&at_once.expect("the stale answer")), [1]);
}

#[tokio::test]
async fn a_name_server_that_fails_says_nothing_about_the_name() {
    let server = Site::start(&[("unknown.test", Reply::ServerFailure)]).await;
    let resolution = server.resolver.resolve("unknown.test").await;
    assert!(matches!(
        resolution.next_untried(80, &[]),
        Err(NameError::Failed(_))
    ));
}

#[tokio::test]
async fn a_failure_for_one_type_of_addresses_says_nothing_about_the_name() {
    let server = Site::start(&[("half.test", Reply::Ipv4Failure)]).await;
    let resolution = server.resolver.resolve("half.test").await;
    assert!(matches!(
        resolution.next_untried(80, &[]),
        Err(NameError::Failed(_))
    ));
}

#[tokio::test]
async fn an_alias_has_the_addresses_of_its_target_and_no_others() {
    let server = Site::start(&[("alias.test", Reply::Alias([10, 0, 0, 1]))]).await;
    let resolution = server.resolver.resolve("alias.test").await;
    assert_eq!(last(&resolution), [1]);
    assert!(resolution.ttl_left() <= Duration::from_secs(5));
}

#[tokio::test]
async fn a_name_may_have_underscores() {
    let server = Site::start(&[("user_api.test", Reply::Address([10, 0, 0, 1], 60))]).await;
    assert_eq!(last(&server.resolver.resolve("user_api.test").await), [1]);
}

#[tokio::test]
async fn a_short_name_is_found_in_the_search_domains() {
    let server = Site::start(&[("web.search.test", Reply::Address([10, 0, 0, 1], 60))]).await;
    assert_eq!(last(&server.resolver.resolve("web").await), [1]);
    assert!(last(&server.resolver.resolve("web.").await).is_empty());
}

#[tokio::test]
async fn a_name_in_consul_has_the_port_of_its_service() {
    let server = Site::start(&[
        ("web.service.consul", Reply::Hosts(&["node.test."])),
        ("node.test", Reply::Address([10, 0, 0, 1], 60)),
    ])
    .await;
    let resolution = server.resolver.resolve("web.service.consul").await;
    let address = resolution.next_untried(8_080, &[]);
    assert_eq!(address, Ok(([10, 0, 0, 1], 80).into()));
}

#[tokio::test]
async fn an_srv_record_may_name_an_address() {
    let server = Site::start(&[("_http._tcp.shop.test", Reply::Hosts(&["10.0.0.7."]))]).await;
    assert_eq!(last(&server.resolver.resolve("_http._tcp.shop.test").await), [7]);
}

#[tokio::test]
async fn the_host_of_an_srv_record_may_be_only_in_the_additional_section() {
    for reply in [Reply::Refusal, Reply::Silence, Reply::Hosts(&[])] {
        let service = Reply::HostWithAddress("node.test.", [10, 0, 0, 7]);
        let server = Site::start(&[("_http._tcp.shop.test", service), ("node.test", reply)]).await;
        let resolution = server.resolver.resolve("_http._tcp.shop.test").await;
        assert_eq!(last(&resolution), [7]);
        assert!(resolution.ttl_left() <= Duration::from_secs(5));
    }
}

#[tokio::test]
async fn an_srv_host_without_an_answer_does_not_delay_the_others() {
    let server = Site::start(&[
        (
            "_http._tcp.shop.test",
            Reply::Hosts(&["silent.test.", "b.test.", "c.test."]),
        ),
        ("silent.test", Reply::Silence),
        ("b.test", Reply::Address([10, 0, 0, 2], 60)),
        ("c.test", Reply::Address([10, 0, 0, 3], 60)),
    ])
    .await;
    let begun = Instant::now();
    let resolution = server.resolver.resolve("_http._tcp.shop.test").await;
    assert_eq!(last(&resolution), [2, 3]);
    assert!(begun.elapsed() < Duration::from_secs(30));
    assert!(
        resolution.ttl_left() <= RETRY_INTERVAL,
        "the silent host is looked up again soon"
    );
}

#[tokio::test]
async fn the_time_in_the_settings_applies_to_complete_answers() {
    let options = DnsOptions {
        valid_ttl: Some(Duration::from_secs(3_600)),
        ..DnsOptions::default()
    };
    let replies = [
        ("_http._tcp.shop.test", Reply::Hosts(&["broken.test.", "b.test."])),
        ("broken.test", Reply::ServerFailure),
        ("b.test", Reply::Address([10, 0, 0, 2], 60)),
    ];
    let server = Site::with_options(&replies, &options).await;
    let host = server.resolver.resolve("b.test").await;
    assert!(host.ttl_left() > Duration::from_secs(60));
    let service = server.resolver.resolve("_http._tcp.shop.test").await;
    assert_eq!(last(&service), [2]);
    assert!(
        service.ttl_left() <= RETRY_INTERVAL,
        "the host without an answer is looked up again soon"
    );
}

#[test]
fn addresses_are_used_in_turn() {
    let address = |text: &str| ResolvedAddress::of(text.parse().expect("an ip"));
    let resolution = resolution_of(vec![address("10.0.0.1"), address("10.0.0.2")]);
    let seen: Vec<String> = (0..4)
        .map(|_| {
            resolution
                .next_untried(80, &[])
                .expect("a resolved")
                .ip()
                .to_string()
        })
        .collect();
    assert_eq!(seen, ["10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.2"]);
}

#[test]
fn a_retry_goes_to_another_address() {
    let resolution = resolution_of(vec![resolved(1, None), resolved(2, None)]);
    let [first, second] = [1, 2].map(|last| SocketAddr::from(([10, 0, 0, last], 80)));
    assert_eq!(resolution.next_untried(80, &[]), Ok(first));
    assert_eq!(resolution.next_untried(80, &[second]), Ok(first));
    assert_eq!(resolution.next_untried(80, &[first]), Ok(second));
    assert_eq!(resolution.next_untried(80, &[first, second]), Ok(second));
}

fn resolved(last: u8, service: Option<(u16, u16)>) -> ResolvedAddress {
    ResolvedAddress {
        ip: [10, 0, 0, last].into(),
        origin: service.map_or(AddressOrigin::Host, |(port, weight)| {
            AddressOrigin::Service(SrvRecord {
                port,
                weight,
                name: "h.test".into(),
            })
        }),
    }
}

fn picks(addresses: &[ResolvedAddress], count: usize) -> Vec<Option<usize>> {
    let at = |turn| {
        let found = weighted_round_robin(addresses, turn)?;
        addresses.iter().position(|address| address == found)
    };
    (0..count).map(at).collect()
}

#[test]
fn srv_addresses_are_used_by_weight() {
    assert_eq!(picks(&[], 1), [None]);
    let plain = [resolved(1, None), resolved(2, None)];
    assert_eq!(picks(&plain, 4), [Some(0), Some(1), Some(0), Some(1)]);
    let weighted = [resolved(1, Some((80, 2))), resolved(2, Some((80, 0)))];
    assert_eq!(picks(&weighted, 4), [Some(0), Some(0), Some(1), Some(0)]);
}

#[test]
fn an_srv_record_with_port_zero_uses_the_port_of_the_target() {
    assert_eq!(resolved(1, Some((81, 1))).port_or(80), 81);
    assert_eq!(resolved(1, Some((0, 1))).port_or(80), 80);
    assert_eq!(resolved(1, None).port_or(80), 80);
}

#[tokio::test]
async fn a_failure_does_not_lead_to_the_next_search_domain_but_a_refusal_does() {
    for (reply, expected) in [
        (Reply::ServerFailure, vec![]),
        (Reply::Ipv4Failure, vec![]),
        (Reply::Refusal, vec![9]),
    ] {
        let other = ("web.test.search.test", Reply::Address([10, 0, 0, 9], 60));
        let server = Site::start(&[("web.test", reply.clone()), other]).await;
        assert_eq!(
            last(&server.resolver.resolve("web.test").await),
            expected,
            "{reply:?}"
        );
    }
}

#[tokio::test]
async fn an_srv_host_keeps_its_address_while_its_lookup_fails() {
    for reply in [Reply::ServerFailure, Reply::Silence] {
        let server = Site::start(&[
            ("_http._tcp.shop.test", Reply::Hosts(&["b.test.", "c.test."])),
            ("b.test", Reply::Address([10, 0, 0, 2], 0)),
            ("c.test", Reply::Address([10, 0, 0, 3], 0)),
        ])
        .await;
        let before = server.resolver.resolve("_http._tcp.shop.test").await;
        server.names.set_reply("b.test", reply);
        server.names.set_reply("c.test", Reply::Address([10, 0, 0, 4], 0));
        before.replaced().await;
        assert_eq!(
            last(&server.resolver.resolve("_http._tcp.shop.test").await),
            [2, 4]
        );
    }
}

#[tokio::test]
async fn the_next_name_server_is_asked_if_one_is_silent_fails_or_refuses() {
    let reserve = NameServer::start(&[("a.test", Reply::Address([192, 0, 2, 1], 60))]).await;
    for reply in [Reply::Silence, Reply::ServerFailure, Reply::Refusal] {
        let first = NameServer::start(&[("a.test", reply.clone())]).await;
        let resolver = resolver_with(&DnsOptions {
            name_servers: vec![first.address, reserve.address],
            query_timeout: Duration::from_secs(if matches!(reply, Reply::Silence) { 2 } else { 60 }),
            ..DnsOptions::default()
        });
        assert_eq!(last(&resolver.resolve("a.test.").await), [1], "{reply:?}");
    }
}

#[tokio::test]
async fn a_failure_that_the_last_answer_hides_is_named_until_it_ends() {
    let address = Reply::Address([10, 0, 0, 1], 0);
    let site = Site::start(&[("kept.search.test", address.clone())]).await;
    let wait_for = async |is_named: bool| {
        let waiting = async {
            while site.resolver.lasting_failure().is_some() != is_named {
                assert_eq!(last(&site.resolver.resolve("kept").await), [1]);
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(Duration::from_secs(50), waiting).await.unwrap();
    };
    site.resolver.resolve("kept").await;
    assert_eq!(site.resolver.lookup_counts().failed, 0);
    site.names.set_reply("kept.search.test", Reply::ServerFailure);
    wait_for(true).await;
    let failure = site.resolver.lasting_failure().unwrap();
    for part in [
        "of kept fail",
        "kept.search.test",
        &site.names.address.to_string(),
    ] {
        assert!(failure.contains(part), "{failure}");
    }
    assert!(site.resolver.lookup_counts().failed > 0);
    site.names.set_reply("kept.search.test", address);
    wait_for(false).await;
}

#[tokio::test]
async fn configured_names_are_cached_beyond_the_limit_and_leave_room_for_others() {
    let resolver = resolver_with(&DnsOptions::default());
    let is_cached = async |origin, name: String| {
        resolver.resolve_from(origin, &name).await;
        resolver.cached(&name).is_some()
    };
    for number in 0..=resolver.names_max {
        assert!(is_cached(NameOrigin::Configuration, format!("target-{number}.localhost")).await);
    }
    for number in 0..resolver.names_max {
        assert!(is_cached(NameOrigin::Plugin, format!("chosen-{number}.localhost")).await);
    }
    assert!(!is_cached(NameOrigin::Plugin, "surplus.localhost".into()).await);
    assert!(is_cached(NameOrigin::Configuration, "service.localhost".into()).await);
}

#[tokio::test]
async fn without_a_listed_name_server_the_local_one_is_asked() {
    let resolver = resolver_with(&DnsOptions::default());
    assert_eq!(resolver.name_servers(), ["127.0.0.1:53".parse().unwrap()]);
}

#[tokio::test]
async fn all_instances_are_found_although_the_server_silently_cuts_datagrams() {
    for count in [10, 100] {
        let site = Site::start(&[("shop.service.consul", Reply::Instances(count))]).await;
        let mut found = last(&site.resolver.resolve("shop.service.consul").await);
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..count));
    }
}

#[tokio::test]
async fn a_server_that_rejects_edns_is_asked_without_it() {
    let site = Site::start(&[("old.test", Reply::AddressWithoutEdns([10, 0, 0, 7]))]).await;
    assert_eq!(last(&site.resolver.resolve("old.test").await), [7]);
}

#[tokio::test]
async fn a_configured_name_that_has_never_been_resolved_is_named_after_one_request() {
    let site = Site::start(&[("new.search.test", Reply::ServerFailure)]).await;
    site.resolver.resolve_from(NameOrigin::Configuration, "new").await;
    let waiting = async {
        while site.resolver.lasting_failure().is_none() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(50), waiting).await.unwrap();
}
