//! A fake Kong for tests of `troop import`: an Admin API that serves collections from a JSON document.
//!
//! Pages are small whatever size is requested, so a reader that only takes the first page fails its test.
//! Other paths get 404, as with a Kong of another edition.

use crate::http_server::HttpServer;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;

/// Rows per page.
const PAGE_SIZE: usize = 2;

/// Its thread ends with the test process.
#[derive(Debug)]
pub struct FakeKong {
    address: SocketAddr,
}

impl FakeKong {
    /// Serves these collections: rows by path.
    pub fn start(collections: &Value) -> Self {
        let collections = collections.as_object().expect("rows by path").clone();
        let server = HttpServer::start(move |request| {
            let (status, document) = show(&request.target, &collections);
            (
                status,
                vec![("Content-Type", "application/json".to_owned())],
                document.to_string(),
            )
        });
        FakeKong {
            address: server.address(),
        }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

fn show(target: &str, collections: &Map<String, Value>) -> (u16, Value) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if path == "/" {
        let configuration = json!({"database": "postgres"});
        return (
            200,
            json!({"version": "3.9.0.1-enterprise-edition", "configuration": configuration}),
        );
    }
    match collections.get(path).and_then(Value::as_array) {
        Some(rows) => (200, page(path, rows, query)),
        None => (404, json!({"message": "Not found"})),
    }
}

fn page(path: &str, rows: &[Value], query: &str) -> Value {
    let start = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("offset=")?.parse().ok())
        .unwrap_or(0);
    let end = rows.len().min(start + PAGE_SIZE);
    let mut page = json!({"data": rows.get(start..end).unwrap_or_default(), "next": null});
    if end < rows.len() {
        page["offset"] = end.to_string().into();
        page["next"] = format!("{path}?offset={end}").into();
    }
    page
}
