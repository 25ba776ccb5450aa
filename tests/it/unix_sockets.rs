//! The proxy, the Admin API, the status API and the commands over unix sockets.

use std::{
    fs,
    io::{Read, Write},
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{Path, PathBuf},
};
use troop_tests::{
    deadline::{DEADLINE, eventually},
    node::Node,
    program,
};

/// Sends a GET and returns the raw response.
fn get(path: &Path, target: &str) -> String {
    let mut line = UnixStream::connect(path).expect("the socket accepts connections");
    let request = format!("GET {target} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    line.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = String::new();
    line.read_to_string(&mut response).expect("a response");
    response
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

/// A node with unix sockets besides its usual addresses. One socket file exists already, as after a crash.
fn node(home: &Path) -> (Node, [PathBuf; 3]) {
    let paths = ["proxy", "admin", "status"].map(|name| home.join(format!("{name}.sock")));
    drop(std::os::unix::net::UnixListener::bind(&paths[0]).expect("a socket"));
    // A process that another test starts has the socket, too, until it runs its program.
    eventually(DEADLINE, "nobody listens", || {
        UnixStream::connect(&paths[0]).err().ok_or("a connection")
    });
    let at = |path: &PathBuf| format!("unix:{}", path.display());
    let mut node = Node::new("alone", &[("drain_notice", "0s")]);
    let addresses = node.addresses();
    node.set("proxy_listen", &format!("{}, {}", addresses.proxy, at(&paths[0])));
    node.set("admin_listen", &format!("{}, {}", addresses.admin, at(&paths[1])));
    node.set("status_listen", &format!("{} mode=0660", at(&paths[2])));
    (node, paths)
}

#[test]
fn a_node_listens_on_unix_sockets_and_removes_them_when_it_stops() {
    let home = tempfile::tempdir().expect("a directory");
    let (mut node, [proxy, admin, status]) = node(home.path());
    node.start();
    node.wait_healthy();
    assert!(get(&proxy, "/").contains("no Route matched"), "the proxy answers");
    assert!(
        get(&admin, "/services").contains("\"data\":[]"),
        "the Admin API answers"
    );
    assert!(
        get(&status, "/status/ready").contains("ready"),
        "the status API answers"
    );
    // Access to the Admin API is access to the cluster, so only the owner gets it.
    assert_eq!(
        [&proxy, &admin, &status].map(|path| mode(path)),
        [0o666, 0o600, 0o660]
    );

    let mut second = Node::new("second", &[]);
    second.set("proxy_listen", &format!("unix:{}", proxy.display()));
    let refused = second.start_refused();
    assert!(
        refused.stderr.contains("another process listens there"),
        "{refused:?}"
    );
    assert!(
        get(&proxy, "/").contains("no Route matched"),
        "the first one still answers"
    );

    let address = format!("unix:{}", admin.display());
    let output = program::run(&["health", "--admin", &address]).expecting(0);
    assert_eq!(output.stdout, "healthy\n");
    program::run(&["stop", "--admin", &address]).expecting(0);
    node.wait_exit();
    for path in [proxy, admin, status] {
        assert!(!path.exists(), "{} is left", path.display());
    }
}
