//! The response message of a unary call that succeeded.
//!
//! A long one is encoded while it is sent, a piece whenever the connection can take one. So however
//! slowly a client reads, its response costs one piece and what the [`RangeReader`]s hold.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{iter, mem, vec};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body, Frame};
use raft_api::tonic;
use raft_kv::{RangeReader, SharedBytes};

use super::range::{begin_key_value, end_key_value};
use super::{GRPC_ENCODING, GRPC_STATUS, Reply};

/// A message with its prefix.
#[derive(Clone)]
pub(crate) enum Answer {
    /// In one piece.
    Short(Bytes),
    /// In one piece, compressed with gzip.
    Compressed(Bytes),
    /// Encoded while it is sent.
    Long(Pieces),
}

/// A part of a long message.
#[derive(Clone)]
pub(crate) enum Part {
    /// Bytes that are already encoded.
    Bytes(Vec<u8>),
    /// The keys of a range, as `RangeResponse.kvs`.
    Keys(RangeReader),
}

/// A long message, piece by piece.
#[derive(Clone)]
pub(crate) struct Pieces {
    parts: vec::IntoIter<Part>,
    /// The keys that are being read.
    keys: Option<RangeReader>,
    /// The start of the next piece.
    begun: Vec<u8>,
    /// A large value that is sent before that piece, shared with the store.
    value: Option<SharedBytes>,
}

impl Answer {
    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Short(message) => Reply::Message(message),
            Self::Compressed(message) => {
                let mut answer = success(iter::once(message));
                let gzip = HeaderValue::from_static("gzip");
                answer.headers_mut().insert(GRPC_ENCODING, gzip);
                Reply::Http(answer)
            }
            Self::Long(pieces) => Reply::Http(success(pieces)),
        }
    }

    pub(crate) fn into_pieces(self) -> Box<dyn Iterator<Item = Bytes>> {
        match self {
            Self::Short(message) | Self::Compressed(message) => Box::new(iter::once(message)),
            Self::Long(pieces) => Box::new(pieces),
        }
    }
}

impl Pieces {
    pub(crate) fn new(parts: Vec<Part>) -> Self {
        Self { parts: parts.into_iter(), keys: None, begun: Vec::new(), value: None }
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(value) = self.value.take() {
            return Some(value.into());
        }
        let mut piece = mem::take(&mut self.begun);
        piece.reserve(PIECE_BYTES);
        while piece.len() < PIECE_BYTES {
            let Some(kv) = self.keys.as_mut().and_then(Iterator::next) else {
                match self.parts.next() {
                    Some(Part::Bytes(bytes)) => piece.extend_from_slice(&bytes),
                    Some(Part::Keys(keys)) => self.keys = Some(keys),
                    None => break,
                }
                continue;
            };
            begin_key_value(&kv, &mut piece);
            if kv.value.len() > PIECE_BYTES / 4 {
                end_key_value(&kv, &mut self.begun);
                self.value = Some(kv.value);
                break;
            }
            piece.extend_from_slice(&kv.value);
            end_key_value(&kv, &mut piece);
        }
        (!piece.is_empty()).then(|| piece.into())
    }
}

/// A response with these pieces of its message, followed by the trailer for success.
fn success(
    pieces: impl Iterator<Item = Bytes> + Unpin + Send + 'static,
) -> Response<tonic::body::Body> {
    let body = MessageBody { pieces: Some(pieces) };
    let mut answer = Response::new(tonic::body::Body::new(body));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    answer
}

struct MessageBody<I> {
    pieces: Option<I>,
}

impl<I: Iterator<Item = Bytes> + Unpin> Body for MessageBody<I> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(pieces) = &mut self.pieces else { return Poll::Ready(None) };
        let frame = pieces.next().map_or_else(
            || {
                let status = HeaderName::from_static(GRPC_STATUS);
                Frame::trailers(HeaderMap::from_iter([(status, HeaderValue::from(0))]))
            },
            Frame::data,
        );
        if frame.is_trailers() {
            self.pieces = None;
        }
        Poll::Ready(Some(Ok(frame)))
    }
}

/// A longer answer leaves in pieces of about this size.
pub(crate) const PIECE_BYTES: usize = 16 << 10;
