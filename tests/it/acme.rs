//! `acme` on real nodes, with pebble, the test authority of Let's Encrypt.

mod bind;
mod cloudflare;
mod route53;
mod wildcards;
mod zones;

use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use troop_tests::{
    admin::merged,
    cluster::{Cluster, with_cluster_and},
    curl::curl,
    deadline::{DEADLINE, eventually},
    http_server::HttpServer,
    node::Node,
    ports, program,
    tls_files::TlsFiles,
};

/// Checks the names of all hosts at these two addresses.
struct Authority {
    processes: Vec<Child>,
    directory: String,
    management: SocketAddr,
    roots: PathBuf,
}

/// The certificate of the authority's own API.
fn api_certificate() -> TlsFiles {
    let files = TlsFiles::make();
    files.add("api", "127.0.0.1");
    files
}

fn start(program: &str, arguments: &[&str], log: PathBuf) -> Child {
    let mut command = Command::new(program);
    // Otherwise it waits up to 15 seconds before it checks a name, does not check some known names again, and refuses
    // one of 20 calls by chance: three in a row end an order.
    command
        .env("PEBBLE_VA_NOSLEEP", "1")
        .env("PEBBLE_AUTHZREUSE", "0")
        .env("PEBBLE_ALTERNATE_ROOTS", "2")
        .env("PEBBLE_WFE_NONCEREJECT", "0")
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(fs::File::create(log).expect("a file"))
        .stderr(Stdio::null());
    let started = command.spawn();
    started.unwrap_or_else(|error| panic!("{program}: {error}; `./ci test --all` installs it"))
}

impl Authority {
    #[track_caller]
    fn start(api: &TlsFiles, http: SocketAddr, tls: SocketAddr) -> Self {
        Authority::start_with("pebble", api, http, tls, json!({}))
    }

    /// That of Debian has no renewal information and no profiles.
    #[track_caller]
    fn start_recent(api: &TlsFiles, http: SocketAddr, changes: Value) -> Self {
        let program = program::of_go("pebble").display().to_string();
        Authority::start_with(&program, api, http, ports::free(), changes)
    }

    #[track_caller]
    fn start_with(pebble: &str, api: &TlsFiles, http: SocketAddr, tls: SocketAddr, changes: Value) -> Self {
        let [dns, dns_management] = [(); 2].map(|()| ports::free());
        let names = [
            "-defaultIPv4=127.0.0.1",
            "-defaultIPv6=",
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
            &format!("-dns01={dns}"),
            &format!("-management={dns_management}"),
        ];
        let names = start("pebble-challtestsrv", &names, api.path("names.log"));
        let ports = json!({"httpPort": http.port(), "tlsPort": tls.port()});
        Authority::start_asking(pebble, api, dns, merged(ports, changes), vec![names])
    }

    /// A recent one that asks this name server, and reaches no node.
    #[track_caller]
    fn start_with_dns(api: &TlsFiles, dns: SocketAddr) -> Self {
        Authority::start_by_dns(&program::of_go("pebble").display().to_string(), api, dns)
    }

    /// The same with this program.
    #[track_caller]
    fn start_by_dns(pebble: &str, api: &TlsFiles, dns: SocketAddr) -> Self {
        let ports = json!({"httpPort": ports::free().port(), "tlsPort": ports::free().port()});
        Authority::start_asking(pebble, api, dns, ports, Vec::new())
    }

    #[track_caller]
    fn start_asking(
        pebble: &str,
        api: &TlsFiles,
        dns: SocketAddr,
        changes: Value,
        mut processes: Vec<Child>,
    ) -> Self {
        let [listen, management] = [(); 2].map(|()| ports::free());
        let file = |name: &str| api.path(name);
        let config = json!({
            "listenAddress": listen, "managementListenAddress": management, "certificate": file("api.pem"),
            "privateKey": file("api.key"),
        });
        let config = json!({"pebble": merged(config, changes)});
        fs::write(file("pebble.json"), config.to_string()).expect("a file");
        let path = file("pebble.json").display().to_string();
        processes.push(start(
            pebble,
            &["-config", &path, "-dnsserver", &dns.to_string()],
            file("pebble.log"),
        ));
        let authority = Authority {
            processes,
            directory: format!("https://{listen}/dir"),
            management,
            roots: file("roots.pem"),
        };
        eventually(DEADLINE, "the authority responds", || {
            let roots = curl(&["--insecure", &format!("https://{management}/roots/0")])?;
            fs::write(&authority.roots, roots).map_err(|error| error.to_string())
        });
        authority
    }

    /// Says from now on that the certificate which a node has for this name is due.
    fn ask_for_renewal(&self, name: &str, node: SocketAddr) {
        let window =
            json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}});
        let advice = json!({"Certificate": chain(name, node), "ARIResponse": window.to_string()});
        let url = format!("https://{}/set-renewal-info/", self.management);
        curl(&["--insecure", "--fail", "--data", &advice.to_string(), &url]).expect("a response");
    }

    /// Gets a page over https, with the certificate that a node has for this name.
    fn fetch(&self, name: &str, node: SocketAddr) -> Result<String, String> {
        let roots = self.roots.display().to_string();
        let at = format!("{name}:{}:127.0.0.1", node.port());
        let url = format!("https://{name}:{}/", node.port());
        curl(&[
            "--cacert",
            &roots,
            "--resolve",
            &at,
            "--write-out",
            "%{http_code}",
            &url,
        ])
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        self.processes.iter_mut().for_each(program::end);
    }
}

/// Restarts the nodes with a listener for TLS each, and returns the addresses of these.
fn with_tls(cluster: &mut Cluster) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for number in cluster.numbers() {
        let (node, tls) = (cluster.node_mut(number), ports::free());
        assert_eq!(node.stop(), Some(0));
        let plain = node.addresses().proxy;
        node.set("proxy_listen", &format!("{plain}, {tls} ssl"));
        node.start();
        node.wait_healthy();
        addresses.push(tls);
    }
    addresses
}

fn plugin(authority: &Authority, changes: Value) -> Value {
    let config = json!({
        "account_email": "you@shop.test", "tos_accepted": true, "api_uri": authority.directory,
    });
    json!({"name": "acme", "config": merged(config, changes)})
}

/// The serial number of the certificate that a node has for a name.
fn serial(node: &Node, name: &str) -> Result<String, String> {
    let response = node.admin().get(&format!("/acme/certificates/{name}"));
    if response.status != 200 {
        return Err(response.text());
    }
    Ok(response.json()["data"]["serial_number"].to_string())
}

#[test]
#[ignore = "needs pebble"]
fn a_certificate_is_proven_by_one_node_ordered_by_another_and_used_by_all() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    with_cluster_and(3, &[("trusted_certificates", &trusted)], |cluster| {
        let tls = with_tls(cluster);
        let authority = Authority::start(&api, cluster.node(3).addresses().proxy, ports::free());
        let admin = cluster.node(1).admin();
        let config = json!({"domains": ["*.shop.test"], "cert_type": "ecc"});
        admin
            .post("/plugins?wait=all", &plugin(&authority, config))
            .expecting(201);
        admin
            .post("/acme", &json!({"host": "www.shop.test"}))
            .expecting(201);
        let has_ordered = |number: usize| {
            let log = cluster.node(number).log();
            log.contains("a new certificate is in use")
        };
        eventually(DEADLINE, "node 1 says that it has ordered it", || {
            if has_ordered(1) { Ok(()) } else { Err("not yet") }
        });
        assert!(!has_ordered(3));
        for address in &tls {
            eventually(DEADLINE, "https works at each node", || {
                authority.fetch("www.shop.test", *address)
            });
        }
    });
}

#[test]
#[ignore = "needs pebble"]
fn without_port_80_a_node_proves_the_name_over_tls() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    let (plain, tls) = (ports::free(), ports::free());
    let listen = format!("{plain}, {tls} ssl");
    let node = Node::single(&[("trusted_certificates", &trusted), ("proxy_listen", &listen)]);
    let authority = Authority::start(&api, ports::free(), tls);
    // As the documentation has it: an address and a list of names.
    let config = json!({"domains": ["shop.test"]});
    node.admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    eventually(DEADLINE, "https works", || authority.fetch("shop.test", tls));
}

#[test]
#[ignore = "needs pebble"]
fn an_authority_that_refuses_or_is_down_delays_nobody_else() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    let (plain, tls) = (ports::free(), ports::free());
    let listen = format!("{plain}, {tls} ssl");
    let node = Node::single(&[("trusted_certificates", &trusted), ("proxy_listen", &listen)]);
    // It cannot reach the node, so it refuses every order.
    let mut authority = Authority::start(&api, ports::free(), ports::free());
    let config = json!({"domains": ["*.shop.test"], "cert_type": "ecc"});
    node.admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    let order = |host: &str| node.admin().post("/acme", &json!({ "host": host }));
    let refused = order("a.shop.test").expecting(500).text();
    assert!(refused.contains("could not reach the nodes"), "{refused}");
    authority.processes.iter_mut().for_each(program::end);
    let down = order("b.shop.test").expecting(500).text();
    assert!(down.contains("cannot connect"), "{down}");
    // Clients get the node's own certificate.
    let page = curl(&[
        "--insecure",
        "--write-out",
        "%{http_code}",
        &format!("https://{tls}/"),
    ]);
    assert!(page.as_ref().is_ok_and(|page| page.ends_with("404")), "{page:?}");
}

/// Orders a certificate from an authority that refuses everything. Returns the seconds for which each lock and pause is
/// kept, by the second word of its key, and when the authority was asked.
fn refused(status: u16, retry_after: &'static str) -> (Value, Vec<Instant>) {
    let asked: Arc<Mutex<Vec<Instant>>> = Arc::default();
    let own = Arc::clone(&asked);
    let server = HttpServer::start(move |request| {
        let url = |path: &str| format!("http://{}/{path}", request.header("Host").unwrap_or_default());
        let mut headers = vec![("Replay-Nonce", "n".to_owned()), ("Location", url("account"))];
        if request.path() != "/order" {
            let directory =
                json!({"newNonce": url("nonce"), "newAccount": url("account"), "newOrder": url("order")});
            return (200, headers, directory.to_string());
        }
        own.lock().expect("a list").push(Instant::now());
        headers.push(("Retry-After", retry_after.to_owned()));
        (
            status,
            headers,
            json!({"type": "urn:ietf:params:acme:error:rateLimited"}).to_string(),
        )
    });
    let node = Node::single(&[]);
    let admin = node.admin();
    let config = json!({
        "account_email": "you@shop.test", "api_uri": format!("http://{}/directory", server.address()),
        "domains": ["*.shop.test"],
    });
    admin
        .post("/plugins", &json!({"name": "acme", "config": config}))
        .expecting(201);
    admin
        .post("/acme", &json!({"host": "a.shop.test"}))
        .expecting(500);
    let mut kept = json!({});
    let records = admin.get("/acme_storage").expecting(200).json();
    for record in records["data"].as_array().expect("records") {
        let kind = record["key"].as_str().and_then(|key| key.split(':').nth(1));
        kept[kind.expect("a key")] = record["ttl"].clone();
    }
    admin
        .post("/acme", &json!({"host": "b.shop.test"}))
        .expecting(500);
    let asked = asked.lock().expect("a list").clone();
    (kept, asked)
}

#[test]
fn an_authority_that_asks_for_a_pause_gets_it() {
    let (kept, asked) = refused(429, "86400");
    assert!(
        kept["lock"].as_u64() > Some(80_000) && kept["pause"].is_null(),
        "{kept}"
    );
    assert_eq!(asked.len(), 2, "the limit is that of one name");

    let (kept, asked) = refused(503, "Fri, 01 Jan 2100 00:00:00 GMT");
    assert!(
        matches!(kept["pause"].as_u64(), Some(600_000..=604_800)),
        "{kept}"
    );
    assert_eq!(asked.len(), 1);

    let (kept, asked) = refused(429, "1");
    assert!(matches!(kept["lock"].as_u64(), Some(2..=300)), "{kept}");
    assert_eq!(asked.len(), 6);
    assert!(asked[2] - asked[0] >= Duration::from_secs(2));
}

/// A node that trusts the authority's API, and its listener for TLS.
fn single(api: &TlsFiles) -> (Node, SocketAddr) {
    let trusted = api.path("authorities.pem").display().to_string();
    let (mut node, tls) = (Node::single(&[("trusted_certificates", &trusted)]), ports::free());
    assert_eq!(node.stop(), Some(0));
    node.set("proxy_listen", &format!("{}, {tls} ssl", node.addresses().proxy));
    node.start();
    node.wait_healthy();
    (node, tls)
}

/// The certificates that a node sends for a name, with their subjects and issuers.
fn chain(name: &str, node: SocketAddr) -> String {
    let mut client = Command::new("openssl");
    client.args([
        "s_client",
        "-showcerts",
        "-servername",
        name,
        "-connect",
        &node.to_string(),
    ]);
    client.stdin(Stdio::null());
    program::finish(client).stdout
}

/// Waits until a node has a certificate for `shop.test` other than this one, and returns its serial number.
#[track_caller]
fn other_than(node: &Node, old: &str) -> String {
    eventually(DEADLINE, "there is a new certificate", || {
        match serial(node, "shop.test")? {
            serial if serial == old => Err(serial),
            serial => Ok(serial),
        }
    })
}

fn orders(node: &Node) -> usize {
    node.log().matches("a new certificate is in use").count()
}

fn handshake(name: &str, node: SocketAddr) {
    let (at, url) = (
        format!("{name}:{}:127.0.0.1", node.port()),
        format!("https://{name}:{}/", node.port()),
    );
    curl(&["--insecure", "--resolve", &at, &url]).expect("a response");
}

fn stored(node: &Node, prefix: &str) -> Vec<Value> {
    let records = node.admin().get("/acme_storage?size=1000").expecting(200).json();
    let records = records["data"].as_array().expect("records").iter();
    let has_prefix = |record: &&Value| record["key"].as_str().is_some_and(|key| key.starts_with(prefix));
    records.filter(has_prefix).cloned().collect()
}

fn orders_at_authority(api: &TlsFiles) -> usize {
    let log = fs::read_to_string(api.path("pebble.log")).expect("a log");
    log.matches("Added order").count()
}

#[test]
#[ignore = "needs pebble"]
fn made_up_names_get_few_orders_from_all_nodes_together_and_leave_room_for_others() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    with_cluster_and(3, &[("trusted_certificates", &trusted)], |cluster| {
        let tls = with_tls(cluster);
        let authority = Authority::start(&api, cluster.node(3).addresses().proxy, ports::free());
        let (node, admin) = (cluster.node(1), cluster.node(1).admin());
        let config = json!({"domains": ["*.shop.test"], "cert_type": "ecc"});
        let created = admin.post("/plugins?wait=all", &plugin(&authority, config));
        let path = format!(
            "/plugins/{}",
            created.expecting(201).json()["id"].as_str().expect("an id")
        );
        for number in 0..60 {
            handshake(&format!("n{number}.shop.test"), tls[number % 3]);
        }
        eventually(DEADLINE, "all orders have ended", || {
            let counts = ["troop:certificate:", "troop:lock:"].map(|prefix| stored(node, prefix).len());
            if counts[0] >= 20 && counts[1] == 0 {
                Ok(())
            } else {
                Err(format!("{counts:?}"))
            }
        });
        assert_eq!(orders_at_authority(&api), 20);
        eventually(DEADLINE, "the verdict names the limit", || {
            let status = node.run_command(&["status"]).stdout;
            if status.contains("on_demand_limit is reached for shop.test") {
                Ok(())
            } else {
                Err(status)
            }
        });

        admin
            .post("/acme", &json!({"host": "www.shop.test"}))
            .expecting(201);
        admin
            .patch(
                &path,
                &json!({"config": {"domains": ["*.shop.test", "shop.test"]}}),
            )
            .expecting(200);
        other_than(node, "");
        assert_eq!(orders_at_authority(&api), 22);

        admin
            .patch(&path, &json!({"config": {"on_demand_limit": 21}}))
            .expecting(200);
        eventually(DEADLINE, "a higher limit has room for one more", || {
            authority.fetch("late.shop.test", tls[0])
        });
    });
}

#[test]
#[ignore = "needs pebble"]
fn the_pause_of_a_name_that_cannot_be_validated_grows_across_restarts() {
    let api = api_certificate();
    let (mut node, tls) = single(&api);
    // It cannot reach the node.
    let authority = Authority::start(&api, ports::free(), ports::free());
    let config = json!({"domains": ["*.shop.test"], "cert_type": "ecc"});
    node.admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    let host = json!({"host": "a.shop.test"});
    for (attempt, pause_s) in (1..).zip([300, 1_200, 4_800, 19_200, 76_800, 86_400]) {
        eventually(DEADLINE, "the order fails", || {
            handshake("a.shop.test", tls);
            if node.log().contains("no certificate") && orders_at_authority(&api) == 2 * attempt {
                Ok(())
            } else {
                Err(attempt)
            }
        });
        node.admin().post("/acme", &host).expecting(500);
        assert_eq!(node.stop(), Some(0));
        node.start();
        node.wait_healthy();
        let lock = stored(&node, "troop:lock:a.shop.test").pop().expect("a lock");
        let left_s = lock["ttl"].as_u64().expect("a time");
        assert!(
            (pause_s - 290..=pause_s).contains(&left_s),
            "attempt {attempt}: {left_s}"
        );
        let reason = node.admin().post("/acme", &host).expecting(500).text();
        assert!(reason.contains("could not reach the nodes"), "{reason}");
        assert_eq!(orders_at_authority(&api), 2 * attempt);
        // As if the pause were over.
        let path = format!("/acme_storage/{}", lock["id"].as_str().expect("an id"));
        node.admin().delete(&path).expecting(204);
    }
}

#[test]
#[ignore = "needs pebble"]
fn a_threshold_beyond_the_lifetime_orders_one_certificate() {
    let api = api_certificate();
    let (node, _) = single(&api);
    let authority = Authority::start(&api, node.addresses().proxy, ports::free());
    let config =
        json!({"domains": ["shop.test", "*.shop.test"], "cert_type": "ecc", "renew_threshold_days": 100_000});
    let admin = node.admin();
    admin.post("/plugins", &plugin(&authority, config)).expecting(201);
    let first = other_than(&node, "");
    // An order that a check caused would end before one that begins later.
    for host in ["a.shop.test", "b.shop.test"] {
        admin.patch("/acme", &json!({})).expecting(202);
        admin.post("/acme", &json!({ "host": host })).expecting(201);
    }
    assert_eq!(serial(&node, "shop.test"), Ok(first));
}

#[test]
#[ignore = "needs pebble and the Go programs"]
fn a_certificate_is_renewed_once_for_all_nodes_when_the_authority_asks_for_it() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    with_cluster_and(3, &[("trusted_certificates", &trusted)], |cluster| {
        let tls = with_tls(cluster);
        let authority = Authority::start_recent(&api, cluster.node(3).addresses().proxy, json!({}));
        let nodes = [1, 2, 3].map(|number| cluster.node(number));
        let config = json!({"domains": ["shop.*"], "cert_type": "ecc"});
        nodes[0]
            .admin()
            .post("/plugins?wait=all", &plugin(&authority, config))
            .expecting(201);
        // Only now, when all nodes answer challenges.
        let host = json!({"host": "shop.test"});
        nodes[0].admin().post("/acme", &host).expecting(201);
        let [first, ..] = nodes.map(|node| other_than(node, ""));
        authority.ask_for_renewal("shop.test", tls[0]);
        eventually(DEADLINE, "the certificate is renewed", || {
            for node in nodes {
                node.admin().patch("/acme", &json!({})).expecting(202);
            }
            serial(nodes[0], "shop.test").and_then(|now| if now == first { Err(now) } else { Ok(()) })
        });
        let renewed = nodes.map(|node| other_than(node, &first));
        assert!(renewed.iter().all(|serial| *serial == renewed[0]), "{renewed:?}");
        eventually(DEADLINE, "there were two orders", || {
            match nodes.map(orders).iter().sum::<usize>() {
                2 => Ok(()),
                count => Err(count),
            }
        });
        let log = fs::read_to_string(api.path("pebble.log")).expect("a log");
        assert_eq!(log.matches("is a replacement of").count(), 1, "{log}");
    });
}

#[test]
#[ignore = "needs pebble and the Go programs"]
fn a_certificate_that_ends_before_the_next_check_is_renewed_in_time() {
    let api = api_certificate();
    let (node, _) = single(&api);
    let profiles = json!({"profiles": {"default": {"description": "short", "validityPeriod": 9}}});
    let authority = Authority::start_recent(&api, node.addresses().proxy, profiles);
    let config = json!({"domains": ["shop.test"], "cert_type": "ecc"});
    node.admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    other_than(&node, &other_than(&node, ""));
}

#[test]
#[ignore = "needs pebble and the Go programs"]
fn the_chain_leads_to_the_preferred_root() {
    let api = api_certificate();
    let (node, tls) = single(&api);
    let authority = Authority::start_recent(&api, node.addresses().proxy, json!({}));
    let root = curl(&["--insecure", &format!("https://{}/roots/2", authority.management)]);
    fs::write(&authority.roots, root.expect("a root")).expect("a file");
    let mut show = Command::new("openssl");
    show.args(["x509", "-noout", "-subject", "-in"])
        .arg(&authority.roots);
    let subject = program::finish(show).expecting(0).stdout;
    let name = subject.rsplit('=').next().expect("a name").trim();
    let config = json!({"domains": ["shop.test"], "cert_type": "ecc", "preferred_chain": name});
    node.admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    other_than(&node, "");
    authority.fetch("shop.test", tls).expect("a chain to that root");
}

#[test]
#[ignore = "needs pebble and the Go programs"]
fn the_account_has_the_configured_key() {
    const SECRET: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let api = api_certificate();
    let (node, _) = single(&api);
    let external =
        json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"ours": SECRET}});
    let authority = Authority::start_recent(&api, node.addresses().proxy, external);
    let mut make = Command::new("openssl");
    make.args(["genrsa", "2048"]);
    let pem = program::finish(make).expecting(0).stdout;
    let admin = node.admin();
    admin.post("/key-sets", &json!({"name": "acme"})).expecting(201);
    let config = json!({
        "domains": ["*.shop.test"], "cert_type": "ecc", "eab_kid": "ours", "eab_hmac_key": SECRET,
        "account_key": {"key_id": "account", "key_set": "acme"},
    });
    admin.post("/plugins", &plugin(&authority, config)).expecting(201);
    let order = |host: &str| admin.post("/acme", &json!({ "host": host }));
    let key = json!({"kid": "account", "pem": {"private_key": pem}});
    admin.post("/keys", &key).expecting(201);
    let refused = order("a.shop.test").expecting(500).text();
    assert!(
        refused.contains("account_key cannot be used: there is no such key"),
        "{refused}"
    );
    admin.post("/key-sets/acme/keys", &key).expecting(201);
    order("b.shop.test").expecting(201);

    // Another cluster has the same account by its key.
    let (other, _) = single(&api);
    other.admin().post("/keys", &key).expecting(201);
    let config =
        json!({"domains": ["*.shop.test"], "cert_type": "ecc", "account_key": {"key_id": "account"}});
    other
        .admin()
        .post("/plugins", &plugin(&authority, config))
        .expecting(201);
    let unproven = other
        .admin()
        .post("/acme", &json!({"host": "c.shop.test"}))
        .expecting(500)
        .text();
    assert!(unproven.contains("could not reach the nodes"), "{unproven}");
}

#[test]
#[ignore = "needs pebble"]
fn the_command_of_the_manual_publishes_a_domain() {
    let api = api_certificate();
    let trusted = api.path("authorities.pem").display().to_string();
    let (plain, tls) = (ports::free(), ports::free());
    let listen = format!("{plain}, {tls} ssl");
    let node = Node::single(&[("trusted_certificates", &trusted), ("proxy_listen", &listen)]);
    let authority = Authority::start(&api, plain, tls);
    let page = include_str!("../../docs/src/start/https.md").replace("\\\n", " ");
    let line = page
        .lines()
        .find(|line| line.starts_with("troop route add shop "));
    let mut words: Vec<&str> = line.expect("the command").split_whitespace().skip(1).collect();
    words.extend(["--acme-url", authority.directory.as_str()]);
    node.run_command(&words).expecting(0);
    let fetched = authority.fetch("shop.example", tls).expect("https works");
    assert!(fetched.ends_with("200"), "{fetched}");
    let redirect = curl(&["-i", "-H", "Host: shop.example", &format!("http://{plain}/")]);
    let location = format!("https://shop.example:{}/", tls.port());
    assert!(redirect.expect("a response").contains(&location));
}
