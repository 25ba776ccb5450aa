//! A small DNS of BIND servers: two authoritative ones that take dynamic updates, and a caching resolver.
//!
//! BIND listens only on addresses of an interface, so the first server has 127.0.0.1 and the second one ::1.

use serde_json::{Value, json};
use std::{
    fs,
    net::{Ipv6Addr, SocketAddr},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    ports, program,
};

pub const TSIG_SECRET: &str = "c2VjcmV0LW9mLXRoZS10ZXN0LXdpdGgtMzItYnl0ZXM=";
/// Each algorithm has a key of its name.
pub const TSIG_ALGORITHMS: [&str; 5] = [
    "hmac-sha1",
    "hmac-sha224",
    "hmac-sha256",
    "hmac-sha384",
    "hmac-sha512",
];

#[derive(Clone, Debug)]
pub struct Zone {
    pub name: String,
    /// Lines of the zone's file.
    pub records: String,
    pub server: Server,
    /// For how long the resolver remembers that a name does not exist.
    pub negative_ttl_s: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Server {
    First,
    Second,
    /// The first server has the zone, but only the resolver knows that: the name in the NS record has no address.
    Hidden,
}

impl Zone {
    pub fn new(name: &str, records: &str) -> Self {
        Zone {
            name: name.to_owned(),
            records: records.to_owned(),
            server: Server::First,
            negative_ttl_s: 600,
        }
    }

    fn name_server(&self) -> &'static str {
        match self.server {
            Server::First => "ns1.test.",
            Server::Second => "ns2.test.",
            Server::Hidden => "nowhere.test.",
        }
    }
}

/// The BIND processes of one test, which stop when this value is dropped. Mock HTTP servers must refer to it with `Weak`,
/// because their threads keep running after the test.
pub struct Dns {
    processes: Vec<Child>,
    zones: Vec<Zone>,
    /// The address of the first server. The second one has the same port.
    pub primary: SocketAddr,
    pub resolver: SocketAddr,
    home: TempDir,
    updates: AtomicUsize,
}

impl Dns {
    /// The zones are below `test`, where `lb.test` has an address. Each is delegated from the nearest zone above it.
    pub fn start(mut zones: Vec<Zone>) -> Self {
        zones.push(Zone::new("test", "ns1 A 127.0.0.1\nns2 AAAA ::1\nlb A 127.0.0.1"));
        let mut dns = Dns {
            processes: Vec::new(),
            zones,
            primary: ports::free(),
            resolver: ports::free(),
            home: TempDir::new().expect("a directory"),
            updates: AtomicUsize::new(0),
        };
        let keys = TSIG_ALGORITHMS
            .map(|name| format!("key {name} {{ algorithm {name}; secret \"{TSIG_SECRET}\"; }};\n"));
        let (mut first, mut second, mut stubs) = (keys.concat(), keys.concat(), String::new());
        let allowed = TSIG_ALGORITHMS.map(|name| format!("key {name};")).concat();
        for zone in &dns.zones {
            let name = &zone.name;
            fs::write(dns.home.path().join(name), dns.file_of(zone)).expect("a file");
            let config = if zone.server == Server::Second {
                &mut second
            } else {
                &mut first
            };
            *config += &format!(
                "zone \"{name}\" {{ type primary; file \"{name}\"; allow-update {{ {allowed} }}; }};\n"
            );
            if name == "test" || zone.server == Server::Hidden {
                stubs +=
                    &format!("zone \"{name}\" {{ type static-stub; server-addresses {{ 127.0.0.1; }}; }};\n");
            }
        }
        // The resolver must never ask the real root servers.
        stubs += "zone \".\" { type static-stub; server-addresses { 127.0.0.1; }; };\n";
        let port = dns.resolver.port();
        let of_resolver =
            format!("listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 port {port} {{ ::1; }};");
        dns.run(
            "first",
            "recursion no; listen-on { 127.0.0.1; }; listen-on-v6 { none; };",
            &first,
        );
        dns.run(
            "second",
            "recursion no; listen-on { none; }; listen-on-v6 { ::1; };",
            &second,
        );
        dns.run("resolver", &of_resolver, &stubs);
        dns
    }

    fn file_of(&self, zone: &Zone) -> String {
        let (server, ttl, records) = (zone.name_server(), zone.negative_ttl_s, &zone.records);
        let mut file =
            format!("$TTL 600\n@ SOA {server} admin.test. 1 60 60 600 {ttl}\n@ NS {server}\n{records}\n");
        for child in &self.zones {
            if child
                .name
                .split_once('.')
                .is_some_and(|(_, parent)| self.zone_of(parent).name == zone.name)
            {
                file += &format!("{}. NS {}\n", child.name, child.name_server());
            }
        }
        file
    }

    fn run(&mut self, name: &str, options: &str, rest: &str) {
        let (home, port) = (self.home.path(), self.primary.port());
        let [config, log] = ["conf", "log"].map(|extension| home.join(format!("{name}.{extension}")));
        // With `port`, a server also asks other servers at this port.
        let options = format!(
            "directory \"{}\"; pid-file none; session-keyfile none; port {port}; dnssec-validation no; notify no; \
             check-names primary ignore; check-integrity no; max-cache-size 4m; {options}",
            home.display()
        );
        fs::write(
            &config,
            format!("options {{ {options} }};\ncontrols {{ }};\n{rest}"),
        )
        .expect("a file");
        let mut server = Command::new("named");
        server
            .args(["-g", "-n", "1", "-c"])
            .arg(config)
            .stdout(Stdio::null());
        let started = server.stderr(fs::File::create(&log).expect("a file")).spawn();
        self.processes
            .push(started.expect("named; `./ci test --all` installs it"));
        eventually(DEADLINE, "BIND has loaded its zones", || {
            let text = fs::read_to_string(&log).unwrap_or_default();
            text.lines()
                .any(|line| line.ends_with(" running"))
                .then_some(())
                .ok_or(text)
        });
    }

    /// The field `resolvers` of `dns_01`. The resolver is asked first. The other entries only give the authoritative servers
    /// their port, and the resolver is named by its host so that it is not taken for one of them.
    pub fn resolvers(&self) -> Value {
        json!([
            format!("localhost:{}", self.resolver.port()),
            self.primary,
            self.second()
        ])
    }

    fn second(&self) -> SocketAddr {
        (Ipv6Addr::LOCALHOST, self.primary.port()).into()
    }

    fn zone_of(&self, name: &str) -> &Zone {
        let dotted = format!(".{}", name.trim_end_matches('.'));
        let above = self
            .zones
            .iter()
            .filter(|zone| dotted.ends_with(&format!(".{}", zone.name)));
        above
            .max_by_key(|zone| zone.name.len())
            .expect("a name below test")
    }

    fn server_of(&self, name: &str) -> SocketAddr {
        if self.zone_of(name).server == Server::Second {
            self.second()
        } else {
            self.primary
        }
    }

    /// Replaces all TXT records of a name.
    pub fn set_texts(&self, name: &str, values: &[String]) {
        let (server, zone) = (self.server_of(name), &self.zone_of(name).name);
        let added = String::from_iter(
            values
                .iter()
                .map(|value| format!("update add {name} 1 TXT {value}\n")),
        );
        let script = format!(
            "server {} {}\nzone {zone}\nupdate delete {name} TXT\n{added}send\n",
            server.ip(),
            server.port()
        );
        let file = self
            .home
            .path()
            .join(format!("update-{}", self.updates.fetch_add(1, Relaxed)));
        fs::write(&file, script).expect("a file");
        let mut update = Command::new("nsupdate");
        update
            .args(["-v", "-y", &format!("hmac-sha256:hmac-sha256:{TSIG_SECRET}")])
            .arg(file);
        program::finish(update).expecting(0);
    }

    /// What the authoritative servers answer for these names and types, as lines of `dig`.
    pub fn answers(&self, names: &[String], types: &[&str]) -> String {
        let mut dig = Command::new("dig");
        dig.args([
            "-r",
            "+noall",
            "+answer",
            "+norecurse",
            "-p",
            &self.primary.port().to_string(),
        ]);
        for name in names {
            for kind in types {
                dig.args([name, *kind, &format!("@{}", self.server_of(name).ip())]);
            }
        }
        program::finish(dig).expecting(0).stdout
    }
}

impl Drop for Dns {
    fn drop(&mut self) {
        self.processes.iter_mut().for_each(program::end);
    }
}
