//! Decoding of store frames from a damaged disk or a faulty peer.

use std::fmt::Debug;
use troop_store::{
    Event, EventBody, Op, Outcome, Overlay, Row, Txn, codec,
    frame::{self, Kind},
    stage,
    state::MemoryState,
    state_machine,
};

const KINDS: [Kind; 8] = [
    Kind::LogEntry,
    Kind::RaftMeta,
    Kind::Row,
    Kind::Event,
    Kind::Session,
    Kind::StateMeta,
    Kind::SnapshotBlock,
    Kind::Identity,
];

pub fn check(bytes: &[u8]) {
    let Some((first, bytes)) = bytes.split_first() else {
        return;
    };
    let (key, payload) = bytes.split_at(bytes.len().min(usize::from(first >> 3)));
    let kind = KINDS[usize::from(first % 8)];
    // First the raw bytes, which the checksum nearly always rejects. Then with a valid checksum, to test the
    // code behind it.
    assert!(frame::open(kind, key, payload).is_err() || payload.len() >= 12);
    let sealed = frame::seal(kind, key, payload);
    assert_eq!(frame::open(kind, key, &sealed), Ok(payload));
    round_trip::<Row>(payload);
    round_trip::<Event>(payload);
    round_trip::<EventBody>(payload);
    round_trip::<Outcome>(payload);
    round_trip::<Op>(payload);
    let _ = stage::unpack(payload);
    if let Some(txn) = round_trip::<Txn>(payload) {
        apply(&txn);
    }
}

/// Encoding a decoded payload must give the same bytes. Otherwise digests of equal states would differ.
fn round_trip<T: serde::Serialize + serde::de::DeserializeOwned + Debug>(payload: &[u8]) -> Option<T> {
    let value: T = codec::unpack(payload).ok()?;
    assert_eq!(codec::pack(&value).as_deref(), Ok(payload), "{value:?}");
    Some(value)
}

/// Applies a transaction twice to an empty state. The second time it is a repeated request.
fn apply(txn: &Txn) {
    let mut state = MemoryState::default();
    for index in 1..=2 {
        let mut overlay = Overlay::new(&state);
        let Ok(_outcome) = state_machine::apply(&mut overlay, index, txn) else {
            return;
        };
        let changes = overlay.into_changes();
        state.write(changes);
    }
}
