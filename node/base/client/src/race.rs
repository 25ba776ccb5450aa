//! Tries several addresses for one connection, each with a short head start over the next (RFC 8305 §5).

use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{io, net::SocketAddr, time::Duration};
use tokio::time::timeout;

/// RFC 8305 §8 recommends this delay between two attempts.
const HEAD_START: Duration = Duration::from_millis(250);

/// The maximum number of concurrent attempts for one connection. Each takes a socket.
const ATTEMPTS_MAX: usize = 8;

/// Returns the first connection that is accepted. `next` gets the addresses that were tried, and returns another one.
///
/// # Errors
/// If all addresses fail, returns the error of the first one, which is of the preferred family.
pub(crate) async fn race<S, F>(
    next: impl Fn(&[SocketAddr]) -> Option<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> io::Result<S>
where
    F: Future<Output = io::Result<S>>,
{
    let (mut tried, mut attempts) = (Vec::new(), FuturesUnordered::new());
    let mut first_error = None;
    loop {
        if attempts.len() < ATTEMPTS_MAX
            && let Some(address) = next(&tried)
        {
            let (is_first, connecting) = (tried.is_empty(), dial(address));
            attempts.push(async move { (is_first, connecting.await) });
            tried.push(address);
        }
        match timeout(HEAD_START, attempts.next()).await {
            Ok(Some((_, Ok(stream)))) => return Ok(stream),
            Ok(Some((true, Err(error)))) => first_error = Some(error),
            Ok(Some(_)) | Err(_) => {}
            Ok(None) => {
                let no_address =
                    || io::Error::new(io::ErrorKind::InvalidInput, "could not resolve to any address");
                return Err(first_error.unwrap_or_else(no_address));
            }
        }
    }
}
