//! An accepted connection, over TCP or a unix socket.
//! Tokio can peek only at TCP sockets, so for unix sockets the system call is made here.

use rustix::{
    event::{PollFd, PollFlags, Timespec},
    net::{RecvFlags, SendFlags, Shutdown},
};
use std::time::Duration;
use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll, ready},
};
use tokio::{
    io::Interest,
    net::{TcpStream, UnixStream},
};

#[derive(Debug)]
pub enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Socket {
    /// The local address; `None` for a unix socket.
    pub fn local(&self) -> Option<SocketAddr> {
        match self {
            Socket::Tcp(stream) => stream.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    /// Sets `TCP_NODELAY`. An error is ignored, because it only costs latency.
    pub fn set_nodelay(&self) {
        if let Socket::Tcp(stream) = self {
            let _ = stream.set_nodelay(true);
        }
    }

    /// Makes a TCP socket discard unsent data and send a reset when it is dropped. A Unix socket needs no such option,
    /// because sent data is already in the receiver's buffer.
    pub fn reset_on_drop(&self) {
        if let Socket::Tcp(stream) = self {
            // An error is ignored, because it only keeps some kernel memory in use for a while.
            let _ = stream.set_zero_linger();
        }
    }

    /// Makes the kernel close a TCP connection whose peer has acknowledged nothing for `timeout`. By default it retransmits
    /// for a quarter of an hour.
    pub fn close_if_unacknowledged_for(&self, timeout: Duration) {
        let Socket::Tcp(stream) = self else { return };
        // The timeout also replaces the number of keepalive probes. So several of them must fit into it, or one lost probe
        // would close an idle connection.
        let part = |parts: u32| (timeout / parts).clamp(Duration::from_secs(1), Duration::from_secs(180));
        let probes = socket2::TcpKeepalive::new()
            .with_time(part(2))
            .with_interval(part(8));
        let socket = socket2::SockRef::from(stream);
        // Errors are ignored, because the connection then only takes longer to close.
        _ = socket.set_tcp_keepalive(&probes);
        _ = socket.set_tcp_user_timeout(Some(timeout));
    }

    /// Waits for data and reads it without consuming it.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.peek(bytes).await,
            Socket::Unix(stream) => {
                let look = || {
                    let (count, _) = rustix::net::recv(stream, &mut *bytes, RecvFlags::PEEK)?;
                    Ok(count)
                };
                stream.async_io(Interest::READABLE, look).await
            }
        }
    }

    /// Polls for read readiness, without a system call. It returns `Pending` only if there is certainly nothing to
    /// read.
    ///
    /// # Errors
    /// Fails if the runtime is shutting down.
    #[inline]
    pub fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Socket::Tcp(stream) => stream.poll_read_ready(cx),
            Socket::Unix(stream) => stream.poll_read_ready(cx),
        }
    }

    /// Becomes ready when the kernel has at most `bytes` left to send, or the connection is broken. From then on, the
    /// socket accepts more data only below that mark, so call this only after the last large write.
    ///
    /// A socket is writable only while its unsent bytes are below `TCP_NOTSENT_LOWAT`. Unlike asking for the length of
    /// the queue, this wakes the task, and needs no unsafe code.
    pub fn poll_unsent_at_most(&self, bytes: u32, cx: &mut Context<'_>) -> Poll<()> {
        let Socket::Tcp(stream) = self else {
            return Poll::Ready(());
        };
        // Linux reports a socket as writable below half of the mark.
        let mark = bytes.saturating_mul(2).saturating_add(1);
        if socket2::SockRef::from(stream)
            .set_tcp_notsent_lowat(mark)
            .is_err()
        {
            return Poll::Ready(());
        }
        let check = || {
            let mut polled = [PollFd::new(stream, PollFlags::OUT)];
            match rustix::event::poll(&mut polled, Some(&Timespec::default())) {
                Ok(0) => Err(io::Error::from(io::ErrorKind::WouldBlock)),
                _ => Ok(()),
            }
        };
        // The runtime remembers an earlier readiness, which only a failed attempt clears.
        while check().is_err() && ready!(stream.poll_write_ready(cx)).is_ok() {
            _ = stream.try_io(Interest::WRITABLE, check);
        }
        Poll::Ready(())
    }

    /// Reads the data that is available.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if there is none, or the connection is broken.
    pub fn try_read(&self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_read(bytes),
            Socket::Unix(stream) => stream.try_read(bytes),
        }
    }

    /// Writes as many bytes as the send buffer has space for.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if it is full, or the connection is broken.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.try_write(bytes),
            Socket::Unix(stream) => stream.try_write(bytes),
        }
    }

    /// Writes the final bytes and shuts down the write side, so that one packet carries both the data and the FIN.
    /// Returns the number of bytes written. After a partial write the stream stays open, and the caller must write the
    /// rest, which flushes the held-back data or reports the error.
    pub fn try_write_last(&self, bytes: &[u8]) -> usize {
        let Socket::Tcp(stream) = self else {
            return 0;
        };
        let count = rustix::net::send(stream, bytes, SendFlags::MORE | SendFlags::NOSIGNAL).unwrap_or(0);
        if count == bytes.len() {
            // Shut down explicitly, because `close` would discard these bytes if there is unread input. This fails only
            // if the client has gone.
            let _ = rustix::net::shutdown(stream, Shutdown::Write);
        }
        count
    }
}

crate::forward_io!(Socket: Tcp, Unix);

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    async fn tcp_pair() -> (Socket, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let address = listener.local_addr().expect("an address");
        let far = TcpStream::connect(address).await.expect("a connection");
        let (near, _) = listener.accept().await.expect("a connection");
        (Socket::Tcp(near), far)
    }

    #[tokio::test]
    async fn the_last_bytes_arrive_although_input_is_unread() {
        let (near, mut far) = tcp_pair().await;
        far.write_all(b"unread").await.expect("sent");
        near.peek(&mut [0]).await.expect("seen");
        assert_eq!(near.try_write_last(b"hello"), 5);
        drop(near);
        let mut bytes = [0; 5];
        far.read_exact(&mut bytes).await.expect("the last bytes");
        assert_eq!(&bytes, b"hello");
    }

    #[tokio::test]
    async fn unsent_bytes_are_reported_until_the_peer_has_taken_them() {
        let (near, mut far) = tcp_pair().await;
        let sent = || std::future::poll_fn(|cx| near.poll_unsent_at_most(0, cx));
        if let Socket::Tcp(stream) = &near {
            stream.writable().await.expect("a socket");
        }
        let mut written = 0;
        while let Ok(count) = near.try_write(&[0; 16 << 10]) {
            written += count;
        }
        let mut cx = Context::from_waker(std::task::Waker::noop());
        assert!(near.poll_unsent_at_most(0, &mut cx).is_pending());
        let mut bytes = vec![0; written];
        let ((), read) = tokio::join!(sent(), far.read_exact(&mut bytes));
        assert_eq!(read.expect("the bytes"), written);
    }

    #[tokio::test]
    async fn the_stream_stays_open_if_the_last_bytes_do_not_fit() {
        let (mut near, mut far) = tcp_pair().await;
        let bytes: Vec<u8> = (0..251).cycle().take(1 << 20).collect();
        if let Socket::Tcp(stream) = &near {
            let socket = socket2::SockRef::from(stream);
            socket.set_send_buffer_size(64 << 10).expect("a socket");
        }
        let count = near.try_write_last(&bytes);
        assert!(count < bytes.len());
        let writing = async {
            near.write_all(&bytes[count..]).await.expect("sent");
            drop(near);
        };
        let mut received = Vec::new();
        let ((), read) = tokio::join!(writing, far.read_to_end(&mut received));
        assert_eq!(read.expect("the end"), bytes.len());
        assert!(received == bytes);
    }

    #[tokio::test]
    async fn peek_on_a_unix_socket_does_not_consume_data() {
        let (near, mut far) = UnixStream::pair().expect("a pair");
        let mut near = Socket::Unix(near);
        far.write_all(b"hello").await.expect("sent");
        let mut bytes = [0; 16];
        for _ in 0..2 {
            assert_eq!(near.peek(&mut bytes).await.expect("seen"), 5);
        }
        assert_eq!(near.read(&mut bytes).await.expect("taken"), 5);
        assert_eq!(&bytes[..5], b"hello");
        drop(far);
        assert_eq!(near.peek(&mut bytes).await.expect("the end"), 0);
    }
}
