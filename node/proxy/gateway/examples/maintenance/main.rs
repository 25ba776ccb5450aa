//! A gateway with one additional plugin and its configuration in memory, to try out a plugin by hand.
//!
//! `cargo run -p troop-gateway --example maintenance -- 127.0.0.1:8000 http://127.0.0.1:9000` proxies
//! everything to the second address; writes are rejected.

mod plugin;

use serde_json::{Value, json};
use std::{
    error::Error,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};
use troop_catalog::Catalog;
use troop_gateway::{Gateway, GatewayOptions, ListenOptions, Plugins};
use troop_plugin_api::Plugin;
use troop_schema::{Registry, WriteContext};
use troop_store::{MemoryStore, read};
use troop_writer::{Author, ConfigStore, Writer};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let listen: SocketAddr = args.next().unwrap_or("127.0.0.1:8000".into()).parse()?;
    let origin = args.next().unwrap_or("http://127.0.0.1:9000".into());

    let plugins: Vec<Arc<dyn Plugin>> = vec![Arc::new(plugin::Maintenance)];
    let schemas = plugins.iter().map(|plugin| plugin.schema()).collect();
    let registry = Arc::new(Registry::new(schemas)?);
    let store = ConfigStore::alone(Arc::new(MemoryStore::new()));
    let writer = Writer::with_all_rights(&store, Arc::new(Catalog::new(Arc::clone(&registry))));
    const SERVICE: &str = "5e0c1a4e-0000-4000-8000-000000000001";
    for (number, (schema, body)) in (1..).zip([
        ("services", json!({"id": SERVICE, "url": origin})),
        ("routes", json!({"paths": ["/"], "service": {"id": SERVICE}})),
        ("plugins", json!({"name": "maintenance"})),
    ]) {
        insert(&writer, schema, &body, number).await?;
    }
    let options = GatewayOptions {
        listeners: vec![ListenOptions::plain(listen)],
        ..GatewayOptions::default()
    };
    let plugins = Arc::new(Plugins::new(registry, plugins));
    let gateway = Gateway::start(options, store, plugins).await?;
    tokio::signal::ctrl_c().await?;
    gateway.join(Duration::from_secs(10)).await;
    Ok(())
}

/// Like the Admin API: validates the entity and writes it in one transaction.
async fn insert(writer: &Writer, schema: &str, body: &Value, number: u64) -> Result<(), Box<dyn Error>> {
    let body = body.as_object().cloned().unwrap_or_default();
    let mut random = || u128::from(number).to_be_bytes();
    let now_ms = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut context = WriteContext::new(now_ms, &mut random);
    let plan = read(&*writer.store, |view| {
        let mut prepared = writer.catalog.insert(view, schema, body, &mut context)?;
        writer.plan_write(view, Author::new("example", None), &mut prepared)
    });
    plan?.commit().await?;
    Ok(())
}
