//! Messages, memberships and the bodies of entries: what the codec of the core gets from the
//! network or a disk.
//!
//! ```text
//! input   decoder u8 (0 message, 1 membership, 2 payload, by remainder) · bytes
//! ```
//!
//! Whatever is accepted encodes to the same bytes again, and these decode to the same value.

use core::time::Duration;

use bytes::{Bytes, BytesMut};
use raft_core::codec::{
    decode_membership, decode_message, decode_payload, encode_membership, encode_message,
    encode_payload_header, payload_len,
};
use raft_core::{
    AppendEntries, Body, Checksum, Entry, EntryId, Epoch, Incarnation, Index, LogSlice, Message,
    NodeId, Payload, Peer, Round, Term,
};

use crate::wal::seeds::membership;

/// Gives an input to one of the decoders.
pub(crate) fn run(input: &[u8]) {
    let Some((decoder, rest)) = input.split_first() else { return };
    let bytes = Bytes::copy_from_slice(rest);
    match decoder % 3 {
        0 => read_message(&bytes),
        1 => read_membership(&bytes),
        _ => read_payload(&bytes),
    }
}

fn read_message(bytes: &Bytes) {
    let incarnation = Incarnation::new(7);
    let Ok(message) = decode_message(bytes.clone(), incarnation) else { return };
    let mut again = BytesMut::new();
    encode_message(&message, &mut again);
    assert_eq!(again, *bytes, "one message, one form: {message:?}");
    assert_eq!(decode_message(again.freeze(), incarnation), Ok(message), "read as it was written");
}

fn read_membership(bytes: &Bytes) {
    let Ok(membership) = decode_membership(bytes.clone()) else { return };
    let again = encode_membership(&membership);
    assert_eq!(again, *bytes, "one membership, one form: {membership:?}");
    assert_eq!(decode_membership(again), Ok(membership), "read as it was written");
}

fn read_payload(bytes: &Bytes) {
    let seal = Checksum::of(bytes);
    let Ok(payload) = decode_payload(bytes.clone(), seal) else { return };
    assert!(payload.verify(), "the seal covers header and bytes");
    assert_eq!(payload_len(&payload), bytes.len(), "nothing is lost");
    let mut again = BytesMut::new();
    encode_payload_header(&payload, &mut again);
    again.extend_from_slice(payload.bytes());
    assert_eq!(again, *bytes, "one payload, one form: {payload:?}");
}

/// One input for each decoder; the fuzzer finds the other kinds of messages.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let mut message = BytesMut::from(&[0][..]);
    encode_message(&append(), &mut message);
    let membership = [&[1][..], &encode_membership(&membership(3))].concat();
    let payload = [&[2, 0x31, 1][..], &[9; 8], &[5, 1, 2, 3], b"set x 1"].concat();
    let seeds = [("message", message.to_vec()), ("membership", membership), ("payload", payload)];
    seeds.map(|(name, bytes)| (name.to_owned(), bytes)).into()
}

/// Two entries from node 2 to node 1.
pub(crate) fn append() -> Message {
    let node = |id| NodeId::new(id).expect("not zero");
    let from = Peer { node: node(2), incarnation: Incarnation::new(9) };
    let id = |term, index| EntryId::new(Term::new(term), Index::new(index));
    let entries = vec![
        Entry { id: id(2, 6), payload: Payload::command("set x 1") },
        Entry { id: id(3, 7), payload: Payload::membership(&membership(3)) },
    ];
    let slice = LogSlice::new(id(2, 5), entries).expect("they follow each other");
    let (leader_commit, round) = (Index::new(5), Round::new(4));
    let broadcast_time = Duration::from_micros(300);
    let body = Body::AppendEntries(AppendEntries { slice, leader_commit, round, broadcast_time });
    Message { from, to: node(1), term: Term::new(3), epoch: Epoch::new(8), body }
}
