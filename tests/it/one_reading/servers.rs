//! Real servers that serve the same pages, each with its own reading of hosts and paths.

use std::{
    env, fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Child, Command},
};
use tempfile::TempDir;
use troop_tests::{
    deadline::{DEADLINE, eventually},
    ports,
    release::source_root,
    wire::{Request, send},
};

pub const HOSTS: [&str; 2] = ["shop.test", "admin.shop.test"];
pub const PATHS: [&str; 5] = ["/home", "/public/page", "/admin/users", "/report", "/a:b/page"];

pub struct Servers {
    pub all: Vec<Server>,
    _root: TempDir,
}

pub struct Server {
    pub name: &'static str,
    pub address: SocketAddr,
    process: Child,
}

impl Servers {
    pub fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        write_pages(root.path());
        let scripts = source_root().join("tests/clients/page-servers");
        let script = |program: &str, file: &str, arguments: &[&str], address: SocketAddr| {
            let mut command = Command::new(program);
            command.arg(scripts.join(file)).args(arguments);
            command.arg(address.port().to_string()).arg(root.path());
            command
        };
        let all = vec![
            Server::start("nginx", |address| nginx(root.path(), address)),
            Server::start("Go", |address| {
                let mut command = Command::new(env::var_os("TROOP_PAGE_SERVER").expect("./ci builds it"));
                command.arg(address.to_string()).arg(root.path());
                command
            }),
            Server::start("Express", |address| {
                script("node", "server.mjs", &["express"], address)
            }),
            Server::start("Node.js", |address| {
                script("node", "server.mjs", &["url"], address)
            }),
            Server::start("Python", |address| script("python3", "server.py", &[], address)),
        ];
        for server in &all {
            eventually(DEADLINE, server.name, || TcpStream::connect(server.address));
        }
        Servers { all, _root: root }
    }
}

impl Server {
    fn start(name: &'static str, command: impl FnOnce(SocketAddr) -> Command) -> Self {
        let address = ports::free();
        let process = command(address).spawn().expect(name);
        Server {
            name,
            address,
            process,
        }
    }

    /// Returns the page that the server itself gives for a spelling.
    pub fn page(&self, host: &str, path: &str) -> Option<String> {
        let request = Request::get(path)
            .header("Host", host)
            .header("X-Forwarded-Host", host);
        let response = send(self.address, &request).ok()?;
        Some(response.text().to_string()).filter(|text| is_page(text))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

pub fn is_page(text: &str) -> bool {
    text.split_once(' ')
        .is_some_and(|(host, path)| HOSTS.contains(&host) && PATHS.contains(&path))
}

fn write_pages(root: &Path) {
    fs::set_permissions(root, fs::Permissions::from_mode(0o755)).unwrap();
    for host in HOSTS {
        for path in PATHS {
            let file = root.join(format!("{host}{path}"));
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{host} {path}")).unwrap();
        }
    }
}

fn nginx(root: &Path, address: SocketAddr) -> Command {
    let directory = root.display();
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{ access_log off; log_not_found off; {} server {{ listen {address}; root {directory}/$host; }} }}",
        temporary.join(" ")
    );
    fs::write(root.join("nginx.conf"), configuration).unwrap();
    let mut command = Command::new("nginx");
    command
        .args(["-e", "error.log", "-c", "nginx.conf", "-p"])
        .arg(root);
    command
}
