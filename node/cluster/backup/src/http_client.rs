//! The HTTP client under the S3 client: one connection per request, with TLS verified by the authorities that
//! the machine trusts and those of the settings.

use async_trait::async_trait;
use http::{HeaderValue, Uri, header::HOST, uri::PathAndQuery};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService,
    },
};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::{error::Error, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// From the first byte of a request to the head of the response: a part of a backup at 250 kbit/s, and the time
/// in which S3 puts the parts together.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) tls: Arc<ClientConfig>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let stream = timeout(CONNECT_TIMEOUT, self.open(request.uri())).await;
        let stream = stream
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        let interrupted = |error: hyper::Error| HttpError::new(HttpErrorKind::Interrupted, error);
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(interrupted)?;
        // Ends with the response.
        tokio::spawn(connection);
        let request =
            in_origin_form(request).map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))?;
        match timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await {
            Ok(response) => Ok(response
                .map_err(interrupted)?
                .map(|body| HttpResponseBody::new(body.map_err(interrupted)))),
            Err(elapsed) => Err(HttpError::new(HttpErrorKind::Timeout, elapsed)),
        }
    }
}

impl Client {
    async fn open(&self, url: &Uri) -> io::Result<Box<dyn Stream>> {
        let is_tls = url.scheme_str() == Some("https");
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await?;
        stream.set_nodelay(true)?;
        if !is_tls {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.tls));
        Ok(Box::new(connector.connect(name, stream).await?))
    }
}

/// The request with path and query as its target, and with a `Host` header.
fn in_origin_form(mut request: HttpRequest) -> Result<HttpRequest, Box<dyn Error + Send + Sync>> {
    let url = request.uri().clone();
    let authority = url.authority().map_or("", |authority| authority.as_str());
    request
        .headers_mut()
        .insert(HOST, HeaderValue::from_str(authority)?);
    let target = url.path_and_query().map_or("/", PathAndQuery::as_str);
    *request.uri_mut() = target.parse()?;
    Ok(request)
}
