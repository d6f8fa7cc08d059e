//! Writes and reads the fields that several small formats have.

use bytes::{BufMut as _, BytesMut};
use raft_core::HistoryId;
use raft_core::codec::{CodecError, Reader, put_varint};
pub(crate) use raft_core::codec::{put_id, take_id};

pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

pub(crate) fn put_history(out: &mut BytesMut, history: Option<HistoryId>) {
    out.put_u8(history.is_some().into());
    out.extend(history.into_iter().flat_map(|it| it.get().to_le_bytes()));
}

pub(crate) fn take_history(reader: &mut Reader) -> Result<Option<HistoryId>, CodecError> {
    let has_one = reader.byte("history")? != 0;
    has_one.then(|| reader.u128("history").map(HistoryId::new)).transpose()
}
