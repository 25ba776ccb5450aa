//! Plugins whose code is in the store, compiled by a loader for which the code is the answer to every request.

use crate::{
    harness::{TestGateway, options},
    raw_client::get,
};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use troop_catalog::{CatalogError, PluginCode, PluginCodeError};
use troop_gateway::Plugins;
use troop_plugin_api::{
    AccessResult, Action, Exchange, Handler, Misconfigured, Phases, Plugin, PluginFiles, PluginLoader, Reply,
    ReplyBody, Setup,
};
use troop_schema::{PluginSchema, Registry, WriteContext};
use troop_store::{Op, Outcome, RequestId, Revision, WritableStore, read};

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct Answer(String);

impl Handler for Answer {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, _: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::Done(Ok(Action::Respond(Box::new(Reply {
            status: 200,
            headers: Vec::new(),
            body: ReplyBody::Exact {
                content_type: None,
                bytes: self.0.clone().into(),
            },
        }))))
    }
}

impl Plugin for Answer {
    fn name(&self) -> &'static str {
        "answer"
    }

    fn priority(&self) -> i32 {
        1
    }

    fn schema(&self) -> PluginSchema {
        PluginSchema::new("answer", Vec::new())
    }

    fn configure(&self, _: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(self.clone()))
    }
}

pub struct Loader;

impl PluginLoader for Loader {
    fn load(&self, _: &str, files: &PluginFiles) -> Result<Arc<dyn Plugin>, String> {
        match files["code"].as_str() {
            "broken" => Err("code:1: broken".to_owned()),
            text => Ok(Arc::new(Answer(text.to_owned()))),
        }
    }
}

async fn start() -> TestGateway {
    let registry = Arc::new(Registry::new(Vec::new()).expect("a registry"));
    let plugins = Plugins::new(registry, Vec::new()).with_loader(Arc::new(Loader), ["cors".to_owned()]);
    TestGateway::with(options(), plugins).await
}

/// Stores the code as a node does on which it can be compiled.
pub async fn upload(gateway: &TestGateway, name: &str, text: &str) {
    let code = PluginCode {
        name: name.to_owned(),
        version: "1.0.0".to_owned(),
        priority: 1,
        files: BTreeMap::from([("code".to_owned(), text.to_owned())]),
        created_at: 1,
        updated_at: 1,
    };
    let ops = prepared(gateway, &code).expect("ops");
    gateway.commit(Vec::new(), ops, Vec::new()).await;
}

fn prepared(gateway: &TestGateway, code: &PluginCode) -> Result<Vec<Op>, PluginCodeError> {
    let mut random = || [1; 16];
    let mut context = WriteContext::new(1_000, &mut random);
    let schema = PluginSchema::new("answer", Vec::new());
    let registry = gateway.catalog().registry().with_plugins(vec![schema]);
    let catalog = troop_catalog::Catalog::new(Arc::new(registry.expect("a registry")));
    read(&*gateway.store, |view| catalog.put_code(view, code, &mut context))
}

async fn answer(gateway: &TestGateway) -> String {
    get(gateway.address(), "/x", "").await.text()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_code_is_served_at_its_revision() {
    let gateway = start().await;
    gateway.route("/x", None, json!({})).await;
    upload(&gateway, "answer", "one").await;
    gateway.insert("plugins", json!({"name": "answer"})).await;
    assert_eq!(answer(&gateway).await, "one");
    upload(&gateway, "answer", "two").await;
    assert_eq!(answer(&gateway).await, "two");
    gateway.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn code_that_cannot_be_compiled_fails_the_requests_of_its_instances() {
    let gateway = start().await;
    gateway.route("/x", None, json!({})).await;
    upload(&gateway, "answer", "one").await;
    gateway.insert("plugins", json!({"name": "answer"})).await;
    upload(&gateway, "answer", "broken").await;
    upload(&gateway, "cors", "reserved").await;
    assert_eq!(get(gateway.address(), "/x", "").await.status, 500);
    let status = gateway.gateway.status();
    let errors = status.plugins().errors();
    assert_eq!(errors["answer"], "code:1: broken");
    assert!(
        errors["cors"].contains("another plugin of that name"),
        "{errors:?}"
    );
    assert!(gateway.catalog().registry().plugin("answer").is_none());
    upload(&gateway, "answer", "three").await;
    assert_eq!(answer(&gateway).await, "three");
    assert!(status.plugins().errors().contains_key("cors"));
    gateway.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_is_prepared_again_if_the_first_code_comes_before_it() {
    let registry = Registry::new(vec![PluginSchema::new("other", Vec::new())]);
    let plugins = Plugins::new(Arc::new(registry.expect("a registry")), Vec::new());
    let gateway = TestGateway::with(options(), plugins.with_loader(Arc::new(Loader), [])).await;
    let mut random = || [1; 16];
    let mut context = WriteContext::new(1_000, &mut random);
    let body = json!({"name": "other"}).as_object().cloned().expect("an object");
    let prepared = read(&*gateway.store, |view| {
        gateway.catalog().insert(view, "plugins", body, &mut context)
    });
    upload(&gateway, "answer", "one").await;
    let request = RequestId {
        client: 2,
        sequence: 1,
    };
    let txn = prepared.expect("a prepared write").into_txn(request, 1, "test");
    let outcome = gateway.store.propose(txn, TIMEOUT).await;
    assert!(matches!(outcome, Ok(Outcome::Refused { .. })), "{outcome:?}");
    gateway.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_written_only_with_the_schemas_of_the_latest_code() {
    let gateway = start().await;
    let before = gateway.catalog();
    upload(&gateway, "answer", "one").await;
    let mut random = || [1; 16];
    let mut context = WriteContext::new(1_000, &mut random);
    let body = json!({"name": "answer"}).as_object().cloned().expect("an object");
    let refused = read(&*gateway.store, |view| {
        before.insert(view, "plugins", body, &mut context).map(|_| ())
    });
    let Err(CatalogError::OtherPlugins(revision)) = refused else {
        panic!("{refused:?}");
    };
    assert!(revision > Revision::ZERO);
    // The write of one that was prepared before the code changed is refused.
    let catalog = gateway.catalog();
    let body = json!({"name": "answer"}).as_object().cloned().expect("an object");
    let prepared = read(&*gateway.store, |view| {
        catalog.insert(view, "plugins", body, &mut context)
    });
    let prepared = prepared.expect("a prepared write");
    upload(&gateway, "answer", "two").await;
    let request = RequestId {
        client: 2,
        sequence: 1,
    };
    let outcome = gateway
        .store
        .propose(prepared.into_txn(request, 1, "test"), TIMEOUT)
        .await;
    assert!(matches!(outcome, Ok(Outcome::Refused { .. })), "{outcome:?}");
    gateway.close().await;
}
