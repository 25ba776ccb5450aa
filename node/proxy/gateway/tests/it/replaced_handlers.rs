//! Equal plugin instances share a handler, and a worker never drops a handler that has been replaced.

use crate::{
    harness::{TestGateway, options},
    origin::Origin,
    raw_client::{get, until},
};
use serde_json::json;
use std::{
    sync::{Arc, Mutex},
    thread,
};
use troop_plugin_api::{AccessResult, Exchange, Handler, Misconfigured, Phases, Plugin, Reply, Setup};
use troop_schema::{Field, PluginSchema};

/// The number of handlers that were created, and the names of the threads that have dropped one.
type Lives = Arc<Mutex<(usize, Vec<String>)>>;

struct Responding {
    lives: Lives,
    shares: bool,
}

struct Responder {
    lives: Lives,
    status: u16,
}

impl Plugin for Responding {
    fn name(&self) -> &'static str {
        "responding"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new(self.name(), vec![("status", Field::integer())])
    }

    fn shares_handlers(&self) -> bool {
        self.shares
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        self.lives.lock().expect("a lock").0 += 1;
        Ok(Arc::new(Responder {
            lives: Arc::clone(&self.lives),
            status: serde_json::from_value(setup.config["status"].clone()).expect("a status"),
        }))
    }
}

impl Handler for Responder {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(Ok(Reply::empty(self.status).into()))
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let name = thread::current().name().unwrap_or_default().to_owned();
        self.lives.lock().expect("a lock").1.push(name);
    }
}

async fn start(shares: bool) -> (TestGateway, Lives) {
    let lives = Lives::default();
    let plugin = Responding {
        lives: Arc::clone(&lives),
        shares,
    };
    (TestGateway::build(options(), vec![Arc::new(plugin)]).await, lives)
}

#[tokio::test]
async fn a_worker_never_drops_a_replaced_handler() {
    let ((gateway, lives), origin) = (start(false).await, Origin::start("a"));
    gateway.route_to("/", &origin, json!({})).await;
    let instance = json!({"name": "responding", "config": {"status": 400}});
    let instance = gateway.insert("plugins", instance).await;
    for status in 401..=410 {
        assert_eq!(get(gateway.address(), "/", "").await.status, status - 1);
        gateway
            .update("plugins", instance, json!({"config": {"status": status}}))
            .await;
    }
    until("the replaced handlers are dropped", async || {
        lives.lock().unwrap().1.len() == 10
    })
    .await;
    let threads = lives.lock().unwrap().1.clone();
    assert!(
        threads.iter().all(|name| !name.starts_with("worker-")),
        "{threads:?}"
    );
    gateway.close().await;
}

#[tokio::test]
async fn equal_instances_share_a_handler_only_if_their_plugin_allows_it() {
    for (shares, handlers) in [(true, 3), (false, 4)] {
        let ((gateway, lives), mut instances) = (start(shares).await, Vec::new());
        for (path, status) in [("/a", 401), ("/b", 401), ("/c", 402)] {
            let route = gateway.route(path, None, json!({})).await;
            let instance =
                json!({"name": "responding", "route": {"id": route}, "config": {"status": status}});
            instances.push(gateway.insert("plugins", instance).await);
        }
        gateway
            .update("plugins", instances[0], json!({"config": {"status": 403}}))
            .await;
        for (path, status) in [("/a", 403), ("/b", 401), ("/c", 402)] {
            assert_eq!(get(gateway.address(), path, "").await.status, status);
        }
        assert_eq!(lives.lock().unwrap().0, handlers);
        gateway.close().await;
    }
}
