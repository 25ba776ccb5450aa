//! Polls an order until the CA has done its part. The last poll is at the deadline. An outage of the CA does not end the
//! polling, unless the CA asks for a pause.

use super::{connection::Connection, dns::propagation::Polling};
use instant_acme::{Error, Order, OrderStatus};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the CA may take for one step. It validates a name from several locations in turn.
const STEP_TIME: Duration = Duration::from_secs(90);

/// Waits until the CA has accepted or refused the challenge.
pub(super) async fn validation(order: &mut Order, connection: &Connection) -> Result<OrderStatus, Error> {
    let mut poller = Poller::new(connection);
    loop {
        poller.pause().await?;
        match poller
            .tolerating(order.refresh().await)?
            .map(|state| (state.status, state.error.clone()))
        {
            Some((_, Some(problem))) => return Err(Error::Api(problem)),
            Some((status @ (OrderStatus::Ready | OrderStatus::Invalid), None)) => return Ok(status),
            _ => {}
        }
    }
}

/// Waits until the CA has signed, and fetches the certificate.
pub(super) async fn certificate(order: &mut Order, connection: &Connection) -> Result<String, Error> {
    let mut poller = Poller::new(connection);
    loop {
        poller.pause().await?;
        if let Some(chain) = poller.tolerating(order.certificate().await)?.flatten() {
            return Ok(chain);
        }
    }
}

struct Poller<'a> {
    connection: &'a Connection,
    polling: Polling,
    until: Instant,
    /// The error of the last poll, which is reported if the deadline passes.
    outage: Option<Error>,
}

impl<'a> Poller<'a> {
    fn new(connection: &'a Connection) -> Self {
        Poller {
            connection,
            polling: Polling::during(STEP_TIME),
            until: Instant::now() + STEP_TIME,
            outage: None,
        }
    }

    async fn pause(&mut self) -> Result<(), Error> {
        let (outage, left) = (
            self.outage.take(),
            self.until.saturating_duration_since(Instant::now()),
        );
        match self
            .connection
            .last()
            .retry_after
            .filter(|asked| !asked.is_zero())
        {
            Some(asked) if !left.is_zero() => sleep(asked.min(left)).await,
            None if self.polling.pause().await => {}
            _ => return Err(outage.unwrap_or(Error::Timeout(None))),
        }
        Ok(())
    }

    /// Returns `None` instead of an error that shows an outage.
    fn tolerating<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        let last = self.connection.last();
        match result {
            Err(error) if last.is_outage() && last.retry_after.is_none() => {
                self.outage = Some(error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_order_is_polled_every_few_seconds_until_its_deadline() {
        let (connection, started, mut polls_s) = (Connection::new(None), Instant::now(), Vec::new());
        let mut poller = Poller::new(&connection);
        while poller.pause().await.is_ok() {
            polls_s.push(started.elapsed().as_secs());
        }
        assert!(
            polls_s.ends_with(&[90]) && polls_s.windows(2).all(|pair| pair[1] - pair[0] <= 15),
            "{polls_s:?}"
        );
    }
}
