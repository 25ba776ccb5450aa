//! The headers of one client never enter the HPACK table of a backend connection, which other clients share.

use crate::{harness::TestGateway, raw_client::RawClient};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

/// Returns how many fields of a header block are marked as never to be indexed (RFC 7541 §6).
fn never_indexed(mut block: &[u8]) -> usize {
    let integer = |block: &mut &[u8], mask: u8| {
        let mut next = || *block.split_off_first().expect("a whole field");
        let first = next() & mask;
        usize::from(first) + if first == mask { usize::from(next()) } else { 0 }
    };
    let mut count = 0;
    while let Some(&first) = block.first() {
        let (mask, is_literal) = match first {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        count += usize::from(first & 0xf0 == 0x10);
        let has_name = integer(&mut block, mask) == 0;
        for _ in 0..usize::from(is_literal) + usize::from(is_literal && has_name) {
            let length = integer(&mut block, 0x7f);
            block = &block[length..];
        }
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_of_any_name_is_marked_and_a_media_type_is_not() {
    let (harness, listener) = (
        TestGateway::plain().await,
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let service = json!({"host": "127.0.0.1", "port": listener.local_addr().unwrap().port(), "http2": true, "retries": 0});
    let service = harness.insert("services", service).await;
    harness.route("/", Some(service), json!({})).await;
    let mut client = RawClient::connect(harness.address()).await;
    client.send(b"GET / HTTP/1.1\r\nHost: a\r\napikey: 1\r\nX-Pass: 2\r\nAuthorization: 3\r\nAccept: text/plain\r\n\r\n").await;
    let (mut backend, _) = listener.accept().await.unwrap();
    backend.read_exact(&mut [0; 24]).await.unwrap();
    backend.write_all(b"\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let block = loop {
        let mut head = [0; 9];
        backend.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        backend.read_exact(&mut payload).await.unwrap();
        if head[3] == 1 {
            break payload;
        }
    };
    assert_eq!(never_indexed(&block), 3);
    drop((client, backend));
    harness.close().await;
}
