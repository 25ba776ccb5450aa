//! A small snapshot.

use bytes::Bytes;
use troop_backup::{Contents, Head, SnapshotWriter, format::FORMAT};
use troop_store::{
    Event, EventBody, Key, Operation, Revision, Row, Table, codec,
    event::event_key,
    frame::Kind,
    state::{Pair, StateSummary},
};

pub fn head(revision: u64) -> Head {
    Head {
        format: FORMAT,
        cluster: "0f8fad5b-d9cb-469f-a165-70867728950e".into(),
        revision,
        taken_at_ms: 1_790_000_000_000 + revision,
        version: "0.1.0".into(),
        router_flavor: "traditional_compatible".into(),
        lacks_usage: false,
    }
}

fn row(id: u8) -> Pair {
    let key = Key::record("services", &[id; 16]);
    let row = Row {
        created: Revision::new(3),
        modified: Revision::new(u64::from(id)),
        value: Bytes::from(format!("{{\"name\":\"service-{id}\"}}")),
    };
    let value = codec::encode(Kind::Row, key.as_bytes(), &row).unwrap();
    (Bytes::copy_from_slice(key.as_bytes()), value.into())
}

fn event(revision: u64) -> Pair {
    let key = event_key(Revision::new(revision), 0);
    let event = Event {
        revision: Revision::new(revision),
        ordinal: 0,
        body: EventBody::Crud {
            schema: "services".into(),
            operation: Operation::Create,
            id: Bytes::from_static(&[4; 16]),
            entity: Some(Bytes::from_static(b"{}")),
            old_entity: None,
        },
    };
    let value = codec::encode(Kind::Event, &key, &event).unwrap();
    (Bytes::copy_from_slice(&key), value.into())
}

/// A whole file with three rows and one event.
pub fn snapshot(revision: u64) -> (Vec<u8>, Contents) {
    let summary = StateSummary {
        revision: Revision::new(revision),
        digest: 0,
        chain: 0x0102_0304,
        events_from: Revision::new(2),
        events_kept: 1,
    };
    let mut writer = SnapshotWriter::new(Vec::new(), head(revision), &summary).unwrap();
    writer.add(Table::Rows, &[row(4), row(5)]).unwrap();
    writer.add(Table::Rows, &[row(6)]).unwrap();
    writer.add(Table::Events, &[event(4)]).unwrap();
    writer.finish().unwrap()
}
