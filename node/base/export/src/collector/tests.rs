//! Sending batches to collectors that accept them, reject them, or have an invalid certificate.

use super::*;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{CertificateParams, KeyPair};
use rustls::{ServerConfig, crypto::aws_lc_rs};
use rustls_pki_types::PrivateKeyDer;
use std::{convert::Infallible, net::SocketAddr, sync::Mutex};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// The path and body of each request that the collector has received.
type ReceivedRequests = Arc<Mutex<Vec<(String, Bytes)>>>;

/// A collector for OTLP over HTTP and gRPC.
struct FakeCollector {
    address: SocketAddr,
    got: ReceivedRequests,
    connections: Arc<Mutex<usize>>,
    /// The collector's certificate in PEM, if it uses TLS.
    pem: String,
}

impl FakeCollector {
    /// `outcome` is the gRPC status or the HTTP status of all responses.
    async fn start(tls: bool, grpc: bool, outcome: &'static str) -> FakeCollector {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("params");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        let fake = FakeCollector {
            address: listener.local_addr().expect("an address"),
            got: ReceivedRequests::default(),
            connections: Arc::default(),
            pem: certificate.pem(),
        };
        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::try_from(key.serialize_der()).expect("a key"),
            )
            .expect("a configuration");
        config.alpn_protocols = vec![if grpc {
            b"h2".to_vec()
        } else {
            b"http/1.1".to_vec()
        }];
        let acceptor = tls.then(|| TlsAcceptor::from(Arc::new(config)));
        let (got, connections) = (Arc::clone(&fake.got), Arc::clone(&fake.connections));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                *connections.lock().expect("a count") += 1;
                let (acceptor, got) = (acceptor.clone(), Arc::clone(&got));
                tokio::spawn(async move {
                    match acceptor {
                        None => serve(stream, grpc, got, outcome).await,
                        Some(acceptor) => {
                            if let Ok(stream) = acceptor.accept(stream).await {
                                serve(stream, grpc, got, outcome).await;
                            }
                        }
                    }
                });
            }
        });
        fake
    }

    fn collector(&self, scheme: &str, authorities: Option<&str>) -> Destination {
        let url = format!("{scheme}://localhost:{}", self.address.port());
        let authorities = authorities.map(str::as_bytes);
        let destination = Destination::new(url.parse().expect("an endpoint"), authorities);
        destination.expect("a destination")
    }
}

async fn serve<S>(stream: S, grpc: bool, got: ReceivedRequests, outcome: &'static str)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let reply = service_fn(move |request: Request<Incoming>| {
        let got = Arc::clone(&got);
        async move {
            let target = request.uri().path().to_owned();
            let body = request.into_body().collect().await.expect("a body").to_bytes();
            got.lock().expect("a list").push((target, body));
            Ok::<_, Infallible>(reply_to(grpc, outcome))
        }
    });
    // An error means that the client closed the connection.
    let _ = if grpc {
        let server = conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(TokioIo::new(stream), reply).await
    } else {
        let server = conn::http1::Builder::new();
        server.serve_connection(TokioIo::new(stream), reply).await
    };
}

fn reply_to(
    grpc: bool,
    outcome: &'static str,
) -> Response<http_body_util::combinators::UnsyncBoxBody<Bytes, Infallible>> {
    let mut trailers = HeaderMap::new();
    trailers.insert(GRPC_STATUS, HeaderValue::from_static(outcome));
    let message = Full::new(Bytes::from_static(&[0; 5]));
    let mut reply = Response::new(if grpc {
        message
            .with_trailers(std::future::ready(Some(Ok(trailers))))
            .boxed_unsync()
    } else {
        Full::default().boxed_unsync()
    });
    if !grpc {
        *reply.status_mut() = outcome.parse().expect("a status");
    }
    reply
}

#[tokio::test]
async fn batches_share_one_connection_over_http_and_grpc() {
    for (scheme, tls, grpc, outcome) in [
        ("http", false, false, "200"),
        ("https", true, false, "202"),
        ("grpc", false, true, "0"),
        ("grpcs", true, true, "0"),
    ] {
        let fake = FakeCollector::start(tls, grpc, outcome).await;
        let collector = fake.collector(scheme, tls.then_some(&*fake.pem));
        for batch in ["one", "three"] {
            collector.send(batch.into()).await.expect(scheme);
        }
        let got = fake.got.lock().expect("a list").clone();
        let expected = if grpc {
            let target = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
            [(target, "\0\0\0\0\x03one"), (target, "\0\0\0\0\x05three")]
        } else {
            [("/", "one"), ("/", "three")]
        };
        let expected = expected.map(|(target, body)| (target.to_owned(), Bytes::from(body)));
        assert_eq!(got, expected, "{scheme}");
        assert_eq!(*fake.connections.lock().expect("a count"), 1, "{scheme}");
    }
}

#[tokio::test]
async fn an_error_response_means_the_batch_was_not_delivered() {
    for (scheme, grpc, outcome, error) in [
        ("http", false, "503", "refused with status 503"),
        ("grpc", true, "14", "refused with gRPC status 14"),
    ] {
        let fake = FakeCollector::start(false, grpc, outcome).await;
        let sent = fake.collector(scheme, None).send("x".into()).await;
        assert_eq!(sent.map_err(|error| error.to_string()), Err(error.to_owned()));
    }
}

#[tokio::test]
async fn a_collector_with_an_untrusted_certificate_gets_no_spans() {
    let (fake, other) = (
        FakeCollector::start(true, true, "0").await,
        FakeCollector::start(true, true, "0").await,
    );
    for authorities in [None, Some(&*other.pem)] {
        let sent = fake.collector("grpcs", authorities).send("x".into()).await;
        let error = sent.expect_err("no PEM certificate").to_string();
        assert!(error.contains("certificate"), "{error}");
    }
    assert!(fake.got.lock().expect("a list").is_empty());
}

#[tokio::test]
async fn replaced_authorities_apply_to_the_next_connection() {
    let (fake, other) = (
        FakeCollector::start(true, true, "0").await,
        FakeCollector::start(true, true, "0").await,
    );
    let url = format!("grpcs://localhost:{}", fake.address.port());
    let destination = Destination::new(url.parse().expect("an endpoint"), Some(other.pem.as_bytes()));
    let destination = destination.expect("a destination");
    let collector = destination.clone();
    let refused = collector.send("x".into()).await;
    refused.expect_err("a certificate of another authority");
    destination.trust(fake.pem.as_bytes()).expect("an authority");
    collector.send("x".into()).await.expect("it is delivered");
}

#[test]
fn authorities_must_be_certificates_and_need_tls() {
    let destination = |url: &str, pem: Option<&[u8]>| Destination::new(url.parse().expect("a url"), pem);
    assert!(destination("http://a", None).is_ok());
    assert!(destination("https://a", None).is_ok());
    assert!(matches!(
        destination("grpc://a", Some(b"x")),
        Err(DestinationError::NotTls)
    ));
    assert!(matches!(
        destination("grpcs://a", Some(b"nothing")),
        Err(DestinationError::NoCertificate)
    ));
}

#[test]
fn a_grpc_collector_says_whether_and_when_to_retry() {
    // This is a gRPC status with a `RetryInfo` of 7.5 s, generated with Google's Python package.
    let details = "CAgSAXgaNgoodHlwZS5nb29nbGVhcGlzLmNvbS9nb29nbGUucnBjLlJldHJ5SW5mbxIKCggIBxCAyrXuAQ==";
    let mut trailers = HeaderMap::new();
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("8"));
    assert!(matches!(
        check_grpc_status(&trailers),
        Err(SendError::Rejected(..))
    ));
    trailers.insert(crate::retry_info::DETAILS, HeaderValue::from_static(details));
    let error = check_grpc_status(&trailers).unwrap_err();
    assert_eq!(
        error.to_string(),
        "refused with status 8, to be retried after 7.5s"
    );
}
