//! Sends messages to the local syslog socket, in the format that libc's `syslog` uses. If syslog reads too slowly,
//! records are dropped after [`TIMEOUT`]; requests are never delayed.

use crate::{
    log_queue::{SendError, Sink},
    severity::Severities,
};
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::{
    path::PathBuf,
    process,
    time::{Duration, SystemTime},
};
use tokio::{io::AsyncWriteExt as _, time::timeout};
use troop_client::{connect_unix, connect_unix_datagram};
use troop_plugin_api::{Misconfigured, Plugin, Setup};
use troop_telemetry::incident::{self, IncidentKind};

/// The syslog facilities with their RFC 5424 codes, in the order in which validation errors list them.
pub(super) const FACILITIES: [(&str, u8); 20] = [
    ("auth", 4),
    ("authpriv", 10),
    ("cron", 9),
    ("daemon", 3),
    ("ftp", 11),
    ("kern", 0),
    ("lpr", 6),
    ("mail", 2),
    ("news", 7),
    ("syslog", 5),
    ("user", 1),
    ("uucp", 8),
    ("local0", 16),
    ("local1", 17),
    ("local2", 18),
    ("local3", 19),
    ("local4", 20),
    ("local5", 21),
    ("local6", 22),
    ("local7", 23),
];

/// The maximum number of messages in one batch, which is sent over one socket. Messages queue up while syslog is busy.
pub(super) const MESSAGES_MAX: usize = 256;

const SOCKET: &str = "/dev/log";

/// The timeout for sending a batch. A local syslog takes microseconds, so a delay of seconds means that it has stopped.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Kong: the syslog tag (program name) of all messages.
const NAME: &str = "kong";

pub(super) struct Syslog {
    socket: PathBuf,
    facility: u8,
    severities: Severities,
}

#[derive(Deserialize)]
struct Options {
    facility: String,
}

impl Syslog {
    pub fn configure(setup: &Setup<'_>, plugin: &dyn Plugin) -> Result<Self, Misconfigured> {
        let Options { facility } = setup.read(plugin)?;
        let known = FACILITIES.iter().find(|(name, _)| *name == facility);
        Ok(Syslog {
            socket: SOCKET.into(),
            facility: known.map_or(1, |(_, number)| *number),
            severities: setup.read(plugin)?,
        })
    }

    async fn send(&self, messages: &[Bytes]) -> Result<(), SendError> {
        let socket = match connect_unix_datagram(&self.socket) {
            Ok(socket) => socket,
            // Like libc, fall back to a stream socket, on which a zero byte terminates each message.
            Err(error) => {
                let mut stream = connect_unix(&self.socket).await.map_err(|_| error)?;
                let mut text = messages.join(&0_u8);
                text.push(0);
                return Ok(stream.write_all(&text).await?);
            }
        };
        let mut sent = Ok(());
        for message in messages {
            // Continue after an error, so that one oversized message does not cause the others to be lost.
            if let Err(error) = socket.send(message).await {
                sent = Err(error.into());
            }
        }
        sent
    }
}

/// Formats a syslog timestamp such as `Nov 22 02:30:00`. It is in UTC, like all logs of the node.
fn time_text(now: SystemTime) -> String {
    // An HTTP date has fixed positions, as in `Sat, 22 Nov 2025 02:30:00 GMT`.
    let date = httpdate::fmt_http_date(now);
    let (day, month, time) = (&date[5..7], &date[8..11], &date[17..25]);
    let day = day.trim_start_matches('0');
    format!("{month} {day:>2} {time}")
}

impl Sink for Syslog {
    fn name(&self) -> &'static str {
        "syslog"
    }

    fn format(&self, record: Map<String, Value>) -> Option<Bytes> {
        let priority = self.facility * 8 + self.severities.of(&record)?;
        let (time, process) = (time_text(troop_stdx::clock::now()), process::id());
        let record = Value::Object(record);
        Some(format!("<{priority}>{time} {NAME}[{process}]: {record}").into())
    }

    fn deliver<'a>(&'a mut self, batch: &'a [Bytes]) -> BoxFuture<'a, Result<(), SendError>> {
        async move {
            let sent = timeout(TIMEOUT, self.send(batch)).await;
            if sent.is_err() {
                incident::report(IncidentKind::LogBlocked, &self.socket, || {
                    format!("syslog {} is not read", self.socket.display())
                });
            }
            sent.map_err(|_| SendError::Timeout)?
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_queue::read_with;
    use serde_json::json;
    use std::time::UNIX_EPOCH;
    use tokio::{
        io::AsyncReadExt as _,
        net::{UnixDatagram, UnixListener},
    };

    fn sink(socket: PathBuf) -> Syslog {
        let config =
            json!({"facility": "local1", "server_errors_severity": "err", "client_errors_severity": "debug"});
        let sink = read_with(crate::syslog::plugin, Syslog::configure, &config).expect("a sink");
        Syslog { socket, ..sink }
    }

    fn record(status: u16) -> Map<String, Value> {
        let record = json!({"response": {"status": status}});
        record.as_object().cloned().expect("an object")
    }

    #[tokio::test]
    async fn records_arrive_with_facility_severity_and_name() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let syslog = UnixDatagram::bind(&path).expect("a socket");
        let mut sink = sink(path);
        assert_eq!(sink.format(record(404)), None, "less important than `log_level`");
        let batch: Vec<Bytes> = [200, 503]
            .into_iter()
            .filter_map(|status| sink.format(record(status)))
            .collect();
        sink.deliver(&batch).await.expect("sent");
        let mut buffer = [0; 256];
        for (priority, status) in [(17 * 8 + 6, 200), (17 * 8 + 3, 503)] {
            let bytes = syslog.recv(&mut buffer).await.expect("a message");
            let text = String::from_utf8_lossy(&buffer[..bytes]);
            assert!(text.starts_with(&format!("<{priority}>")), "{text}");
            let end = format!(
                " kong[{}]: {{\"response\":{{\"status\":{status}}}}}",
                process::id()
            );
            assert!(text.ends_with(&end), "{text}");
        }
    }

    #[tokio::test]
    async fn a_syslog_that_listens_for_streams_gets_messages() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("log");
        let syslog = UnixListener::bind(&path).expect("a socket");
        let batch = ["a", "b"].map(Bytes::from);
        sink(path).deliver(&batch).await.expect("sent");
        let (mut stream, _) = syslog.accept().await.expect("a connection");
        let mut text = String::new();
        stream.read_to_string(&mut text).await.expect("messages");
        assert_eq!(text, "a\0b\0");
    }

    #[tokio::test]
    async fn a_missing_syslog_is_an_error() {
        let mut sink = sink("/nonexistent/log".into());
        let sent = sink.deliver(&[Bytes::from_static(b"x")]).await;
        assert!(matches!(sent, Err(SendError::Io(_))), "{sent:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_syslog_that_is_not_read_is_an_incident() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("unread");
        let _syslog = UnixDatagram::bind(&path).expect("a socket");
        let (mut sink, batch) = (sink(path), vec![Bytes::from_static(&[b'x'; 1024]); 100_000]);
        assert!(matches!(sink.deliver(&batch).await, Err(SendError::Timeout)));
        assert!(
            incident::current()
                .iter()
                .any(|found| found.detail.contains("/unread"))
        );
    }

    #[test]
    fn days_below_ten_are_padded_with_a_space() {
        let at = |seconds| time_text(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(0), "Jan  1 00:00:00");
        assert_eq!(at(1_763_778_600), "Nov 22 02:30:00");
    }
}
