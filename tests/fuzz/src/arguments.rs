//! Arguments of the Admin API in queries, forms, multipart and JSON. The input is a digit that chooses the entity, a
//! query, the `Content-Type` and the body, each on a line.
//!
//! No input gives a 5xx. The entity that arguments create is accepted as JSON too, and stays the same.

// The node behind the Admin API.
#[allow(dead_code)]
#[path = "../../../node/control/admin/tests/support/member_control.rs"]
pub(crate) mod member_control;
#[allow(dead_code)]
#[path = "../../../node/control/admin/tests/support/single_node.rs"]
pub(crate) mod single_node;

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, Uri, header::CONTENT_TYPE};
use serde_json::Value;
use single_node::SingleNode;
use std::{
    cell::RefCell,
    sync::{Arc, LazyLock},
};
use troop_admin::{Admin, AdminParts, Options};
use troop_catalog::Catalog;
use troop_plugin_api::Plugin as _;
use troop_plugins_ai::ai_proxy::AiProxy;
use troop_plugins_auth::key_auth::KeyAuth;
use troop_schema::{Field, PluginSchema, Registry};
use troop_store::MemoryStore;

const COLLECTIONS: [&str; 5] = ["services", "routes", "upstreams", "plugins", "consumers"];

static CATALOG: LazyLock<Arc<Catalog>> = LazyLock::new(|| {
    let rule = Field::record(vec![
        ("on", Field::boolean()),
        ("codes", Field::set(Field::integer())),
    ]);
    let fields = vec![
        ("rules", Field::array(rule)),
        (
            "limits",
            Field::map(Field::string(), Field::array(Field::number())),
        ),
    ];
    let plugins = vec![
        KeyAuth.schema(),
        AiProxy.schema(),
        PluginSchema::new("nested", fields),
    ];
    let registry = Registry::new(plugins).expect("plugin names are unique");
    Arc::new(Catalog::new(Arc::new(registry)))
});

thread_local! {
    /// An Admin API whose store is still empty. Most inputs are refused, and leave it so.
    static UNUSED: RefCell<Option<Arc<Admin>>> = const { RefCell::new(None) };
}

pub fn check(bytes: &[u8]) {
    let lines = Vec::from_iter(bytes.splitn(4, |byte| *byte == b'\n'));
    let [&[entity], query, content_type, body] = lines[..] else {
        return;
    };
    let path = COLLECTIONS[usize::from(entity.wrapping_sub(b'0')) % COLLECTIONS.len()];
    let uri = Uri::try_from([b"/", path.as_bytes(), b"?", query].concat());
    let (Ok(uri), Ok(content_type)) = (uri, HeaderValue::from_bytes(content_type)) else {
        return;
    };
    let admin = UNUSED.take().unwrap_or_else(empty_admin);
    call(&admin, Request::get(uri), Vec::new());
    let request = Request::post(format!("/{path}")).header(CONTENT_TYPE, content_type);
    let (StatusCode::CREATED, mut created) = call(&admin, request, body.to_vec()) else {
        return UNUSED.set(Some(admin));
    };
    let own = format!("/{path}/{}", created["id"].as_str().expect("an id"));
    let request = Request::put(own).header(CONTENT_TYPE, "application/json");
    let (_, mut again) = call(&admin, request, created.to_string().into_bytes());
    for entity in [&mut created, &mut again] {
        entity["created_at"].take();
        entity["updated_at"].take();
    }
    assert_eq!(again, created);
}

fn empty_admin() -> Arc<Admin> {
    let store = troop_admin::ConfigStore::alone(Arc::new(MemoryStore::new()));
    let node = SingleNode::new(store.clone(), Vec::new());
    crate::runtime::run(async {
        Admin::new(AdminParts {
            store,
            catalog: Arc::clone(&CATALOG).into(),
            serving: node.clone(),
            cluster: node.clone(),
            node_info: node,
            options: Options::default(),
        })
    })
}

fn call(admin: &Admin, request: http::request::Builder, body: Vec<u8>) -> (StatusCode, Value) {
    let request = request.body(Bytes::from(body)).expect("a valid head");
    let response = crate::runtime::run(admin.respond(request));
    let body = response.body().as_bytes().cloned().unwrap_or_default();
    assert!(!response.status().is_server_error(), "{body:?}");
    (
        response.status(),
        serde_json::from_slice(&body).unwrap_or_default(),
    )
}
