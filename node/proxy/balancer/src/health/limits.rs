//! Health check reports, and how many of them change the state of a backend.
//!
//! Two lists of HTTP statuses count as healthy and unhealthy. A status on neither list is ignored: a 404 is
//! the client's mistake more often than the backend's.

/// The outcome of one request or health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// A response with a healthy status.
    Success,
    /// A TCP connection was made and no request sent.
    Connected,
    /// A response with an unhealthy status.
    HttpFailure,
    /// The connection could not be made.
    TcpFailure,
    /// The connection broke, or the response was malformed. Counts as a TCP failure.
    Broken,
    Timeout,
}

/// How many reports of a kind in a row change the state of a backend; 0 means that reports of the kind are
/// ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Limits {
    /// Successes after which a backend is up. With 0 a success is ignored, so it resets nothing, and failures
    /// add up over hours until they reach their limit. Kong behaves so, and configurations rely on it.
    pub successes: u8,
    /// Responses with an unhealthy status after which it is down.
    pub http_failures: u8,
    /// Connection failures after which it is down.
    pub tcp_failures: u8,
    /// Timeouts after which it is down.
    pub timeouts: u8,
}

impl Limits {
    pub fn of(&self, report: Report) -> u8 {
        match report {
            Report::Success | Report::Connected => self.successes,
            Report::HttpFailure => self.http_failures,
            Report::TcpFailure | Report::Broken => self.tcp_failures,
            Report::Timeout => self.timeouts,
        }
    }
}

/// Which statuses count as healthy and unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatusRule {
    healthy: Box<[u16]>,
    unhealthy: Box<[u16]>,
}

impl StatusRule {
    pub fn new(healthy: &[u16], unhealthy: &[u16]) -> Self {
        StatusRule {
            healthy: healthy.into(),
            unhealthy: unhealthy.into(),
        }
    }

    /// `None` if the status is on neither list. Kong: the healthy list is looked at first.
    pub fn read(&self, status: u16) -> Option<Report> {
        if self.healthy.contains(&status) {
            Some(Report::Success)
        } else if self.unhealthy.contains(&status) {
            Some(Report::HttpFailure)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_on_neither_list_is_ignored() {
        let rule = StatusRule::new(&[200, 302], &[429, 500]);
        let read = [200, 429, 404].map(|status| rule.read(status));
        assert_eq!(read, [Some(Report::Success), Some(Report::HttpFailure), None]);
    }
}
