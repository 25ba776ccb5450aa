//! Tests the resolver as plugins see it.

use super::*;
use std::time::Duration;
use troop_test_kit::name_server::{NameServer, Reply};

pub fn resolver_at(server: &NameServer) -> Arc<Resolver> {
    let options = DnsOptions {
        name_servers: vec![server.address],
        query_timeout: Duration::MAX,
        ..DnsOptions::default()
    };
    Resolver::new(Handle::current(), &options, Arc::default())
}

#[tokio::test]
async fn plugins_get_all_addresses_with_their_ports() {
    let server = NameServer::start(&[("a.test", Reply::Address([10, 0, 0, 1], 60))]).await;
    let names = PluginNames(resolver_at(&server));
    assert_eq!(
        names.resolve("a.test", 80).await,
        Ok(vec![([10, 0, 0, 1], 80).into()])
    );
    assert_eq!(names.resolve("gone.test", 80).await, Ok(Vec::new()));
}
