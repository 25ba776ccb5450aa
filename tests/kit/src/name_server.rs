//! A DNS server for tests with configurable replies.

use hickory_proto::{
    op::{Message, OpCode, ResponseCode},
    rr::{
        Name, RData, Record, RecordType,
        rdata::{A, CNAME, SRV},
    },
};
use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UdpSocket},
};

#[derive(Clone, Debug)]
pub enum Reply {
    /// The server does not reply.
    Silence,
    /// The server replies with `SERVFAIL`.
    ServerFailure,
    /// The server replies with `REFUSED`.
    Refusal,
    /// The server replies with `SERVFAIL` to `A` queries, and with no records to other queries.
    Ipv4Failure,
    /// An address and its TTL in seconds.
    Address([u8; 4], u32),
    /// The answer has a `CNAME` and the address of an unrelated name. The given address of the `CNAME` target is in the
    /// additional section.
    Alias([u8; 4]),
    /// `SRV` records, all with port 80.
    Hosts(&'static [&'static str]),
    /// The answer has one `SRV` record. The additional section has the address of its host and the address of an
    /// unrelated name.
    HostWithAddress(&'static str, [u8; 4]),
    /// This many `SRV` records with their addresses. As with Consul, a datagram has only three of them without EDNS, and
    /// otherwise as many as fit, and it is not marked as truncated.
    Instances(u8),
    /// The server replies with `FORMERR` to a query with EDNS, and otherwise with the address.
    AddressWithoutEdns([u8; 4]),
}

pub struct NameServer {
    replies: Arc<Mutex<HashMap<&'static str, Reply>>>,
    pub address: SocketAddr,
}

impl NameServer {
    /// Starts a name server for which only the names in `replies` exist. The name `*` stands for all other names.
    pub async fn start(replies: &[(&'static str, Reply)]) -> NameServer {
        let (socket, listener) = loop {
            let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
            if let Ok(listener) = TcpListener::bind(socket.local_addr().expect("an address")).await {
                break (socket, listener);
            }
        };
        let server = NameServer {
            address: socket.local_addr().expect("an address"),
            replies: Arc::new(Mutex::new(replies.iter().cloned().collect())),
        };
        tokio::spawn(serve(socket, Arc::clone(&server.replies)));
        tokio::spawn(serve_tcp(listener, Arc::clone(&server.replies)));
        server
    }

    /// Changes the reply to a name.
    pub fn set_reply(&self, name: &'static str, reply: Reply) {
        self.replies.lock().expect("no panic").insert(name, reply);
    }
}

type Replies = Mutex<HashMap<&'static str, Reply>>;

async fn serve(socket: UdpSocket, replies: Arc<Replies>) {
    let mut packet = [0; 512];
    while let Ok((size, from)) = socket.recv_from(&mut packet).await {
        let question = Message::from_vec(&packet[..size]).expect("a question");
        let reply = match (reply_to(&question, &replies), &question.edns) {
            (Some(Reply::Instances(count)), None) => Some(Reply::Instances(count.min(3))),
            // One instance takes less than 60 bytes.
            (Some(Reply::Instances(count)), Some(edns)) => {
                let fitting = u8::try_from(edns.max_payload() / 60).unwrap_or(u8::MAX);
                Some(Reply::Instances(count.min(fitting)))
            }
            (reply, _) => reply,
        };
        if let Some(resolution) = answer(&question, reply) {
            let resolution = resolution.to_vec().expect("an answer");
            socket.send_to(&resolution, from).await.expect("a way back");
        }
    }
}

/// Answers one query on each connection.
async fn serve_tcp(listener: TcpListener, replies: Arc<Replies>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let Ok(size) = stream.read_u16().await else {
            continue;
        };
        let mut packet = vec![0; size.into()];
        stream.read_exact(&mut packet).await.expect("a question");
        let question = Message::from_vec(&packet).expect("a question");
        if let Some(resolution) = answer(&question, reply_to(&question, &replies)) {
            let resolution = resolution.to_vec().expect("an answer");
            let size = u16::try_from(resolution.len()).expect("a short answer");
            _ = stream
                .write_all(&[&size.to_be_bytes()[..], &resolution].concat())
                .await;
        }
    }
}

fn reply_to(question: &Message, replies: &Replies) -> Option<Reply> {
    let name = question.queries[0].name().to_utf8();
    let replies = replies.lock().expect("no panic");
    let reply = replies.get(name.trim_end_matches('.'));
    reply.or_else(|| replies.get("*")).cloned()
}

fn answer(question: &Message, reply: Option<Reply>) -> Option<Message> {
    let query = question.queries[0].clone();
    let mut resolution = Message::response(question.metadata.id, OpCode::Query);
    let mut say = |ttl, data: RData| {
        resolution.add_answer(Record::from_rdata(query.name().clone(), ttl, data));
    };
    match reply {
        Some(Reply::Silence) => return None,
        Some(Reply::Refusal) => resolution.metadata.response_code = ResponseCode::Refused,
        Some(Reply::ServerFailure) => resolution.metadata.response_code = ResponseCode::ServFail,
        Some(Reply::Ipv4Failure) if query.query_type() == RecordType::A => {
            resolution.metadata.response_code = ResponseCode::ServFail;
        }
        Some(Reply::Address([a, b, c, d], ttl)) if query.query_type() == RecordType::A => {
            say(ttl, RData::A(A(Ipv4Addr::new(a, b, c, d))));
        }
        Some(Reply::Hosts(hosts)) if query.query_type() == RecordType::SRV => {
            for host in hosts {
                say(
                    60,
                    RData::SRV(SRV::new(1, 1, 80, Name::from_utf8(host).expect("a name"))),
                );
            }
        }
        Some(Reply::HostWithAddress(host, ip)) if query.query_type() == RecordType::SRV => {
            let [host, other] = [host, "other.test."].map(|name| Name::from_ascii(name).expect("a name"));
            say(60, RData::SRV(SRV::new(1, 1, 80, host.clone())));
            resolution.add_additional(Record::from_rdata(other, 60, RData::A(A::new(192, 0, 2, 99))));
            resolution.add_additional(Record::from_rdata(host, 5, RData::A(A(ip.into()))));
        }
        Some(Reply::Alias(ip)) if query.query_type() == RecordType::A => {
            let [target, other] =
                ["target.test.", "other.test."].map(|name| Name::from_ascii(name).expect("a name"));
            say(60, RData::CNAME(CNAME(target.clone())));
            resolution.add_answer(Record::from_rdata(other, 60, RData::A(A::new(192, 0, 2, 99))));
            resolution.add_additional(Record::from_rdata(target, 5, RData::A(A(ip.into()))));
        }
        Some(Reply::Instances(count)) if query.query_type() == RecordType::SRV => {
            for number in 0..count {
                let host = Name::from_ascii(format!("{number}.addr.consul.")).expect("a name");
                let service = RData::SRV(SRV::new(1, 1, 80, host.clone()));
                resolution.add_answer(Record::from_rdata(query.name().clone(), 60, service));
                resolution.add_additional(Record::from_rdata(host, 60, RData::A(A::new(10, 0, 0, number))));
            }
        }
        Some(Reply::AddressWithoutEdns(_)) if question.edns.is_some() => {
            resolution.metadata.response_code = ResponseCode::FormErr;
        }
        Some(Reply::AddressWithoutEdns(ip)) if query.query_type() == RecordType::A => {
            say(60, RData::A(A(ip.into())));
        }
        Some(_) => {}
        None => resolution.metadata.response_code = ResponseCode::NXDomain,
    }
    resolution.add_query(query);
    Some(resolution)
}
