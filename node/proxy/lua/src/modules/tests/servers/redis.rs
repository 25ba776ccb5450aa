//! The commands of Redis that the tests use. Each connection has its own keys.

use std::collections::BTreeMap;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

pub(super) async fn serve(stream: TcpStream) {
    let mut stream = BufReader::new(stream);
    let mut keys = BTreeMap::new();
    while let Some(command) = read(&mut stream).await {
        let reply = answer(&command, &mut keys);
        if stream.write_all(reply.as_bytes()).await.is_err() {
            return;
        }
    }
}

async fn read(stream: &mut BufReader<TcpStream>) -> Option<Vec<String>> {
    let count = number(stream).await?;
    let mut parts = Vec::new();
    for _ in 0..count {
        let length = number(stream).await?;
        let mut part = vec![0; length + 2];
        stream.read_exact(&mut part).await.ok()?;
        parts.push(String::from_utf8_lossy(&part[..length]).into_owned());
    }
    Some(parts)
}

async fn number(stream: &mut BufReader<TcpStream>) -> Option<usize> {
    let mut line = String::new();
    stream.read_line(&mut line).await.ok()?;
    line.get(1..)?.trim().parse().ok()
}

fn text(value: Option<&String>) -> String {
    value.map_or("$-1\r\n".to_owned(), |value| {
        format!("${}\r\n{value}\r\n", value.len())
    })
}

fn answer(command: &[String], keys: &mut BTreeMap<String, String>) -> String {
    let parts: Vec<&str> = command.iter().map(String::as_str).collect();
    match parts[..] {
        ["AUTH", "secret"] | ["SELECT", _] => "+OK\r\n".to_owned(),
        ["AUTH", _] => "-WRONGPASS invalid username-password pair\r\n".to_owned(),
        ["SET", key, value] => {
            keys.insert(key.to_owned(), value.to_owned());
            "+OK\r\n".to_owned()
        }
        ["GET", key] => text(keys.get(key)),
        ["DEL", key] => format!(":{}\r\n", u8::from(keys.remove(key).is_some())),
        ["INCR", key] => {
            let value = keys
                .get(key)
                .and_then(|value| value.parse::<i64>().ok())
                .unwrap_or(0)
                + 1;
            keys.insert(key.to_owned(), value.to_string());
            format!(":{value}\r\n")
        }
        ["MGET", ref wanted @ ..] => {
            let values = wanted.iter().map(|key| text(keys.get(*key)));
            format!("*{}\r\n{}", wanted.len(), values.collect::<String>())
        }
        ["HMSET", key, ref fields @ ..] => {
            for field in fields.chunks(2) {
                keys.insert(format!("{key}.{}", field[0]), field[1].to_owned());
            }
            "+OK\r\n".to_owned()
        }
        ["HGETALL", key] => {
            let prefix = format!("{key}.");
            let own = keys
                .iter()
                .filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value)));
            let own: Vec<_> = own
                .map(|(name, value)| text(Some(&name.to_owned())) + &text(Some(value)))
                .collect();
            format!("*{}\r\n{}", own.len() * 2, own.concat())
        }
        ["SUBSCRIBE", channel] => {
            let channel = text(Some(&channel.to_owned()));
            format!("*3\r\n$9\r\nsubscribe\r\n{channel}:1\r\n*3\r\n$7\r\nmessage\r\n{channel}$5\r\nhello\r\n")
        }
        _ => format!("-ERR unknown command '{}'\r\n", parts.first().unwrap_or(&"")),
    }
}
