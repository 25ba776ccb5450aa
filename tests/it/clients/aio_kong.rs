//! aio-kong, a Python client of the Admin API.

use super::{file, python, run, with_follower};

#[test]
#[ignore = "needs the Python clients"]
fn aio_kong_works_as_with_kong() {
    with_follower(|_, url| {
        let mut flows = python();
        flows.arg(file("aio_kong_flows.py")).arg(url);
        flows.arg(file("deck/shop.crt")).arg(file("deck/shop.key"));
        run(flows).expecting(0);
    });
}
