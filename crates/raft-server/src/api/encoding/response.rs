//! The HTTP response of a call whose messages are already encoded.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame};
use raft_api::tonic::codegen::tokio_stream::Stream;
use raft_api::tonic::{self, Status};

/// A response with these pieces of its messages. Its trailers have the first error, or success.
pub(crate) fn of_pieces(
    pieces: impl Stream<Item = Result<Bytes, Status>> + Unpin + Send + 'static,
) -> Response<tonic::body::Body> {
    let mut answer = Response::new(tonic::body::Body::new(Pieces(Some(pieces))));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    answer
}

struct Pieces<S>(Option<S>);

impl<S: Stream<Item = Result<Bytes, Status>> + Unpin> Body for Pieces<S> {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Some(pieces) = &mut self.0 else { return Poll::Ready(None) };
        let status = match ready!(Pin::new(pieces).poll_next(context)) {
            Some(Ok(piece)) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        // The code is added first, and any text can be encoded.
        _ = status.add_header(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }
}
