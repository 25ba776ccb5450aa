//! Bodies that plugins read or edit. The first line of the input names the format, or is a multipart `Content-Type`.
//!
//! Editors keep the bytes of what they do not change. Readers of streams do not depend on the size of the chunks.

#[allow(dead_code)]
#[path = "../../../node/plugins/ai/src/stream/events.rs"]
mod events;
#[allow(dead_code)]
#[path = "../../../node/plugins/transform/src/grpc/frames.rs"]
mod grpc_frames;

use bytes::Bytes;
use events::{Data, EventReader};
use grpc_frames::FrameReader;
use serde_json::Value;
use troop_jose::KeySet;
use troop_plugins_shared::{json_object::JsonObject, unambiguous_json};
use troop_web::{
    Arguments,
    multipart::{Multipart, Syntax, fields},
    query,
};

pub fn check(bytes: &[u8]) {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return;
    };
    let body = Bytes::copy_from_slice(&bytes[end + 1..]);
    match &*String::from_utf8_lossy(&bytes[..end]) {
        "form" => form(&body),
        "json" => json_document(&body),
        "grpc" => assert_eq!(grpc_messages(&body, 1), grpc_messages(&body, usize::MAX)),
        "events" => assert_eq!(
            read_events(&body, false, 1),
            read_events(&body, false, usize::MAX)
        ),
        "aws" => assert_eq!(read_events(&body, true, 1), read_events(&body, true, usize::MAX)),
        content_type => multipart(content_type, &body),
    }
}

/// Also a query. `browser_form` is the crate `form_urlencoded`.
fn form(body: &[u8]) {
    let text = |written: &[u8]| query::decode_lossy(written).into_owned();
    let own = query::pairs(body).map(|(name, value)| (text(name), text(value.unwrap_or_default())));
    assert!(own.eq(query::browser_form(body)));
    let mut arguments = Arguments::read(body);
    assert_eq!(arguments.write(), body);
    arguments.set("a", body);
    let others = query::browser_form(body).filter(|(name, _)| name != "a");
    let set = ("a".to_owned(), String::from_utf8_lossy(body).into_owned());
    assert!(others.chain([set]).eq(query::browser_form(&arguments.write())));
}

fn multipart(content_type: &str, body: &Bytes) {
    let [strict, _, partial] = [Syntax::Strict, Syntax::Tolerant, Syntax::Partial]
        .map(|syntax| fields(content_type.as_bytes(), body, syntax));
    assert!(partial.is_some());
    let editor = Multipart::read(content_type, body);
    assert_eq!(editor.is_some(), strict.is_some());
    if let Some((mut editor, mut expected)) = editor.zip(strict) {
        assert_eq!(editor.write(), *body);
        editor.remove("a");
        expected.retain(|field| field.name[..] != b"a"[..]);
        let written = editor.write();
        assert_eq!(
            fields(content_type.as_bytes(), &written, Syntax::Strict),
            Some(expected)
        );
    }
}

/// An edit of the text has the effect of the same edit of the parsed value.
fn json_document(body: &Bytes) {
    let editor = JsonObject::read(body);
    assert!(editor.as_ref().is_none_or(|editor| editor.write() == *body));
    let unambiguous = unambiguous_json::parse(body).ok();
    let Ok(mut value) = serde_json::from_slice::<Value>(body) else {
        return;
    };
    assert!(unambiguous.is_none_or(|other| other == value));
    let _ = KeySet::default().add(&value);
    assert_eq!(editor.is_some(), value.is_object());
    if let Some((mut editor, members)) = editor.zip(value.as_object_mut()) {
        editor.remove("a");
        members.remove("a");
        editor.rename("b", "c");
        if let Some(renamed) = members.remove("b") {
            members.insert("c".to_owned(), renamed);
        }
        editor.set("d", &Value::Null);
        members.insert("d".to_owned(), Value::Null);
        let edited: Value = serde_json::from_slice(&editor.write()).expect("JSON after an edit");
        assert_eq!(edited.as_object(), Some(&*members));
    }
}

/// The number of messages. Framed again, they are the body.
fn grpc_messages(body: &[u8], chunk_bytes: usize) -> Result<usize, &'static str> {
    let (mut reader, mut frames) = (FrameReader::default(), Vec::new());
    for chunk in body.chunks(chunk_bytes) {
        reader.push(chunk);
        while let Some(message) = reader.next()? {
            frames.push(grpc_frames::frame(0, &message).to_vec());
        }
    }
    reader.finish()?;
    assert_eq!(frames.concat(), body);
    Ok(frames.len())
}

/// Bytes, kind and data of each event.
fn read_events(body: &[u8], has_frames: bool, chunk_bytes: usize) -> Option<Vec<(Vec<u8>, String, String)>> {
    let (mut reader, mut found) = (EventReader::new(has_frames, false), Vec::new());
    for chunk in body.chunks(chunk_bytes) {
        reader.read(chunk, false, &mut found).ok()?;
    }
    reader.read(b"", true, &mut found).ok()?;
    let text = |data| match data {
        Data::Json(document) => document.to_string(),
        Data::Done => "done".to_owned(),
        Data::Nothing => "nothing".to_owned(),
        Data::Malformed => "malformed".to_owned(),
    };
    Some(
        found
            .into_iter()
            .map(|event| (event.raw, event.kind, text(event.data)))
            .collect(),
    )
}
