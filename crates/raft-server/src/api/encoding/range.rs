//! Encodes keys and values straight from the store, those of ranges and of the ranges inside a
//! transaction.
//!
//! The length of a message comes before its bytes, so a first pass over the keys computes it.
//! Fields are in the order of their numbers, as other encoders write them. Everything but keys and
//! values is encoded by prost.

use std::mem;

use bytes::BufMut as _;
use raft_api::etcdserverpb as pb;
use raft_api::mvccpb;
use raft_api::prost::{Message, encode_length_delimiter, length_delimiter_len};
use raft_api::tonic::Status;
use raft_kv::{KeyValue, RangeReader, ResponseOp, TxnResponse};

use super::framing::{PREFIX_BYTES, framed};
use super::response::{Answer, PIECE_BYTES, Part, Pieces};
use crate::store::protobuf;

/// The answer to a range, of which nothing is encoded yet.
#[derive(Debug)]
pub(crate) struct RangeMessage {
    header: Option<pb::ResponseHeader>,
    pub(crate) reader: RangeReader,
    /// The length of the message.
    len: usize,
}

impl RangeMessage {
    /// Computes the length of the response, in one pass over the keys.
    pub(crate) fn new(header: Option<pb::ResponseHeader>, reader: RangeReader) -> Self {
        let mut message = Self { header, reader, len: 0 };
        let mut len = message.first_fields().encoded_len() + message.last_fields().encoded_len();
        message.reader.for_each_left(|kv| len += field_len(key_value_len(kv)));
        message.len = len;
        message
    }

    /// Converts the response to a message of prost.
    pub(crate) fn into_response(self) -> pb::RangeResponse {
        let Self { header, reader, .. } = self;
        let (more, count) = (reader.more, reader.count);
        pb::RangeResponse { header, kvs: reader.map(protobuf::key_value).collect(), more, count }
    }

    /// Encodes a short response at once, and a long one while it is sent.
    ///
    /// # Errors
    ///
    /// That of [`prefix`].
    pub(crate) fn into_answer(mut self) -> Result<Answer, Status> {
        let is_short = self.len <= PIECE_BYTES;
        let mut whole = Vec::with_capacity(PREFIX_BYTES + if is_short { self.len } else { 100 });
        prefix(self.len, &mut whole)?;
        put(&self.first_fields(), &mut whole);
        if !is_short {
            let mut end = Vec::new();
            put(&self.last_fields(), &mut end);
            let parts = vec![Part::Bytes(whole), Part::Keys(self.reader), Part::Bytes(end)];
            return Ok(Answer::Long(Pieces::new(parts)));
        }
        for kv in self.reader.by_ref() {
            begin_key_value(&kv, &mut whole);
            whole.extend_from_slice(&kv.value);
            end_key_value(&kv, &mut whole);
        }
        put(&self.last_fields(), &mut whole);
        Ok(Answer::Short(whole.into()))
    }

    fn first_fields(&self) -> pb::RangeResponse {
        pb::RangeResponse { header: self.header, ..pb::RangeResponse::default() }
    }

    fn last_fields(&self) -> pb::RangeResponse {
        let (more, count) = (self.reader.more, self.reader.count);
        pb::RangeResponse { more, count, ..pb::RangeResponse::default() }
    }
}

/// Encodes the response to a transaction, while it is sent if it has a long range.
///
/// # Errors
///
/// That of [`prefix`].
pub(crate) fn txn_answer(
    header: Option<pb::ResponseHeader>,
    txn: TxnResponse,
) -> Result<Answer, Status> {
    let bytes = |range: &raft_kv::RangeResponse| {
        range.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>()
    };
    let is_long = txn.responses.iter().any(|op| match op {
        ResponseOp::Range(range) => bytes(range) > PIECE_BYTES,
        ResponseOp::Put(_) | ResponseOp::DeleteRange(_) | ResponseOp::Txn(_) => false,
    });
    if !is_long {
        let (_, response) = protobuf::txn_response(txn);
        return Ok(Answer::Short(framed(&pb::TxnResponse { header, ..response })));
    }
    let begin = pb::TxnResponse { header, succeeded: txn.succeeded, responses: Vec::new() };
    let (mut len, mut parts, mut bytes) = (begin.encoded_len(), Vec::new(), Vec::new());
    put(&begin, &mut bytes);
    for op in txn.responses {
        let ResponseOp::Range(range) = op else {
            let op = protobuf::response_op(op);
            len += field_len(op.encoded_len());
            put_len(RESPONSES, op.encoded_len(), &mut bytes);
            put(&op, &mut bytes);
            continue;
        };
        let range = RangeMessage::new(protobuf::revision_header(range.revision), range.into());
        let op_len = field_len(range.len);
        len += field_len(op_len);
        put_len(RESPONSES, op_len, &mut bytes);
        put_len(RESPONSE_RANGE, range.len, &mut bytes);
        put(&range.first_fields(), &mut bytes);
        parts.push(Part::Bytes(mem::take(&mut bytes)));
        put(&range.last_fields(), &mut bytes);
        parts.push(Part::Keys(range.reader));
    }
    parts.push(Part::Bytes(bytes));
    let mut begin = Vec::new();
    prefix(len, &mut begin)?;
    parts.insert(0, Part::Bytes(begin));
    Ok(Answer::Long(Pieces::new(parts)))
}

/// Writes the prefix of a message.
///
/// # Errors
///
/// The error of Go's gRPC for a message that is longer than any client takes.
fn prefix(len: usize, out: &mut Vec<u8>) -> Result<(), Status> {
    let short = u32::try_from(len).ok().filter(|len| *len <= MESSAGE_BYTES_MAX);
    let short = short.ok_or_else(|| {
        let text =
            format!("trying to send message larger than max ({len} vs. {MESSAGE_BYTES_MAX})");
        Status::resource_exhausted(text)
    })?;
    out.put_u8(0);
    out.put_u32(short);
    Ok(())
}

fn key_value_len(kv: &KeyValue) -> usize {
    let bytes_len = |len| if len == 0 { 0 } else { field_len(len) };
    let numbers = numbers(kv).encoded_len() + lease(kv).encoded_len();
    bytes_len(kv.key.len()) + numbers + bytes_len(kv.value.len())
}

/// Writes the part of a key-value pair that precedes the bytes of its value.
pub(crate) fn begin_key_value(kv: &KeyValue, out: &mut Vec<u8>) {
    put_len(KVS, key_value_len(kv), out);
    put_before_value(kv, out);
}

/// Writes a key-value pair as a message of its own.
pub(crate) fn put_key_value(kv: &KeyValue, out: &mut Vec<u8>) {
    put_before_value(kv, out);
    out.extend_from_slice(&kv.value);
    end_key_value(kv, out);
}

fn put_before_value(kv: &KeyValue, out: &mut Vec<u8>) {
    put_len(KEY, kv.key.len(), out);
    out.extend_from_slice(&kv.key);
    put(&numbers(kv), out);
    if !kv.value.is_empty() {
        put_len(VALUE, kv.value.len(), out);
    }
}

/// Writes the part of a key-value pair that follows its value.
pub(crate) fn end_key_value(kv: &KeyValue, out: &mut Vec<u8>) {
    put(&lease(kv), out);
}

/// The fields between key and value.
fn numbers(kv: &KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        ..mvccpb::KeyValue::default()
    }
}

/// The field behind the value.
fn lease(kv: &KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue { lease: kv.lease, ..mvccpb::KeyValue::default() }
}

fn put(message: &impl Message, out: &mut Vec<u8>) {
    message.encode(out).expect("a vector has room");
}

/// The encoded length of a field with `len` bytes.
fn field_len(len: usize) -> usize {
    1 + length_delimiter_len(len) + len
}

/// Writes the tag and the length of a field.
fn put_len(tag: u8, len: usize, out: &mut Vec<u8>) {
    out.push(tag);
    encode_length_delimiter(len, out).expect("a vector has room");
}

// The tags of length-delimited fields: the field number and wire type 2.
/// `RangeResponse.kvs`
const KVS: u8 = (2 << 3) | 2;
/// `KeyValue.key`
const KEY: u8 = (1 << 3) | 2;
/// `KeyValue.value`
const VALUE: u8 = (5 << 3) | 2;
/// `TxnResponse.responses`
const RESPONSES: u8 = (3 << 3) | 2;
/// `ResponseOp.response_range`
const RESPONSE_RANGE: u8 = (1 << 3) | 2;

/// The largest message that Go's gRPC sends or accepts.
const MESSAGE_BYTES_MAX: u32 = i32::MAX.cast_unsigned();

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_kv::{PutResponse, RangeResponse, SharedBytes};

    use super::*;

    fn range(values: &[usize]) -> RangeResponse {
        let kvs = values.iter().zip(1..).map(|(len, revision)| KeyValue {
            key: SharedBytes::from(&*format!("key {revision}")),
            create_revision: revision,
            mod_revision: revision * 1000,
            version: 1,
            value: SharedBytes::from(&*vec![7; *len]),
            lease: revision % 2 * -5,
        });
        RangeResponse { revision: 9, kvs: kvs.collect(), more: true, count: 1 << 40 }
    }

    /// The bytes of an answer, whose pieces are short but for large values.
    fn bytes(answer: Answer, values: &[usize]) -> Vec<u8> {
        let pieces: Vec<Bytes> = answer.into_pieces().collect();
        let is_value = |piece: &Bytes| values.contains(&piece.len());
        assert!(pieces.iter().all(|piece| is_value(piece) || piece.len() < PIECE_BYTES * 3 / 2));
        pieces.concat()
    }

    /// However long the values are, the bytes are those of prost.
    #[test]
    fn answers_are_encoded_as_prost_does_it() {
        let header = Some(pb::ResponseHeader { revision: 9, member_id: 3, ..Default::default() });
        let long: Vec<usize> = (0..50).map(|number| number * 30).collect();
        for values in [&[][..], &[0], &[3, 0, 900], &[20 << 10, 0, 5000, 70_000], &long] {
            let message = || RangeMessage::new(header, range(values).into());
            let expected = framed(&message().into_response());
            assert!(bytes(message().into_answer().unwrap(), values) == expected, "{values:?}");

            let txn = || {
                let put = ResponseOp::Put(PutResponse { revision: 9, prev_kv: None });
                let ranges = || ResponseOp::Range(range(values));
                let responses = vec![put.clone(), ranges(), ranges(), put];
                TxnResponse { revision: 9, succeeded: true, responses }
            };
            let expected = pb::TxnResponse { header, ..protobuf::txn_response(txn()).1 };
            let answer = txn_answer(header, txn()).unwrap();
            assert!(bytes(answer, values) == framed(&expected), "{values:?}");
        }
    }

    #[test]
    fn large_values_are_shared_with_the_store() {
        let range = range(&[1 << 20]);
        let value = range.kvs[0].value.as_ptr();
        let answer = RangeMessage::new(None, range.into()).into_answer().unwrap();
        assert!(answer.into_pieces().any(|piece| piece.as_ptr() == value));
    }

    #[test]
    fn an_answer_that_no_client_takes_is_refused() {
        let error = prefix(1 << 31, &mut Vec::new()).unwrap_err();
        let expected = "trying to send message larger than max (2147483648 vs. 2147483647)";
        assert_eq!(error.message(), expected);
    }
}
