//! The services of large declarative files, as YAML.

use std::net::SocketAddr;

pub fn with_own_limit(n: usize, origin: SocketAddr) -> String {
    let limit = 1_000 + n;
    format!(
        "- name: s{n}
  url: http://{origin}
  routes:
  - name: r{n}
    paths: [/bench/{n}/]
  plugins:
  - name: rate-limiting
    config: {{minute: {limit}}}
"
    )
}

pub fn uniform(n: usize, _: SocketAddr) -> String {
    format!(
        "- name: s{n}
  url: http://s{n}.internal:8080
  routes:
  - name: r{n}
    hosts: [h{n}.example.test]
  plugins:
  - name: cors
"
    )
}

pub fn realistic(n: usize, _: SocketAddr) -> String {
    let (team, limit) = (n % 50, [60, 100, 600, 1_000, 6_000][n % 5]);
    let path = match n % 20 {
        0 => format!(r"'~/api/service-{n}/orders/\d+$'"),
        _ => format!("/api/service-{n}/admin"),
    };
    let cors = match n % 10 {
        0..3 => format!(
            "  - name: cors\n    config: {{origins: ['https://app-{n}.example.test'], credentials: true}}\n"
        ),
        _ => String::new(),
    };
    format!(
        "- name: service-{n}
  url: http://service-{n}.team-{team}.internal:8080/v1
  read_timeout: 30000
  tags: [team-{team}, production]
  routes:
  - name: service-{n}-public
    hosts: [team-{team}.example.test]
    paths: [/api/service-{n}/]
    tags: [team-{team}, production]
  - name: service-{n}-internal
    hosts: [team-{team}.example.test]
    paths: [{path}]
    methods: [GET, POST, OPTIONS]
    strip_path: false
    tags: [team-{team}, production]
  plugins:
  - name: key-auth
  - name: rate-limiting
    config: {{minute: {limit}, policy: local}}
{cors}"
    )
}
