//! What a script adds to a request: the same header is set by a plugin in Rust and by a `pre-function`.

use crate::cpu_clock::CpuClock;
use criterion::Criterion;
use http::{HeaderName, HeaderValue};
use serde_json::json;
use troop_lua::{Options, Runtime, plugins};
use troop_plugin_api::{AccessResult, Exchange, Handler, Phases};
use troop_plugins_testing::{TestExchange, configured};

struct InRust;

impl Handler for InRust {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        let (name, value) = (HeaderName::from_static("x-a"), HeaderValue::from_static("b"));
        exchange.request.set_header(name, value);
        AccessResult::CONTINUE
    }
}

pub fn benches(criterion: &mut Criterion<CpuClock>) {
    let runtime = Runtime::new(Options::default());
    let plugin = &plugins(&runtime)[0];
    let script = "kong.service.request.set_header('X-A', 'b')";
    let in_lua = configured(&**plugin, json!({ "access": [script] }));
    let exchange = TestExchange {
        target: "/",
        ..TestExchange::default()
    };
    for (name, handler) in [("Rust", &InRust as &dyn Handler), ("Lua", &*in_lua)] {
        criterion.bench_function(&format!("lua/one header set in {name}"), |bencher| {
            bencher.iter(|| exchange.run(handler));
        });
    }
}
