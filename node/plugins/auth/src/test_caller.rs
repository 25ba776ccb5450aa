//! A test wrapper that exposes the caller identity which a handler has recorded.

use http::HeaderName;
use std::sync::Arc;
use troop_plugin_api::{AccessResult, Exchange, Handler, Phases};
use troop_plugins_testing::TestResult;

pub(crate) struct ShowsCaller(pub Arc<dyn Handler>);

/// Returns every attribute that distinguishes the caller, each formatted as `KIND=VALUE;`.
pub(crate) fn caller(result: &TestResult) -> String {
    assert_eq!(result.refused(), None);
    result.edit("x-caller").flatten().expect("a caller").to_owned()
}

impl Handler for ShowsCaller {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        AccessResult::later(async move {
            let action = match self.0.access(exchange) {
                AccessResult::Done(action) => action,
                AccessResult::Later(future) => future.await,
            };
            let mut text = String::new();
            exchange
                .caller()
                .each_distinction(|kind, value| text += &format!("{kind}={};", value.escape_ascii()));
            let value = troop_stdx::header_value(text).expect("printable text");
            exchange
                .request
                .set_header(HeaderName::from_static("x-caller"), value);
            action
        })
    }
}
