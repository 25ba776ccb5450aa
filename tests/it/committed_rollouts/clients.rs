//! The clients of the application. Each repeats one job on one route, and records whether the job succeeded.
//!
//! Every second job opens a connection for each of its requests, so that its steps reach both sides of a roll-out.

use super::application::Application;
use crate::harmless_verdicts::{callers::request_of, changes::PLUGIN_ROUTES};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};
use troop_tests::{
    background::while_repeating,
    deadline::{DEADLINE, eventually},
    ports,
    response::Response,
    wire::{self, Request},
};

/// A client begins its job at most this often.
const PERIOD: Duration = Duration::from_millis(200);
/// A client gives up after this long without data.
const PATIENCE: Duration = Duration::from_secs(3);
const SCANNER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
/// The failure of a run in which only the content of a body is wrong.
pub const DAMAGED_BODY: &str = "got a damaged body";
const ORIGIN: &str = "https://app.test";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Logs in, and reads the account with the cookie.
    LogIn,
    /// Writes an order, which takes the backend a while.
    Order,
    Stream,
    /// Reads a page, and then the file to which the page links.
    FollowLink,
    /// Reads a page as a browser does for a script of another origin.
    CrossOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    /// The path of the route, such as `/api`.
    pub route: String,
    pub job: Job,
}

/// One run of a job.
#[derive(Clone, Debug)]
pub struct Run {
    pub failure: Option<String>,
    /// The time until the first byte of the first response, and until the end of the job.
    pub times: [Duration; 2],
}

pub type Record = BTreeMap<Client, Vec<Run>>;

/// The clients of one node.
#[derive(Clone, Copy)]
pub struct Clients<'a> {
    pub all: &'a [Client],
    pub proxy: SocketAddr,
    pub application: &'a Application,
}

/// Returns a client for every job on every route of a generated configuration.
pub fn every_client() -> Vec<Client> {
    let jobs = [
        Job::LogIn,
        Job::Order,
        Job::Stream,
        Job::FollowLink,
        Job::CrossOrigin,
    ];
    let routes = ["/api", "/public", "/pool", "/secure"].map(str::to_owned);
    let routes = routes
        .into_iter()
        .chain((0..PLUGIN_ROUTES).map(|number| format!("/plugin-{number}")));
    let of_route = |route: String| {
        jobs.map(|job| Client {
            route: route.clone(),
            job,
        })
    };
    routes.flat_map(of_route).collect()
}

impl Clients<'_> {
    /// Lets each client run its job at least so often.
    pub fn record(self, runs: usize) -> Record {
        self.around(runs, || ()).0
    }

    /// Lets each client run its job at least so often, and keeps all of them running during `work`.
    pub fn around<T>(self, runs: usize, work: impl FnOnce() -> T) -> (Record, T) {
        let record = Mutex::new(Record::from_iter(
            self.all.iter().map(|client| (client.clone(), Vec::new())),
        ));
        let lock = || record.lock().expect("no thread has failed");
        let clients = self.all.iter().map(|client| {
            let mut keeps_connection = false;
            move || {
                keeps_connection = !keeps_connection;
                let run = self.run(client, keeps_connection);
                let rest = PERIOD.saturating_sub(run.times[1]);
                lock().entry(client.clone()).or_default().push(run);
                thread::sleep(rest);
            }
        });
        let result = while_repeating(clients, || {
            eventually(DEADLINE, "all clients have run their jobs", || {
                let fewest = lock().values().map(Vec::len).min().unwrap_or(runs);
                (fewest >= runs).then_some(()).ok_or(fewest)
            });
            work()
        });
        (record.into_inner().expect("no thread has failed"), result)
    }

    fn run(self, client: &Client, keeps_connection: bool) -> Run {
        let began = Instant::now();
        let mut browser = Browser {
            proxy: self.proxy,
            keeps_connection,
            connection: None,
            first_byte: None,
        };
        let failure = browser.do_job(client, self.application).err();
        let whole = began.elapsed();
        Run {
            failure,
            times: [browser.first_byte.map_or(whole, |time| time - began), whole],
        }
    }
}

/// Returns the work of a scanner, which asks for missing pages over one connection, and so reaches one side of a roll-out.
pub fn scanner(proxy: SocketAddr) -> impl FnMut() + Send {
    let mut connection = None;
    let mut routes = every_client().into_iter().map(|client| client.route).cycle();
    move || {
        let request = request_of(None, "GET", &(routes.next().expect("a route") + "/admin.php"));
        let stream = connection
            .take()
            .or_else(|| patient(ports::connect_from(SCANNER, proxy)).ok());
        connection = stream.filter(|stream| wire::send_over(stream, proxy, &request).is_ok());
        thread::sleep(PERIOD / 8);
    }
}

/// Returns the routes on which the scanner gets a server error.
pub fn routes_that_fail_the_scanner(proxy: SocketAddr) -> BTreeSet<String> {
    let mut routes = BTreeSet::from_iter(every_client().into_iter().map(|client| client.route));
    routes.retain(|route| {
        let request = request_of(None, "GET", &format!("{route}/admin.php"));
        let stream = patient(ports::connect_from(SCANNER, proxy));
        let response = stream.and_then(|stream| wire::send_over(&stream, proxy, &request));
        response.is_ok_and(|response| response.status >= 500)
    });
    routes
}

struct Browser {
    proxy: SocketAddr,
    keeps_connection: bool,
    connection: Option<TcpStream>,
    first_byte: Option<Instant>,
}

impl Browser {
    fn do_job(&mut self, Client { route, job }: &Client, application: &Application) -> Result<(), String> {
        let request = |method, page: &str| request_of(Some("anna"), method, &format!("{route}{page}"));
        match job {
            Job::LogIn => {
                let user = format!("user-{}", application.new_number());
                let login =
                    self.fetch(&request("POST", "/login").json(&json!({"item": user, "password": user})))?;
                let cookies = values(&login, "set-cookie").filter_map(|cookie| cookie.split(';').next());
                let cookies = Vec::from_iter(cookies).join("; ");
                let account = self.fetch(&request("GET", "/account").header("Cookie", &cookies))?;
                let shown = &content(&account)["user"];
                require(
                    shown.is_null() || *shown == user,
                    "got the account of another user",
                )
            }
            Job::Order => {
                let order = format!("/orders/{}", application.new_number());
                let response = self.fetch(&request("PUT", &order).json(&json!({"item": "a"})));
                let writes = application.take_writes(&order);
                require(writes < 2, "the order was written more than once")?;
                response?;
                require(writes == 1, "the order was lost")
            }
            Job::Stream => self.fetch(&request("GET", "/stream")).map(drop),
            Job::FollowLink => {
                // A script that finds no link requests the word "undefined".
                let page = content(&self.fetch(&request("GET", "/page"))?);
                let link = match page["item"].as_str().unwrap_or("undefined") {
                    absolute if absolute.starts_with('/') => absolute.to_owned(),
                    relative => format!("{route}/{relative}"),
                };
                self.fetch(&request_of(Some("anna"), "GET", &link)).map(drop)
            }
            Job::CrossOrigin => {
                let page = self.fetch(&request("GET", "/page").header("Origin", ORIGIN))?;
                let allowed = Vec::from_iter(values(&page, "access-control-allow-origin"));
                require(
                    allowed == [ORIGIN] || allowed == ["*"],
                    "the browser refused the response",
                )
            }
        }
    }

    fn fetch(&mut self, request: &Request) -> Result<Response, String> {
        let failed = |error: io::Error| format!("the exchange failed: {}", error.kind());
        // Sockets that are bound to an address before they connect would use up the ports of the machine.
        let stream = self
            .connection
            .take()
            .map_or_else(|| patient(TcpStream::connect(self.proxy)), Ok);
        let stream = stream.map_err(failed)?;
        let timed = Timed {
            stream: &stream,
            first_byte: &mut self.first_byte,
        };
        let response = wire::send_over(timed, self.proxy, request).map_err(failed)?;
        let stays_open = self.keeps_connection && response.header("Connection") != Some("close");
        self.connection = stays_open.then_some(stream);
        require(response.status / 100 == 2, &format!("got {}", response.status))?;
        let is_json = response
            .header("Content-Type")
            .is_some_and(|name| name.contains("json"));
        require(is_json, "got another media type")?;
        require(!response.body.is_empty(), "got an empty body")?;
        require(content(&response).is_object(), DAMAGED_BODY)?;
        Ok(response)
    }
}

/// A stream that notes when it first gets data.
struct Timed<'a> {
    stream: &'a TcpStream,
    first_byte: &'a mut Option<Instant>,
}

impl Read for Timed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.first_byte.get_or_insert_with(Instant::now);
        Ok(count)
    }
}

impl Write for Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

fn patient(stream: io::Result<TcpStream>) -> io::Result<TcpStream> {
    let stream = stream?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

fn values<'r>(response: &'r Response, header: &'r str) -> impl Iterator<Item = &'r str> {
    let headers = response.headers.iter();
    headers.filter_map(move |(name, value)| name.eq_ignore_ascii_case(header).then_some(value.as_str()))
}

fn content(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

fn require(condition: bool, failure: &str) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| failure.to_owned())
}
